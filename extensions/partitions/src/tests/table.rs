//! [`Table`]: a test state machine that keeps every value ever written, so that lost and duplicate
//! writes are detected.

use std::cell::Cell;
use std::collections::BTreeMap;

use quorate_consensus_api::{ApplyContext, LogTime, Queryable, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

use crate::{Key, KeyRange, Partition};

/// The value that sets a timer, which appends 0 to the key.
pub(crate) const DUE: u64 = 0xd0e0_d0e0_d0e0_d0e0;

/// The value that only the service itself may append.
pub(crate) const INTERNAL: u64 = 0x1e70_1e70_1e70_1e70;

/// The value in whose place the table appends the index of the command.
pub(crate) const INDEX: u64 = 0x1de0_1de0_1de0_1de0;

/// The size that a table reports for each value. It is large, so that the planner balances small
/// tables by size.
pub(crate) const VALUE_BYTES: u64 = 1 << 20;
/// The key whose values count as stuck locks.
pub(crate) const STUCK: &str = "stuck";

thread_local! {
    /// Whether the tables of this thread report their sizes. Otherwise the host measures them.
    pub(crate) static REPORTS_SIZE: Cell<bool> = const { Cell::new(true) };
}

pub(crate) type Rows = BTreeMap<Key, Vec<u64>>;

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Table(pub(crate) Rows);

/// A command that appends the value to each key. The response is the value's position in the first
/// key's list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Append(pub(crate) Vec<Key>, pub(crate) u64);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Lookup {
    Last(Key),
    Rows(KeyRange),
}

impl StateMachine for Table {
    type Command = Append;
    type Response = usize;

    fn apply(&mut self, at: ApplyContext, Append(keys, value): Append) -> usize {
        let value = if value == INDEX { at.index.0 } else { value };
        let position = keys
            .first()
            .and_then(|key| self.0.get(key))
            .map_or(0, Vec::len);
        keys.into_iter()
            .for_each(|key| self.0.entry(key).or_default().push(value));
        position
    }

    /// Returns a timer for the first key whose last value is [`DUE`].
    fn next_timer(&self) -> Option<(LogTime, Append)> {
        let (key, _) = self
            .0
            .iter()
            .find(|(_, values)| values.last() == Some(&DUE))?;
        Some((LogTime::ZERO, Append(vec![key.clone()], 0)))
    }

    fn is_internal_command(Append(_, value): &Append) -> bool {
        *value == INTERNAL
    }

    /// Returns a nonzero version, so that a new group has to agree on it before it receives the
    /// keys of a split.
    fn machine_version(&self) -> u32 {
        1
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Table {
    type Query = Lookup;
    type Answer = Rows;

    fn query(&self, lookup: Lookup) -> Rows {
        match lookup {
            Lookup::Last(key) => {
                let last = self.0.get(&key).and_then(|values| values.last());
                last.map(|last| (key, vec![*last])).into_iter().collect()
            }
            Lookup::Rows(range) => {
                let rows = self
                    .0
                    .iter()
                    .filter(|(key, _)| range.contains(key.as_ref()));
                rows.map(|(key, values)| (key.clone(), values.clone()))
                    .collect()
            }
        }
    }
}

impl Partition for Table {
    fn keys(Append(keys, _): &Append) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        keys
    }

    fn query_keys(lookup: &Lookup) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        match lookup {
            Lookup::Last(key) => Some(key),
            Lookup::Rows(_) => None,
        }
    }

    fn stuck_locks(&self, _: LogTime) -> u64 {
        self.0.get(STUCK.as_bytes()).map_or(0, Vec::len) as u64
    }

    fn size_bytes(&self) -> Option<u64> {
        REPORTS_SIZE.get().then(|| {
            self.0
                .values()
                .map(|values| values.len() as u64 * VALUE_BYTES)
                .sum()
        })
    }

    fn split_key(&self) -> Option<Key> {
        self.0
            .keys()
            .nth(self.0.len() / 2)
            .filter(|_| self.0.len() > 1)
            .cloned()
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }
}
