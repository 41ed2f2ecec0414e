//! The steps that run the nemesis, which injects faults into clusters of real processes.

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::scope;

use anyhow::{Result, anyhow, ensure};
use xshell::cmd;

use crate::project::{ENGINES, Project, SKIPPED, Skipped};
use crate::suites::TestBuild;

/// The package of `nemesis-porcupine`, which is outside of the workspace.
pub(crate) const PORCUPINE: &str = "tests/nemesis/porcupine";

/// The run that tests the checkers.
const STALE_READS: &str = "--system kv --stale-reads";

/// The runs of the `ci` tier. Most faults take seconds, so the runs share the kinds of faults among
/// them.
const SHORT_RUNS: [&str; 8] = [
    "--system bank --engine raft --rate 3 --faults kill,pause,one-way-cut,clock-jump",
    "--system bank --engine multi-paxos --rate 3 --faults kill-all,terminate,isolate,response-cut",
    "--system kv --engine paxos --rate 3 --faults kill,kill-all,pause,isolate,response-cut",
    "--system etcd --engine raft --rate 3 --faults kill-all,pause,isolate,partial-cut,clock-jump \
     --changes transfer-leadership,replace-member,lose-disk",
    "--system sqlite --engine multi-paxos --rate 3 --faults kill,kill-all,one-way-cut,response-cut",
    STALE_READS,
    "--system disk-partitions --rate 3 --faults kill,kill-all --changes split,move-replica,back-up",
    "--system carts --rate 3 --faults kill,kill-all,response-cut --changes split,lose-disk,back-up",
];

/// The number of concurrent runs in the `ci` tier. A run mostly waits for timeouts. A further run
/// starts when an earlier run has ended.
const SHORT_RUNS_AT_ONCE: usize = 6;

/// The runs of the `full` tier, for each engine.
const LONG_RUNS: [&str; 10] = [
    "--system bank --recover --seconds 180",
    "--system bank --seconds 180",
    "--system bank --planner --seconds 180",
    "--system carts --recover --seconds 180",
    "--system disk-partitions --recover --seconds 180",
    "--system disk-partitions --seconds 180",
    "--system kv --seconds 180",
    "--system etcd --seconds 180",
    "--system sqlite --seconds 180",
    // At this rate, a kill interrupts writes to the log.
    "--system kv --rate 200 --faults kill,kill-all --seconds 30",
];

/// The number of concurrent runs in the `full` tier.
const LONG_RUNS_AT_ONCE: usize = 3;

/// Runs each system briefly.
pub(crate) fn short(project: &Project) -> Result<()> {
    run(project, &SHORT_RUNS.map(String::from), SHORT_RUNS_AT_ONCE)
}

/// Runs each system on each engine, with all kinds of faults.
pub(crate) fn long(project: &Project) -> Result<()> {
    let runs = LONG_RUNS
        .into_iter()
        .flat_map(|run| ENGINES.map(|engine| (run, engine)));
    let runs: Vec<_> = (1..)
        .zip(runs)
        .map(|(seed, (run, engine))| format!("{run} --engine {engine} --seed {seed}"))
        .collect();
    run(project, &runs, LONG_RUNS_AT_ONCE)
}

fn run(project: &Project, runs: &[String], at_once: usize) -> Result<()> {
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    for action in ["test", "build"] {
        cmd!(
            sh,
            "cargo {action} -q --locked --manifest-path {PORCUPINE}/Cargo.toml"
        )
        .run()?;
    }
    let failed = execute_all(runs, at_once, |run| {
        let mut nemesis = Command::new(programs.join("nemesis"));
        let output = nemesis
            .args(run.split(' '))
            .env("QUORATE_PROGRAMS", &programs)
            .output()?;
        let [printed, errors] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        println!("$ nemesis {run}\n{printed}{errors}");
        ensure!(
            output.status.code() != Some(SKIPPED.into()),
            Skipped(errors.trim_end().to_owned())
        );
        Ok(output.status.success())
    })?;
    ensure!(
        failed.is_empty(),
        "these runs of the nemesis failed: {failed:?}"
    );
    Ok(())
}

/// Executes the runs on `at_once` threads. Returns the runs for which `passes` is false.
fn execute_all(
    runs: &[String],
    at_once: usize,
    passes: impl Fn(&str) -> Result<bool> + Sync,
) -> Result<Vec<&String>> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut failed = Vec::new();
        while let Some(run) = runs.get(next.fetch_add(1, Relaxed)) {
            failed.extend((!passes(run)?).then_some(run));
        }
        Ok(failed)
    };
    scope(|threads| {
        let workers: Vec<_> = (0..at_once).map(|_| threads.spawn(work)).collect();
        let results = workers
            .into_iter()
            .map(|it| it.join().map_err(|_| anyhow!("a thread panicked"))?);
        Ok(results.collect::<Result<Vec<_>>>()?.concat())
    })
}
