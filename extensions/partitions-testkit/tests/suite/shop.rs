//! [`Shop`]: a partition in memory with several tables, timers and an outbox, and its seeded bugs.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use quorate::disk::DiskError;
use quorate::outbox::Outbox;
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_consensus_api::LogTime;
use quorate_partitions::{Key, KeyRange, Partition, PartitionedOutbox};
use quorate_partitions_testkit::Random;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bug {
    ForgetsStock,
    /// Neither copies nor removes the table that no request reads.
    ForgetsAudit,
    ForgetsTimers,
    ForgetsEvents,
    ForgetsEventCounter,
    KeepsAudit,
    KeepsTimers,
    KeepsEvents,
    DuplicatesEvents,
    /// Gives the upper half in memory only its own events.
    FiltersEvents,
    RenumbersEvents,
    RemovesAllStock,
    RemovesAllAudit,
    RemovesRecords,
    UndeclaredWrite,
    /// Writes an undeclared key of the table that no request reads.
    UndeclaredAudit,
    UndeclaredRead,
    UndeclaredEvent,
    GlobalCounter,
    KeylessTimer,
    ScanReadsAllKeys,
    PageDeclaresKeys,
    DeletionDeclaresKeys,
    PageMakesNoProgress,
    SignedRecordKeys,
    /// The flush of a replica's database does nothing once the database has keys.
    FlushDoesNothing,
}

thread_local! {
    /// The seeded bug of this test.
    pub(crate) static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
}

