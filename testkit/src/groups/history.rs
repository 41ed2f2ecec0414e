//! [`History`]: the commands that one group has applied, and the responses that its clients got.

use std::collections::BTreeMap;

use quorate_consensus_api::{GroupId, NodeId};

use super::property::Property;
use crate::cluster::{KEYS, Ledger};
use crate::linearizability::{self, Call};

/// Number of lower bits of a command that hold its number. The upper bits hold its group.
const NUMBER_BITS: u32 = 24;

type Violations = Vec<(Property, String)>;

/// The index of a command's entry, and the command's offset in that entry.
pub(super) type Position = (u64, u32);

/// The outcome of a write, as its client knows it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Unknown,
    Refused,
    Applied { at: Position, answered: u64 },
}

/// The commands that a group has applied, and the responses that its clients have received.
#[derive(Default)]
pub(super) struct History {
    /// Each command, with the digest of the state after it, from the first replica that applied it.
    applied: Vec<(u64, u64)>,
    /// The invocation timestamp and the outcome of each write.
    writes: BTreeMap<u64, (u64, Outcome)>,
    /// The completed reads of each key.
    reads: BTreeMap<u64, Vec<Call>>,
}

/// Returns the group that is encoded in the upper bits of a command.
const fn group_of(command: u64) -> GroupId {
    GroupId((command >> NUMBER_BITS) as u32)
}

impl History {
    /// Records the invocation of a write, and returns a unique command for it.
    pub(super) fn begin_write(&mut self, group: GroupId, invoked: u64) -> u64 {
        let command = u64::from(group.0) << NUMBER_BITS | self.writes.len() as u64;
        self.writes.insert(command, (invoked, Outcome::Unknown));
        command
    }

    pub(super) fn end_write(&mut self, command: u64, outcome: Outcome) {
        self.writes
            .entry(command)
            .and_modify(|write| write.1 = outcome);
    }

    pub(super) fn add_read(&mut self, key: u64, read: Call) {
        self.reads.entry(key).or_default().push(read);
    }

    /// Checks a replica's state after it has applied `command`.
    pub(super) fn check_apply(
        &mut self,
        group: GroupId,
        node: NodeId,
        command: u64,
        ledger: &Ledger,
    ) -> Violations {
        if ledger.applied.len() == self.applied.len() + 1 {
            self.applied.push((command, ledger.digest));
        }
        let mut violations = self.check_state(node, ledger);
        if group_of(command) != group {
            violations.push((
                Property::Isolation,
                format!(
                    "node {node} applies a command of group {}",
                    group_of(command)
                ),
            ));
        }
        if ledger.doubled.contains(&command) {
            violations.push((
                Property::Agreement,
                format!("node {node} applies command {command} a second time"),
            ));
        }
        violations
    }

    /// Checks a replica's state after it has restored a snapshot.
    pub(super) fn check_restore(
        &self,
        group: GroupId,
        node: NodeId,
        ledger: &Ledger,
    ) -> Violations {
        let other = ledger
            .applied
            .keys()
            .map(|command| group_of(*command))
            .find(|other_group| *other_group != group);
        let foreign = other.map(|other_group| {
            (
                Property::Isolation,
                format!("node {node} restores a snapshot of group {other_group}"),
            )
        });
        foreign
            .into_iter()
            .chain(self.check_state(node, ledger))
            .collect()
    }

    fn check_state(&self, node: NodeId, ledger: &Ledger) -> Violations {
        let count = ledger.applied.len();
        let first = count.checked_sub(1).map(|last| self.applied.get(last));
        match first {
            Some(first) if first.is_none_or(|(_, digest)| *digest != ledger.digest) => {
                let last_command = ledger.applied.iter().max_by_key(|(_, at)| **at);
                let other = first.map(|(command, _)| command);
                let what = format!(
                    "after {count} commands node {node} has another state: it ends with {last_command:?}, not {other:?}"
                );
                vec![(Property::Agreement, what)]
            }
            _ => Vec::new(),
        }
    }

    /// Checks the outcomes of all writes against the result of a linearizable read that was
    /// `invoked` at that timestamp. Only a write that was acknowledged later may be missing.
    pub(super) fn check_responses(&self, invoked: u64, ledger: &Ledger) -> Violations {
        let wrong = self.writes.iter().filter_map(|(command, (_, outcome))| {
            let found = ledger.applied.get(command);
            let is_right = match outcome {
                Outcome::Unknown => true,
                Outcome::Refused => found.is_none(),
                Outcome::Applied { at, answered } => {
                    found.map_or(*answered > invoked, |found| found == at)
                }
            };
            (!is_right).then(|| {
                (
                    Property::Answers,
                    format!("command {command} was {outcome:?}, and is at {found:?}"),
                )
            })
        });
        wrong.collect()
    }

    pub(super) fn check_linearizability(&self) -> Violations {
        let mut calls = self.reads.clone();
        for (command, (invoked, outcome)) in &self.writes {
            let answered = match outcome {
                Outcome::Refused => continue,
                Outcome::Unknown => None,
                Outcome::Applied { answered, .. } => Some(*answered),
            };
            calls
                .entry(command % KEYS)
                .or_default()
                .push(Call::write(*invoked, answered, *command));
        }
        let wrong = calls
            .iter()
            .filter_map(|(key, calls)| Some((key, linearizability::check(calls).err()?)));
        wrong
            .map(|(key, reason)| (Property::Linearizability, format!("at key {key}, {reason}")))
            .collect()
    }
}
