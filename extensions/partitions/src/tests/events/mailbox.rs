//! [`Mailbox`] and [`DiskMailbox`]: the test table with an event for each value, and a late timer.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::{fs, mem};

use quorate::Raft;
use quorate_consensus_api::{
    ApplyContext, LogTime, Outbox, Queryable, StateMachine, declare_outbox, snapshot_with_serde,
};
use quorate_node::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, Host, OnDisk,
    OutboxQueue,
};
use quorate_testkit::hosts::WALL_START;
use serde::{Deserialize, Serialize};

use crate::tests::table::{Append, DUE, Lookup, Rows, Table};
use crate::{
    DiskPartition, Key, KeyRange, Page, Partition, PartitionedOutbox, Partitions, PartitionsBuilder,
};

/// The time at which a key whose last value is [`DUE`] gets the value 0.
pub(super) const DUE_AT: LogTime = LogTime(WALL_START.0 + 40_000);

/// A mistake that a service may make.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mistake {
    /// `split_off` and `copy_range` omit the events.
    ForgetsEvents,
    /// `split_off` moves the whole queue.
    TakesQueue,
    /// `split_off` gives each half a new queue with the events of its keys.
    RenumbersEvents,
    /// `event_key` returns a key that the command has not declared.
    WrongKey,
    /// A page does not raise the counter.
    KeepsCounter,
}

thread_local! {
    /// The mistake of all mailboxes in this thread.
    pub(super) static MISTAKE: Cell<Option<Mistake>> = const { Cell::new(None) };
}

fn makes(mistake: Mistake) -> bool {
    MISTAKE.get() == Some(mistake)
}

/// The report that `key` has got `value`, after `position` other values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(super) key: Key,
    pub(super) position: usize,
    pub(super) value: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    Append(Key, u64),
    Delivered(u64),
    Insert(Rows, Vec<(u64, Event)>),
    Delete(KeyRange),
}

impl Command {
    const fn key(&self) -> Option<&Key> {
        match self {
            Self::Append(key, _) => Some(key),
            _ => None,
        }
    }
}

fn append(table: &mut Table, at: ApplyContext, key: Key, value: u64) -> Event {
    let position = table.apply(at, Append(vec![key.clone()], value));
    let value = table.0[&key][position];
    Event {
        key,
        position,
        value,
    }
}

fn timer_of(table: &Table) -> Option<(LogTime, Command)> {
    let (key, _) = table.0.iter().find(|(_, it)| it.last() == Some(&DUE))?;
    Some((DUE_AT, Command::Append(key.clone(), 0)))
}

