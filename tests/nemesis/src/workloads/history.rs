//! [`History`]: executes transactions on a [`Store`], and records their times and outcomes.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use anyhow::{Context, Result, anyhow};
use quorate_lock::lock;
use quorate_testkit::Random;

use super::store::{Action, Failure, Step, Store, is_read_only};
use super::{Client, Successes, key_name};
use crate::cluster::NemesisCluster;
use crate::systems::System;

/// The number of keys that are in use at a time.
pub(super) const ACTIVE_KEYS: u64 = 4;
/// The number of successful writes after which a new key replaces the oldest active key. Short
/// histories of each key are quick to check.
const WRITES_PER_KEY: u64 = 20;
/// The mean number of operations after which a client connects to another member.
const OPERATIONS_PER_CONNECTION: u64 = 25;

/// A transaction of a client. Times are nanoseconds since the start of the history.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    /// A process has at most one operation in flight. So a client becomes a new process after an
    /// unknown outcome.
    pub(super) process: u64,
    pub(super) invoked: u64,
    pub(super) completed: u64,
    pub(super) steps: Vec<Step>,
    /// For each step, the numbers that it has read.
    pub(super) outcome: Result<Vec<Vec<u64>>, Failure>,
}

impl Operation {
    pub(super) fn may_have_happened(&self) -> bool {
        self.outcome
            .as_ref()
            .map_or_else(|failure| failure.may_have_happened, |_| true)
    }
}

/// The operations of all clients of a workload.
pub(super) struct History<'a> {
    system: &'a dyn System,
    /// The middle part of each key's name.
    kind: &'static str,
    start: Instant,
    /// The source of unique values.
    values: AtomicU64,
    processes: AtomicU64,
    operations: Mutex<Vec<Operation>>,
    pub(super) successes: Successes,
}

impl<'a> History<'a> {
    pub(super) fn new(system: &'a dyn System, kind: &'static str) -> Self {
        Self {
            system,
            kind,
            start: Instant::now(),
            values: AtomicU64::new(1),
            processes: AtomicU64::new(0),
            operations: Mutex::default(),
            successes: Successes::default(),
        }
    }

    /// Returns a value that no other write has.
    pub(super) fn next_value(&self) -> u64 {
        self.values.fetch_add(1, Relaxed)
    }

    /// Returns the names of the keys that are in use now.
    pub(super) fn active_keys(&self) -> Vec<String> {
        let first = self.successes.get()[1] / WRITES_PER_KEY;
        (first..first + ACTIVE_KEYS)
            .map(|number| key_name(self.kind, number))
            .collect()
    }

    /// Returns the operations. An operation in flight has an unknown outcome.
    pub(super) fn operations(&self) -> Vec<Operation> {
        lock(&self.operations).clone()
    }

