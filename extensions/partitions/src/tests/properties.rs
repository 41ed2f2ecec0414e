//! The history that clients and auditors record in a run, and the properties that it must satisfy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_consensus_api::{GroupId, NodeId};
use quorate_testkit::hosts::Findings;
use quorate_testkit::linearizability::{self, Call};

use super::table::Rows;
use super::votes::VotesByReplica;
use crate::{Key, Map, Span};

pub(crate) type Property = &'static str;

pub(crate) const LINEARIZABLE: Property = "each key is linearizable";
pub(crate) const ONCE: Property =
    "a command is applied once if acknowledged, never if rejected, and otherwise at most once";
pub(crate) const ONE_PARTITION: Property =
    "each key has one partition at an epoch, the same on all hosts";
pub(crate) const ONE_GROUP: Property = "no key is served by two groups";
pub(crate) const LOG_RETAINED: Property = "no host removes a log that its group relies on";
pub(crate) const VOTES: Property =
    "a replica starts with the last vote that it has made durable, or a later vote";
pub(crate) const CONVERGES: Property =
    "after the faults every change completes, and replicas are on the hosts that the map assigns";
pub(crate) const BALANCED: Property = "after the faults the planner reaches its goal, and stops";
pub(crate) const MOVES_LIMITED: Property = "the planner keeps the moves in progress at its limit";
pub(crate) const REPORTS_FAULTS: Property = "a report shows the health of each group";
pub(crate) const RESTORED_WHOLE: Property = "no client reads the data of an incomplete restore";
pub(crate) const SURVIVES: Property =
    "a recovery keeps every write that a surviving replica has applied";
pub(crate) const FENCED: Property =
    "a host that was declared lost serves nothing from its replaced groups";
pub(crate) const EVENTS_DELIVERED: Property =
    "the events of each key arrive in order at a receiver that checks fencing tokens";
pub(crate) const EVENT_KEYS: Property =
    "an event has one idempotency key, which no other event has";
pub(crate) const ALL: [Property; 15] = [
    EVENTS_DELIVERED,
    EVENT_KEYS,
    SURVIVES,
    FENCED,
    LINEARIZABLE,
    ONCE,
    ONE_PARTITION,
    ONE_GROUP,
    LOG_RETAINED,
    VOTES,
    CONVERGES,
    BALANCED,
    MOVES_LIMITED,
    REPORTS_FAULTS,
    RESTORED_WHOLE,
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteOutcome {
    Unknown,
    Refused,
    Acknowledged { at: u64, position: usize },
}

/// A write. The value that it appends is its index in [`History::writes`].
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) keys: Vec<Key>,
    pub(crate) invoked: u64,
    pub(crate) outcome: WriteOutcome,
}

/// The operations and maps that a run has recorded, and the violations found in them.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) writes: Vec<Write>,
    pub(crate) reads: Vec<(Key, Call)>,
    maps: BTreeMap<u64, Arc<Map>>,
    pub(crate) votes_by_replica: VotesByReplica,
    /// The group of each replica that was restarted after it had voted.
    pub(crate) voters_restarted: Vec<GroupId>,
    /// Whether a planner has completed a transfer, a move, a split and a replacement.
    pub(crate) planner_actions: [bool; 4],
    /// The hosts whose disks were emptied.
    pub(crate) wiped: BTreeSet<NodeId>,
    /// The keys that a recovery has rebuilt, with the stamp of its end. Earlier writes to these
    /// keys may be lost.
    pub(crate) losses: Vec<(Span, u64)>,
    findings: Findings<Property>,
    /// True once clients and operators should stop.
    pub(crate) is_over: bool,
}

impl History {
    pub(crate) fn record_violation(&mut self, property: Property, details: String) {
        self.findings.violate(property, details);
    }

    pub(crate) fn violations(&self) -> BTreeMap<Property, String> {
        self.findings.violations().iter().cloned().collect()
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.writes
            .iter()
            .filter(|write| matches!(write.outcome, WriteOutcome::Acknowledged { .. }))
            .count()
    }

    /// Returns the number of groups that were seen with a leaving replica.
    pub(crate) fn moved_groups(&self) -> usize {
        let groups = self.maps.values().flat_map(|map| map.groups());
        let moving = groups.filter(|(_, placement)| !placement.leaving().is_empty());
        moving
            .map(|(group, _)| group)
            .collect::<BTreeSet<_>>()
            .len()
    }

