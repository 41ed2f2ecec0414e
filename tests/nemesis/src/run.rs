//! A run: clients, faults and an operator's changes at the same time; then the recovery, the final
//! reads, and the checkers.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::ValueEnum;
use quorate_testkit::Random;

use crate::cluster::{CLIENT_HOST, NemesisCluster, TIMEOUT};
use crate::faults::Fault;
use crate::options::{Options, SystemName};
use crate::systems::{self, Change, Operator, STALE_MEMBER};
use crate::workloads::{Client, Verdict, Workload, registers};

/// The number of reads, and of writes, that each workload must complete after each fault.
const PROGRESS: u64 = 3;
/// The number of reads, and of writes, that each workload must complete in the whole run.
const SUCCESSES_MIN: u64 = 30;
/// The number of consecutive faults without an effect after which the run fails.
const MISSES_MAX: usize = 10;

struct Run<'a> {
    options: &'a Options,
    cluster: &'a NemesisCluster,
    operator: &'a dyn Operator,
    workloads: &'a [&'a dyn Workload],
    random: Random,
    /// The earliest end of the faults.
    end: Instant,
}

/// Executes a run in `directory`. Must be called in the sandbox.
pub(crate) fn run(options: &Options, directory: &Path) -> Result<()> {
    ensure!(
        !options.stale_reads || options.system == SystemName::Kv,
        "--stale-reads needs --system kv"
    );
    ensure!(
        !options.planner || options.system == SystemName::Bank,
        "--planner needs --system bank"
    );
    let has_partitions = matches!(
        options.system,
        SystemName::Bank | SystemName::Carts | SystemName::DiskPartitions
    );
    ensure!(
        !options.recover || has_partitions,
        "--recover needs --system bank, carts or disk-partitions"
    );
    let cluster = NemesisCluster::new(directory)?;
    cluster.program(registers::PORCUPINE)?;
    cluster.announce(format_args!(
        "{} on {}, seed {}",
        options.system, options.engine, options.seed
    ));
    // All further threads, and the programs that they run, inherit the host.
    cluster.network.run_on(CLIENT_HOST, || {
        let system = systems::start(options, &cluster)?;
        let operator = system.operator();
        operator.wait_until_healthy()?;
        let standard = systems::standard_workloads(&*system);
        let workloads: Vec<_> = standard
            .iter()
            .map(|it| &**it)
            .chain(system.own_workloads())
            .collect();
        let end = Instant::now() + Duration::from_secs(options.seconds);
        let random = Random::new(options.seed);
        let run = Run {
            options,
            cluster: &cluster,
            operator,
            workloads: &workloads,
            random,
            end,
        };
        run.execute();
        run.judge()
    })?
}