    /// Executes the transactions that `generate` returns, through changing members, until the run
    /// stops the client.
    pub(super) fn run_client(
        &self,
        mut client: Client<'_>,
        generate: impl Fn(&mut Random) -> Vec<Step>,
    ) -> Result<()> {
        let mut process = self.processes.fetch_add(1, Relaxed);
        while client.pace() {
            let member = *client
                .random
                .pick(&client.cluster.members())
                .context("there are no members")?;
            let Ok(mut store) = self.system.connect(member) else {
                continue;
            };
            loop {
                let transactions = store.divide(generate(&mut client.random));
                let steps = client
                    .random
                    .pick(&transactions)
                    .context("a transaction has no steps")?
                    .clone();
                if let Err(failure) = self.execute(&mut *store, &mut process, steps)? {
                    client.cluster.log(format_args!(
                        "{} at member {member}: {failure:?}",
                        self.kind
                    ));
                    break;
                }
                if client.random.one_in(OPERATIONS_PER_CONNECTION) || !client.pace() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns a read of each key that was used.
    pub(super) fn all_reads(&self) -> Vec<Step> {
        let steps = self
            .operations()
            .into_iter()
            .flat_map(|operation| operation.steps);
        let keys: BTreeSet<_> = steps.map(|step| step.key).collect();
        keys.into_iter()
            .map(|key| Step {
                key,
                action: Action::Read,
            })
            .collect()
    }

    /// Executes reads on a restored cluster in as few transactions as possible, and records each
    /// transaction as a read during `time`.
    pub(super) fn read_backup(
        &self,
        cluster: &NemesisCluster,
        time: &Range<Instant>,
        steps: &[Step],
    ) -> Result<()> {
        let member = *cluster.members().first().context("there are no members")?;
        let transactions = cluster.retry("a read of the restored cluster", || {
            let mut store = self.system.connect(member)?;
            let transactions = store.divide(steps.to_vec()).into_iter();
            let read = |steps: Vec<_>| {
                Ok((
                    store.execute(&steps).map_err(|it| anyhow!(it.cause))?,
                    steps,
                ))
            };
            transactions.map(read).collect::<Result<Vec<_>>>()
        })?;
        let [invoked, completed] = [time.start, time.end].map(|instant| self.time_of(instant));
        for (texts, steps) in transactions {
            let process = self.processes.fetch_add(1, Relaxed);
            let outcome = Ok(parse(&steps, &texts)?);
            lock(&self.operations).push(Operation {
                process,
                invoked,
                completed,
                steps,
                outcome,
            });
        }
        Ok(())
    }

    fn time_of(&self, instant: Instant) -> u64 {
        instant.duration_since(self.start).as_nanos() as u64
    }

    /// Reads each key through each member.
    pub(super) fn read_all_keys(&self, cluster: &NemesisCluster) -> Result<()> {
        let reads = self.all_reads();
        let mut process = self.processes.fetch_add(1, Relaxed);
        for member in cluster.members() {
            let mut unread = reads.iter().peekable();
            cluster.retry(&format!("the final reads at member {member}"), || {
                let mut store = self.system.connect(member)?;
                while let Some(step) = unread.peek() {
                    let steps = vec![(*step).clone()];
                    self.execute(&mut *store, &mut process, steps)?
                        .map_err(|failure| anyhow!(failure.cause))?;
                    unread.next();
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Executes and records a transaction. The outer error means that the system has returned
    /// something that nobody has written.
    fn execute(
        &self,
        store: &mut dyn Store,
        process: &mut u64,
        steps: Vec<Step>,
    ) -> Result<Result<(), Failure>> {
        let now = || self.time_of(Instant::now());
        let index = {
            let mut operations = lock(&self.operations);
            let steps = steps.clone();
            let outcome = Err(Failure::unknown("in flight"));
            operations.push(Operation {
                process: *process,
                invoked: now(),
                completed: u64::MAX,
                steps,
                outcome,
            });
            operations.len() - 1
        };
        let response = store.execute(&steps);
        let completed = now();
        let outcome = match response {
            Ok(texts) => Ok(parse(&steps, &texts)?),
            Err(failure) => Err(failure),
        };
        match &outcome {
            Ok(_) => self.successes.count(!is_read_only(&steps)),
            Err(failure) if failure.may_have_happened => {
                *process = self.processes.fetch_add(1, Relaxed);
            }
            Err(_) => {}
        }
        let operation = &mut lock(&self.operations)[index];
        (operation.completed, operation.outcome) = (completed, outcome.clone());
        Ok(outcome.map(drop))
    }
}

/// Returns the numbers that each step has read.
fn parse(steps: &[Step], texts: &[String]) -> Result<Vec<Vec<u64>>> {
    let numbers = |(step, text): (&Step, &String)| match step.action {
        Action::Read => text
            .split_whitespace()
            .map(|word| word.parse().ok())
            .collect(),
        _ => Some(Vec::new()),
    };
    let reads: Option<_> = steps.iter().zip(texts).map(numbers).collect();
    reads
        .filter(|_| steps.len() == texts.len())
        .with_context(|| format!("{steps:?} returned {texts:?}"))
}

/// Returns a sentence with the number of operations of each outcome.
pub(super) fn summary(operations: &[Operation]) -> String {
    let succeeded = operations
        .iter()
        .filter(|operation| operation.outcome.is_ok())
        .count();
    let refused = operations
        .iter()
        .filter(|operation| !operation.may_have_happened())
        .count();
    let unknown = operations.len() - succeeded - refused;
    format!(
        "{succeeded} operations succeeded, {refused} were refused, {unknown} have an unknown outcome"
    )
}

/// Joins lines in the order of their times.
pub(super) fn in_time_order(mut lines: Vec<(u64, String)>) -> impl Iterator<Item = String> {
    lines.sort_by_key(|(time, _)| *time);
    lines.into_iter().map(|(_, line)| line)
}