/// The mailbox on one kind of storage.
pub(crate) trait Storage:
    Partition<Command = Command, Response = usize, Query = Lookup, Answer = Rows>
    + PartitionedOutbox<Command, Event = Event>
{
    fn open(host: &Host<(), Raft>, directory: &Path) -> PartitionsBuilder<Self, (), Raft>;

    /// Returns the state of a single group.
    fn single(directory: &Path) -> Self;
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Mailbox {
    table: Table,
    outbox: OutboxQueue<Event>,
}

impl Storage for Mailbox {
    fn open(host: &Host<(), Raft>, _: &Path) -> PartitionsBuilder<Self, (), Raft> {
        Partitions::open(host)
    }

    fn single(_: &Path) -> Self {
        Self::default()
    }
}

impl StateMachine for Mailbox {
    type Command = Command;
    type Response = usize;

    fn apply(&mut self, at: ApplyContext, command: Command) -> usize {
        match command {
            Command::Append(key, value) => {
                let event = append(&mut self.table, at, key, value);
                self.outbox.push(event.clone());
                return event.position;
            }
            Command::Delivered(sequence) => self.outbox.remove_upto(sequence),
            Command::Insert(..) | Command::Delete(_) => unreachable!("the state is in memory"),
        }
        0
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        timer_of(&self.table)
    }

    fn machine_version(&self) -> u32 {
        1
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Mailbox {
    type Query = Lookup;
    type Answer = Rows;

    fn query(&self, lookup: Lookup) -> Rows {
        self.table.query(lookup)
    }
}

impl Partition for Mailbox {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        command.key()
    }

    fn query_keys(lookup: &Lookup) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Table::query_keys(lookup)
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        let outbox = match MISTAKE.get() {
            Some(Mistake::ForgetsEvents) => OutboxQueue::default(),
            Some(Mistake::TakesQueue) => mem::take(&mut self.outbox),
            Some(Mistake::RenumbersEvents) => {
                let mut upper = OutboxQueue::default();
                for (_, event) in mem::take(&mut self.outbox).pending(usize::MAX) {
                    let is_upper = event.key.as_ref() >= at;
                    if is_upper {
                        &mut upper
                    } else {
                        &mut self.outbox
                    }
                    .push(event);
                }
                upper
            }
            _ => self.outbox.clone(),
        };
        Self {
            table: self.table.split_off(at),
            outbox,
        }
    }
}

impl Outbox<Command> for Mailbox {
    type Event = Event;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, Event)>, DiskError> {
        Ok(self.outbox.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

impl PartitionedOutbox<Command> for Mailbox {
    fn event_key(event: &Event) -> impl AsRef<[u8]> {
        if makes(Mistake::WrongKey) {
            b"z"
        } else {
            event.key.as_ref()
        }
    }
}

/// A database that writes its file only when it is flushed, so a crash loses all later commits.
pub(crate) struct DiskMailbox {
    path: PathBuf,
    content: Mutex<Content>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Content {
    table: Table,
    events: BTreeMap<u64, Event>,
    /// The highest number of an event so far. No page carries it.
    last_event: u64,
    records: BTreeMap<u32, Vec<u8>>,
}

impl Content {
    fn execute(&mut self, at: ApplyContext, command: Command) -> usize {
        match command {
            Command::Append(key, value) => {
                let event = append(&mut self.table, at, key, value);
                self.last_event += 1;
                self.events.insert(self.last_event, event.clone());
                return event.position;
            }
            Command::Delivered(sequence) => self.events.retain(|it, _| *it > sequence),
            Command::Insert(rows, events) => {
                self.table.0.extend(rows);
                for (sequence, event) in events {
                    if !makes(Mistake::KeepsCounter) {
                        self.last_event = self.last_event.max(sequence);
                    }
                    self.events.insert(sequence, event);
                }
            }
            Command::Delete(range) => {
                self.table.0.retain(|key, _| !range.contains(key.as_ref()));
                self.events.retain(|_, it| !range.contains(it.key.as_ref()));
            }
        }
        0
    }
}

const FILE: &str = "mailbox";

impl DiskMailbox {
    pub(super) fn open(directory: &Path) -> Result<Self, DiskError> {
        let path = directory.join(FILE);
        let stored = fs::read(&path).ok().map(|it| postcard::from_bytes(&it));
        let content = Mutex::new(stored.transpose()?.unwrap_or_default());
        Ok(Self { path, content })
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap()
    }
}

impl Storage for OnDisk<DiskMailbox> {
    fn open(host: &Host<(), Raft>, directory: &Path) -> PartitionsBuilder<Self, (), Raft> {
        Partitions::open_on_disk(host, directory, DiskMailbox::open).unwrap()
    }

    fn single(directory: &Path) -> Self {
        Self::open(directory, DiskMailbox::open).unwrap()
    }
}

impl DiskStateMachine for DiskMailbox {
    type Command = Command;
    type Response = usize;

    declare_outbox!();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let mut content = self.content().clone();
        let records =
            batch.apply(|at, command| Ok::<_, DiskError>(content.execute(at, command)))?;
        content.records.extend(records);
        *self.content() = content;
        Ok(())
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.content().records.get(&key).cloned())
    }

    fn flush(&self) -> Result<(), DiskError> {
        Ok(fs::write(
            &self.path,
            postcard::to_stdvec(&*self.content())?,
        )?)
    }

    /// Omits the records, which a database may do.
    fn export(&self) -> Result<Export, DiskError> {
        let mut content = self.content().clone();
        content.records.clear();
        let bytes = postcard::to_stdvec(&content)?;
        Ok(Export::new(move |to| Ok(fs::write(to.join(FILE), bytes)?)))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let content = self.content();
        let text = format!("{:?} {:?}", content.table, content.events);
        Ok(DigestView::new(move |digest| digest.add([text])))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        Ok(timer_of(&self.content().table))
    }

    fn machine_version(&self) -> u32 {
        1
    }
}

impl DiskQueryable for DiskMailbox {
    type Query = Lookup;
    type Answer = Rows;

    fn query(&self, lookup: Lookup) -> Rows {
        self.content().table.query(lookup)
    }
}

impl DiskPartition for DiskMailbox {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        command.key()
    }

    fn query_keys(lookup: &Lookup) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Table::query_keys(lookup)
    }

    /// Returns a page with one key.
    fn copy_range(&self, range: &KeyRange, _: usize) -> Result<Option<Page<Command>>, DiskError> {
        let content = self.content();
        let mut rows = content.table.query(Lookup::Rows(range.clone())).into_iter();
        Ok(rows.next().map(|(key, values)| {
            let events = content.events.clone().into_iter();
            let events = events
                .filter(|(_, event)| event.key == key && !makes(Mistake::ForgetsEvents))
                .collect();
            Page {
                command: Command::Insert([(key, values)].into(), events),
                next: rows.next().map(|(key, _)| key),
            }
        }))
    }

    fn delete_range(range: KeyRange) -> Command {
        Command::Delete(range)
    }
}

impl Outbox<Command> for DiskMailbox {
    type Event = Event;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, Event)>, DiskError> {
        Ok(self
            .content()
            .events
            .clone()
            .into_iter()
            .take(count_max)
            .collect())
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

impl PartitionedOutbox<Command> for DiskMailbox {
    fn event_key(event: &Event) -> impl AsRef<[u8]> {
        &event.key
    }
}
