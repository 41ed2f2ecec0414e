//! The steps that run the nemesis, which injects faults into clusters of real processes.

use std::process::{Command, Output};
use std::thread::scope;

use anyhow::{Result, anyhow, ensure};
use xshell::cmd;

use crate::project::{ENGINES, Project, SKIPPED, Skipped};
use crate::suites::TestBuild;

/// The package of `nemesis-porcupine`, which is outside of the workspace.
pub(crate) const PORCUPINE: &str = "tests/nemesis/porcupine";

/// The run that tests the checkers.
const STALE_READS: &str = "--system kv --stale-reads";

/// The runs of the `ci` tier. Most faults take seconds, so the runs share the kinds of faults among them.
const SHORT_RUNS: [&str; 6] = [
    "--system bank --engine raft --rate 3 --faults kill,pause,one-way-cut,clock-jump",
    "--system bank --engine multi-paxos --rate 3 --faults kill-all,terminate,isolate,response-cut",
    "--system kv --engine paxos --rate 3 --faults kill,kill-all,pause,isolate,response-cut",
    "--system etcd --engine raft --rate 3 --faults kill-all,pause,isolate,partial-cut,clock-jump",
    "--system sqlite --engine multi-paxos --rate 3 --faults kill,kill-all,one-way-cut,response-cut",
    STALE_READS,
];

/// The number of concurrent runs in the `full` tier.
const LONG_RUNS_AT_ONCE: usize = 3;

/// Runs each system briefly, all at once. A run mostly waits for timeouts.
pub(crate) fn short(project: &Project) -> Result<()> {
    run(project, &SHORT_RUNS.map(String::from), SHORT_RUNS.len())
}

/// Runs each system on each of its engines, with all kinds of faults.
pub(crate) fn long(project: &Project) -> Result<()> {
    let groups = ["kv", "etcd", "sqlite"].into_iter().flat_map(|it| ENGINES.map(|engine| (it, engine)));
    let banks = ["raft", "multi-paxos"].repeat(3).into_iter().map(|engine| ("bank", engine));
    let arguments =
        |(seed, (system, engine))| format!("--system {system} --engine {engine} --seed {seed} --seconds 180");
    let runs: Vec<_> = (1..).zip(banks.chain(groups)).map(arguments).collect();
    run(project, &runs, LONG_RUNS_AT_ONCE)
}

fn run(project: &Project, runs: &[String], at_once: usize) -> Result<()> {
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    cmd!(sh, "cargo build -q --locked --manifest-path {PORCUPINE}/Cargo.toml").run()?;
    let mut failed = Vec::new();
    for batch in runs.chunks(at_once) {
        let command = |run: &String| Command::from(cmd!(sh, "{programs}/nemesis").args(run.split(' ')));
        for (run, output) in batch.iter().zip(outputs(batch.iter().map(command))?) {
            let errors = String::from_utf8_lossy(&output.stderr);
            println!("$ nemesis {run}\n{}{errors}", String::from_utf8_lossy(&output.stdout));
            ensure!(output.status.code() != Some(SKIPPED.into()), Skipped(errors.trim_end().to_owned()));
            failed.extend((!output.status.success()).then_some(run));
        }
    }
    ensure!(failed.is_empty(), "these runs of the nemesis failed: {failed:?}");
    Ok(())
}

/// Runs the commands concurrently.
fn outputs(commands: impl Iterator<Item = Command>) -> Result<Vec<Output>> {
    scope(|threads| {
        let running: Vec<_> = commands.map(|mut command| threads.spawn(move || command.output())).collect();
        running
            .into_iter()
            .map(|thread| Ok(thread.join().map_err(|_| anyhow!("a thread panicked"))??))
            .collect()
    })
}