impl Run<'_> {
    fn execute(&self) {
        let is_stopped = AtomicBool::new(false);
        scope(|threads| {
            for workload in self.workloads {
                for number in 0..workload.clients() {
                    let random = self.random.stream(workload.name(), number);
                    let client =
                        Client::new(number, random, self.options.rate, self.cluster, &is_stopped);
                    threads.spawn(move || self.guard(|| workload.run_client(client)));
                }
            }
            scope(|threads| {
                threads.spawn(|| self.guard(|| self.inject_faults()));
                threads.spawn(|| self.guard(|| self.make_changes()));
            });
            self.guard(|| {
                self.cluster.announce("waiting for the recovery");
                self.operator.wait_until_healthy()?;
                self.wait_for_successes(&vec![[SUCCESSES_MIN; 2]; self.workloads.len()], || false)
            });
            is_stopped.store(true, Relaxed);
        });
        self.read_final_state();
        if self.options.recover {
            self.guard(|| self.operator.recover_from_lost_majority());
            self.read_final_state();
        }
        self.guard(|| {
            let Some(time) = self.operator.restore_backup()? else {
                return Ok(());
            };
            self.workloads
                .iter()
                .try_for_each(|workload| workload.read_backup(self.cluster, &time))
        });
        self.guard(|| self.cluster.check_members());
    }

    fn read_final_state(&self) {
        self.workloads
            .iter()
            .for_each(|workload| self.guard(|| workload.read_final_state(self.cluster)));
        self.guard(|| self.compare_replicas());
        self.guard(|| self.cluster.check_members());
    }

    fn compare_replicas(&self) -> Result<()> {
        let compare = || {
            self.cluster
                .quorate(&self.cluster.members(), "compare", TIMEOUT)
                .map(drop)
        };
        if self.operator.can_compare() {
            self.cluster.retry("equal replicas", compare)
        } else {
            Ok(())
        }
    }

    /// Runs `work`, unless the run has failed. An error or a panic fails the run.
    fn guard(&self, work: impl FnOnce() -> Result<()>) {
        if !self.cluster.has_failed()
            && let Err(error) = catch_unwind(AssertUnwindSafe(work))
                .unwrap_or_else(|_| Err(anyhow!("a thread has panicked")))
        {
            self.cluster.fail(error);
        }
    }

    /// Executes each of `kinds` in a random order, and then random kinds until the time is over.
    /// `execute` returns false if it had no effect.
    fn schedule<K: Copy + PartialEq + Debug>(
        &self,
        name: &str,
        kinds: &[K],
        mut execute: impl FnMut(K, &mut Random) -> Result<bool>,
    ) -> Result<()> {
        let mut random = self.random.stream(name, 0);
        let mut missing = kinds.to_vec();
        let mut count = 0;
        let mut misses = 0;
        while !missing.is_empty() || Instant::now() < self.end {
            ensure!(!self.cluster.has_failed(), "the run has failed");
            let Some(&kind) = random.pick(if missing.is_empty() { kinds } else { &missing }) else {
                break;
            };
            if execute(kind, &mut random).with_context(|| format!("{kind:?}"))? {
                missing.retain(|other| *other != kind);
                (count, misses) = (count + 1, 0);
            } else {
                misses += 1;
                ensure!(
                    misses < MISSES_MAX,
                    "{misses} {name} had no effect; these never occurred: {missing:?}"
                );
            }
        }
        self.cluster
            .announce(format_args!("{count} {name} of {} kinds", kinds.len()));
        Ok(())
    }

    fn inject_faults(&self) -> Result<()> {
        self.wait_for_progress(|| false)?;
        if self.options.stale_reads {
            return self.provoke_stale_read();
        }
        let kinds = if self.options.faults.is_empty() {
            Fault::value_variants()
        } else {
            &self.options.faults
        };
        self.schedule("faults", kinds, |fault, random| {
            let any = *random
                .pick(&self.cluster.members())
                .context("the cluster has no members")?;
            let victim = random
                .one_in(2)
                .then(|| self.operator.leader())
                .flatten()
                .unwrap_or(any);
            // A process sees a new clock after up to 1 s.
            let shortest = if fault == Fault::ClockJump { 1500 } else { 200 };
            let time = Duration::from_millis(random.between(shortest, 2500));
            // The other faults often end during the failover, which is a case of its own.
            let must_serve = match fault {
                Fault::KillAll => false,
                Fault::Kill | Fault::Isolate => true,
                _ => random.one_in(3),
            };
            let turn = self.cluster.fault_turn();
            self.cluster
                .announce(format_args!("fault {fault:?} at member {victim}"));
            let has_occurred = fault.inject(self.cluster, victim, random, || {
                sleep(time);
                let is_excused = || !must_serve || self.cluster.is_degraded.load(Relaxed);
                self.wait_for_progress(is_excused)
                    .context("a majority is healthy, but does not serve")
            })?;
            drop(turn);
            self.cluster.log("the fault has ended");
            self.wait_for_progress(|| false)
                .context("the cluster does not recover")?;
            Ok(has_occurred)
        })
    }

    /// Isolates the member that serves the reads, until the history has a stale read.
    fn provoke_stale_read(&self) -> Result<()> {
        let mut random = self.random.stream("faults", 0);
        self.cluster.retry("a stale read", || {
            let hold = || {
                sleep(Duration::from_secs(1));
                Ok(())
            };
            Fault::Isolate.inject(self.cluster, STALE_MEMBER, &mut random, hold)?;
            self.wait_for_progress(|| false)?;
            let verdicts = self.verdicts()?;
            let accepting = verdicts
                .iter()
                .find(|verdict| verdict.detects_stale_reads && verdict.result.is_ok());
            accepting.map_or(Ok(()), |verdict| {
                bail!("the checker {} accepts the history", verdict.checker)
            })
        })
    }

    fn make_changes(&self) -> Result<()> {
        let changes = match &self.options.changes[..] {
            [] if !self.options.stale_reads => self.operator.changes(),
            selected => selected,
        };
        let unsupported = changes
            .iter()
            .find(|change| !self.operator.changes().contains(change));
        ensure!(
            unsupported.is_none(),
            "--changes must be among {:?}",
            self.operator.changes()
        );
        let execute = |change, random: &mut Random| {
            sleep(Duration::from_millis(random.between(500, 2500)));
            if matches!(change, Change::LoseDisk | Change::ReplaceMember) {
                for workload in self.workloads {
                    workload.catch_up(self.cluster)?;
                }
            }
            self.cluster.announce(format_args!("change {change:?}"));
            self.operator.change(change, random)
        };
        self.schedule("changes", changes, execute)?;
        // The last backup is restored, so it should follow all other changes.
        if changes.contains(&Change::BackUp) {
            execute(Change::BackUp, &mut self.random.stream("backup", 0))?;
        }
        Ok(())
    }

    /// Waits until each workload has completed further reads and writes.
    fn wait_for_progress(&self, is_excused: impl Fn() -> bool) -> Result<()> {
        let goal =
            |workload: &&dyn Workload| workload.successes().get().map(|count| count + PROGRESS);
        self.wait_for_successes(
            &self.workloads.iter().map(goal).collect::<Vec<_>>(),
            is_excused,
        )
    }

    /// Waits until each workload has reached its goal for reads and for writes.
    fn wait_for_successes(&self, goals: &[[u64; 2]], is_excused: impl Fn() -> bool) -> Result<()> {
        self.cluster.retry("successful operations", || {
            for (workload, goal) in self.workloads.iter().zip(goals) {
                let counts = workload.successes().get();
                ensure!(
                    is_excused() || (counts[0] >= goal[0] && counts[1] >= goal[1]),
                    "the workload {} has {counts:?} reads and writes, and needs {goal:?}",
                    workload.name()
                );
            }
            Ok(())
        })
    }

    fn verdicts(&self) -> Result<Vec<Verdict>> {
        let verdicts = self
            .workloads
            .iter()
            .map(|workload| workload.check(self.cluster));
        Ok(verdicts
            .collect::<Result<Vec<_>>>()?
            .into_iter()
            .flatten()
            .collect())
    }

    /// Runs the checkers, also after a failure, and returns the result of the run.
    fn judge(&self) -> Result<()> {
        let mut wrong = Vec::new();
        for Verdict {
            checker,
            detects_stale_reads,
            result,
        } in self.verdicts()?
        {
            match &result {
                Ok(summary) => self
                    .cluster
                    .announce(format_args!("{checker} accepts: {summary}")),
                Err(anomaly) => self
                    .cluster
                    .announce(format_args!("{checker} REJECTS: {anomaly}")),
            }
            if result.is_err() != (self.options.stale_reads && detects_stale_reads) {
                wrong.push(checker);
            }
        }
        if let Some(failure) = self.cluster.take_failure() {
            return Err(failure);
        }
        let verb = if self.options.stale_reads {
            "misjudge"
        } else {
            "reject"
        };
        ensure!(
            wrong.is_empty(),
            "these checkers {verb} the history: {}",
            wrong.join(", ")
        );
        self.cluster.announce("passed");
        Ok(())
    }
}