    pub(crate) fn record_map(&mut self, map: Arc<Map>) {
        match self.maps.insert(map.epoch(), map.clone()) {
            Some(other) if other != map => {
                self.record_violation(ONE_PARTITION, format!("{other}\nand\n{map}"));
            }
            None if !covers_all_keys(&map) => self.record_violation(ONE_PARTITION, map.to_string()),
            _ => {}
        }
    }

    /// Checks that spans do not overlap. They must have been read linearizably, newer groups first:
    /// a span only shrinks, and does so before the newer group opens.
    pub(crate) fn check_spans(&mut self, spans: &[(GroupId, Span)]) {
        for (at, (one, span)) in spans.iter().enumerate() {
            let overlaps = |other: &Span| match (span.range(), other.range()) {
                (Some(range), Some(other)) => !range.intersection(other).is_empty(),
                _ => span == other,
            };
            if let Some((other, other_span)) = spans[..at].iter().find(|(_, other)| overlaps(other))
            {
                self.record_violation(
                    ONE_GROUP,
                    format!("group {one} serves {span}, and group {other} {other_span}"),
                );
            }
        }
    }

    /// Returns true if a recovery may have lost a write to `key` that began at the stamp `invoked`.
    fn may_be_lost(&self, key: &Key, invoked: u64) -> bool {
        self.losses
            .iter()
            .any(|(span, until)| invoked < *until && span.contains(key.as_ref()))
    }

    pub(crate) fn check_linearizable(&mut self) {
        let mut calls = BTreeMap::<Key, Vec<Call>>::new();
        for (
            value,
            Write {
                keys,
                invoked,
                outcome,
            },
        ) in (0..).zip(&self.writes)
        {
            let acknowledged = match outcome {
                WriteOutcome::Refused => continue,
                WriteOutcome::Unknown => None,
                WriteOutcome::Acknowledged { at, .. } => Some(*at),
            };
            for key in keys {
                let acknowledged = acknowledged.filter(|_| !self.may_be_lost(key, *invoked));
                calls.entry(key.clone()).or_default().push(Call::write(
                    *invoked,
                    acknowledged,
                    value,
                ));
            }
        }
        self.reads
            .iter()
            .for_each(|(key, read)| calls.entry(key.clone()).or_default().push(*read));
        for (key, calls) in calls {
            if let Err(why) = linearizability::check(&calls) {
                self.record_violation(LINEARIZABLE, format!("{key}: {why}"));
            }
        }
    }

    /// Checks that each write was applied as often as its outcome allows. `rows` is the final
    /// content of all partitions.
    pub(crate) fn check_once(&mut self, rows: &Rows) {
        let violation = (0..).zip(&self.writes).find_map(|(value, write)| {
            let row = |key| rows.get(key).map_or(&[][..], Vec::as_slice);
            let count = |key| row(key).iter().filter(|stored| **stored == value).count();
            let counts: BTreeSet<usize> = write.keys.iter().map(count).collect();
            let is_lossy = |key| self.may_be_lost(key, write.invoked);
            let holds = match write.outcome {
                WriteOutcome::Unknown if write.keys.iter().any(is_lossy) => {
                    counts.iter().all(|it| *it <= 1)
                }
                WriteOutcome::Acknowledged { .. } if write.keys.iter().any(is_lossy) => write
                    .keys
                    .iter()
                    .all(|key| count(key) == 1 || (count(key) == 0 && is_lossy(key))),
                WriteOutcome::Refused => counts == [0].into(),
                WriteOutcome::Unknown => counts == [0].into() || counts == [1].into(),
                WriteOutcome::Acknowledged { position, .. } => {
                    counts == [1].into() && row(&write.keys[0]).get(position) == Some(&value)
                }
            };
            (!holds).then(|| format!("value {value} is there {counts:?} times: {write:?}"))
        });
        violation
            .into_iter()
            .for_each(|details| self.record_violation(ONCE, details));
    }
}

/// Returns true if the partitions cover every key exactly once, and each partition has its own
/// group.
pub(crate) fn covers_all_keys(map: &Map) -> bool {
    let partitions = map.partitions();
    let groups: BTreeSet<GroupId> = partitions.iter().map(|partition| partition.group).collect();
    let mut next = Some(Key::default());
    let follows = (0..)
        .zip(partitions)
        .all(|(position, partition)| match &partition.span {
            Span::Slot { index, count } => {
                next = None;
                *index == position && *count as usize == partitions.len()
            }
            Span::Range(range) => {
                !range.is_empty()
                    && std::mem::replace(&mut next, range.end.clone()).as_ref()
                        == Some(&range.start)
            }
        });
    partitions.is_empty() || (follows && next.is_none() && groups.len() == partitions.len())
}