pub(crate) fn has(bug: Bug) -> bool {
    BUG.get() == Some(bug)
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Add(Key, u64),
    /// Moves the stock of the first key to the second key.
    Move(Key, Key),
    /// Adds 1 to the stock after this many milliseconds.
    Order(Key, u64),
    Arrive(Key),
    /// Adds an event with the stock of the key.
    Announce(Key),
    Acknowledge(u64),
    Insert(Shop),
    Delete(KeyRange),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Query {
    Stock(Key),
    Sum(KeyRange),
}

/// A key with its stock.
pub(crate) type Event = (Key, u64);

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Shop {
    stock: BTreeMap<Key, u64>,
    /// The number of changes of each key. No command or query reads it.
    audit: BTreeMap<Key, u64>,
    timers: BTreeSet<(u64, Key)>,
    events: BTreeMap<u64, Event>,
    last_event: u64,
    /// Counts only with [`Bug::GlobalCounter`].
    receipts: u64,
}

impl Shop {
    fn add(&mut self, key: Key, count: u64) -> u64 {
        let audited = if has(Bug::UndeclaredAudit) {
            "zz".into()
        } else {
            key.clone()
        };
        *self.audit.entry(audited).or_default() += 1;
        self.receipts += u64::from(has(Bug::GlobalCounter));
        let stock = self.stock.entry(key).or_default();
        *stock += count;
        *stock + self.receipts
    }

    fn stock(&self, key: &Key) -> u64 {
        self.stock.get(key).copied().unwrap_or(0)
    }

    /// Returns all keys that have any state.
    pub(crate) fn all_keys(&self) -> BTreeSet<&Key> {
        let timers = self.timers.iter().map(|(_, key)| key);
        let events = self.events.values().map(|(key, _)| key);
        let rows = self.stock.keys().chain(self.audit.keys());
        rows.chain(timers).chain(events).collect()
    }

    /// Returns the state of the keys in `range`.
    pub(crate) fn copy(&self, range: &KeyRange) -> Self {
        let copies = |key: &Key, bug| range.contains(key.as_ref()) && !has(bug);
        let mut copy = self.clone();
        copy.stock.retain(|key, _| copies(key, Bug::ForgetsStock));
        copy.audit.retain(|key, _| copies(key, Bug::ForgetsAudit));
        copy.timers
            .retain(|(_, key)| copies(key, Bug::ForgetsTimers));
        copy.events
            .retain(|_, (key, _)| copies(key, Bug::ForgetsEvents));
        copy
    }

    /// Adds the state of other keys.
    fn insert(&mut self, other: Self) {
        self.stock.extend(other.stock);
        self.audit.extend(other.audit);
        self.timers.extend(other.timers);
        for (mut number, event) in other.events {
            if has(Bug::DuplicatesEvents) {
                self.events.insert(number + 1000, event.clone());
            }
            number += 1000 * u64::from(has(Bug::RenumbersEvents));
            if !has(Bug::ForgetsEventCounter) {
                self.last_event = self.last_event.max(number);
            }
            self.events.insert(number, event);
        }
    }

    /// Removes the state of the keys in `range`, except their events.
    fn remove(&mut self, range: &KeyRange) {
        let stays = |key: &Key| !range.contains(key.as_ref());
        let keeps_audit = has(Bug::KeepsAudit) || has(Bug::ForgetsAudit);
        self.stock
            .retain(|key, _| stays(key) && !has(Bug::RemovesAllStock));
        self.audit
            .retain(|key, _| (stays(key) || keeps_audit) && !has(Bug::RemovesAllAudit));
        self.timers
            .retain(|(_, key)| stays(key) || has(Bug::KeepsTimers));
    }
}

impl StateMachine for Shop {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, at: ApplyContext, command: Command) -> u64 {
        match command {
            Command::Add(key, count) => return self.add(key, count),
            Command::Move(from, to) => {
                let count = self.stock.remove(&from).unwrap_or(0);
                return self.add(to, count);
            }
            Command::Order(key, delay) => _ = self.timers.insert((at.time.0 + delay, key)),
            Command::Arrive(key) => {
                let is_due = |(due, own): &(u64, Key)| *due <= at.time.0 && *own == key;
                let count = self.timers.extract_if(.., is_due).count();
                self.add(key, count as u64);
            }
            Command::Announce(key) => {
                let stock = self.stock(&key);
                let key = if has(Bug::UndeclaredEvent) {
                    "all".into()
                } else {
                    key
                };
                self.last_event += 1;
                self.events.insert(self.last_event, (key, stock));
            }
            Command::Acknowledge(last) => self.events.retain(|number, _| *number > last),
            Command::Insert(page) => self.insert(page),
            Command::Delete(range) => {
                self.remove(&range);
                let stays = |key: &Key| !range.contains(key.as_ref()) || has(Bug::KeepsEvents);
                self.events.retain(|_, (key, _)| stays(key));
            }
        }
        0
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        let (due, key) = self.timers.first()?;
        Some((LogTime(*due), Command::Arrive(key.clone())))
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Shop {
    type Query = Query;
    type Answer = u64;

    fn query(&self, query: Query) -> u64 {
        match query {
            Query::Stock(_) if has(Bug::UndeclaredRead) => self.stock.values().sum(),
            Query::Sum(_) if has(Bug::ScanReadsAllKeys) => self.stock.values().sum(),
            Query::Stock(key) => self.stock(&key),
            Query::Sum(range) => self
                .stock
                .range::<[u8], _>(range.as_bounds())
                .map(|it| it.1)
                .sum(),
        }
    }
}

impl Partition for Shop {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        match command {
            Command::Move(from, _) if has(Bug::UndeclaredWrite) => vec![from],
            Command::Arrive(_) if has(Bug::KeylessTimer) => vec![],
            Command::Insert(page) if has(Bug::PageDeclaresKeys) => page.stock.keys().collect(),
            Command::Delete(range) if has(Bug::DeletionDeclaresKeys) => vec![&range.start],
            Command::Move(from, to) => vec![from, to],
            Command::Add(key, _)
            | Command::Order(key, _)
            | Command::Arrive(key)
            | Command::Announce(key) => vec![key],
            Command::Acknowledge(_) | Command::Insert(_) | Command::Delete(_) => vec![],
        }
    }

    fn query_keys(query: &Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        match query {
            Query::Stock(key) => Some(key),
            Query::Sum(_) => None,
        }
    }

    /// Gives the upper half all events, as a clone of an `OutboxQueue` does.
    fn split_off(&mut self, at: &[u8]) -> Self {
        let range = KeyRange::starting_at(at);
        let mut moved = self.copy(&range);
        if !has(Bug::ForgetsEvents) && !has(Bug::FiltersEvents) {
            moved.events.clone_from(&self.events);
        }
        let mut half = Self::default();
        half.insert(moved);
        if !has(Bug::ForgetsEventCounter) {
            half.last_event = half.last_event.max(self.last_event);
        }
        self.remove(&range);
        half
    }
}

impl Outbox<Command> for Shop {
    type Event = Event;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, Event)>, DiskError> {
        Ok(self.events.clone().into_iter().take(count_max).collect())
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Acknowledge(sequence)
    }
}

impl PartitionedOutbox<Command> for Shop {
    fn event_key((key, _): &Event) -> impl AsRef<[u8]> {
        key
    }
}

/// Returns one of the first `count` letters.
pub(crate) fn any_key(random: &mut Random, count: u64) -> Key {
    vec![b'a' + random.below(count) as u8].into()
}

/// Returns a client's command for some of `keys` keys.
pub(crate) fn any_command(random: &mut Random, keys: u64) -> Command {
    let key = any_key(random, keys);
    match random.below(8) {
        0..3 => Command::Add(key, random.between(1, 1000)),
        3 => Command::Move(key, any_key(random, keys)),
        4..6 => Command::Order(key, random.below(4000)),
        _ => Command::Announce(key),
    }
}
