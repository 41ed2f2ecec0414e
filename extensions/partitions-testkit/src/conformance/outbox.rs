//! Checks for the guarantees of [`PartitionedOutbox`](quorate_partitions::PartitionedOutbox).

use quorate_partitions::{KeyRange, Partition};
use quorate_testkit::conformance::Broken;
use quorate_testkit::internal::{attempt, require};

use super::script::Script;
use super::subject::{Rule, Subject, WORKLOAD, start};
use crate::events::{Event, Pending};

const DECLARED: &str = "PartitionedOutbox promise 1 (Declared keys)";
const STABLE: &str = "PartitionedOutbox promise 2 (Stable numbers)";
const CLONED: &str = "PartitionedOutbox promise 3 (In memory)";
const RISING: &str = "PartitionedOutbox promise 5 (Rising numbers)";

/// Checks that each command adds only events of its own keys, with rising numbers.
pub(super) fn check_new_events<S: Partition>(
    subject: &Subject<'_, S>,
    script: &Script,
) -> Result<(), Broken> {
    let mut whole = start(DECLARED, &subject.open)?;
    let mut highest = 0;
    for step in script.phases.iter().flat_map(|phase| &phase.steps) {
        let events = attempt(DECLARED, step, || {
            step.apply(&mut whole, &KeyRange::all())?;
            subject.events.take(&mut whole, step.at)
        })?;
        for (sequence, event) in events {
            require(step.keys.contains(&event.key), DECLARED, || {
                format!("{step} adds {event}, and does not declare that key")
            })?;
            require(sequence > highest, RISING, || {
                format!("{event} has the number {sequence}, which is not above {highest}")
            })?;
            highest = sequence;
        }
        let unread = attempt(DECLARED, "the outbox cannot be read", || {
            S::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(&whole.state))
        })?;
        require(unread.is_none(), WORKLOAD, || {
            format!(
                "{step} adds an event; implement `PartitionedOutbox`, and call `partition_with_outbox`, `disk_partition_with_outbox` or `with_outbox_without_splits`"
            )
        })?;
    }
    Ok(())
}

/// The outbox of a half.
pub(super) struct HalfOutbox<'a> {
    /// The description of the half, for messages.
    pub(super) name: &'a str,
    pub(super) range: &'a KeyRange,
    pub(super) pending: &'a Pending,
}

impl HalfOutbox<'_> {
    /// Returns those of `events` that belong to the keys of the half.
    fn own<'e>(&self, events: &'e Pending) -> Vec<&'e (u64, Event)> {
        let is_own = |(_, event): &&(u64, Event)| self.range.contains(event.key.as_ref());
        events.iter().filter(is_own).collect()
    }

    /// Checks that the half has the events of its keys that the unsplit state has in `expected`.
    /// The events of each key must have the same order.
    pub(super) fn check_events(&self, rule: Rule, expected: &Pending) -> Result<(), Broken> {
        let name = self.name;
        let [actual, expected] = [self.pending, expected].map(|events| {
            let mut own: Vec<&Event> = self.own(events).into_iter().map(|it| &it.1).collect();
            own.sort_by_key(|event| &event.key);
            own
        });
        let count = |events: &[&Event], event: &Event| {
            events.iter().filter(|other| **other == event).count()
        };
        if actual == expected {
            return Ok(());
        }
        for event in expected.iter().chain(&actual) {
            let found = count(&actual, event);
            let wanted = count(&expected, event);
            rule.require(found >= wanted, || format!("{name} lacks {event}"))?;
            rule.require(found <= wanted, || {
                format!("{name} has {event} more often than the unsplit state")
            })?;
        }
        Err(rule.broken(format_args!(
            "{name} has the events of a key in another order than the unsplit state"
        )))
    }

    /// Checks that the half has no event of a foreign key.
    pub(super) fn check_no_foreign_event(&self, rule: Rule) -> Result<(), Broken> {
        self.pending.iter().try_for_each(|(_, event)| {
            rule.require(self.range.contains(event.key.as_ref()), || {
                format!("{} has {event}, which belongs to the other half", self.name)
            })
        })
    }

    /// Checks that the events of a new half have their numbers from `before` the split.
    pub(super) fn check_stable_numbers(&self, before: &Pending) -> Result<(), Broken> {
        require(self.own(self.pending) == self.own(before), STABLE, || {
            format!(
                "the events of {} have new numbers, and so would get new idempotency keys",
                self.name
            )
        })
    }

    /// Checks that a new half in memory has all events from `before` the split.
    pub(super) fn check_clone(&self, before: &Pending) -> Result<(), Broken> {
        require(self.pending == before, CLONED, || {
            format!(
                "{} lacks events of the other half; `split_off` must keep the outbox, and return a clone of it",
                self.name
            )
        })
    }

    /// Checks that all later events follow the events that the half had after the split.
    pub(super) fn check_rising_numbers(&self, inherited: &Pending) -> Result<(), Broken> {
        let rises = self.pending.is_sorted_by(|(one, _), (next, _)| one < next);
        require(rises && self.pending.starts_with(inherited), RISING, || {
            format!(
                "a new event of {} has no higher number than the events from before the split; raise the counter to the highest of their numbers",
                self.name
            )
        })
    }
}
