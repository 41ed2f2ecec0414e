//! [`DiskShop`]: the [`Shop`] as a partition on disk. It writes its only file at each flush.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export};
use quorate::outbox::{Outbox, declare_outbox};
use quorate::{Queryable, StateMachine};
use quorate_consensus_api::{LogTime, Payload};
use quorate_partitions::{DiskPartition, KeyRange, Page, Partition, PartitionedOutbox};

use crate::shop::{Bug, Command, Event, Query, Shop, has};

const FILE: &str = "shop";

/// The state, and the records.
type Tables = (Shop, BTreeMap<u32, Vec<u8>>);

pub(crate) struct DiskShop {
    path: PathBuf,
    tables: Mutex<Tables>,
}

impl DiskShop {
    pub(crate) fn open(directory: &Path) -> Result<Self, DiskError> {
        let path = directory.join(FILE);
        if !path.exists() {
            fs::write(&path, Tables::default().into_bytes()?)?;
        }
        let tables = Mutex::new(Tables::decode(fs::read(&path)?.into())?);
        Ok(Self { path, tables })
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().expect("no test panics with the lock")
    }
}

fn record_key(key: u32) -> u32 {
    if has(Bug::SignedRecordKeys) {
        key & (u32::MAX >> 1)
    } else {
        key
    }
}

impl DiskStateMachine for DiskShop {
    type Command = Command;
    type Response = u64;

    declare_outbox!();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let (shop, records) = &mut *self.tables();
        let new = batch.apply(|at, command| {
            if matches!(command, Command::Delete(_)) && has(Bug::RemovesRecords) {
                records.clear();
            }
            Ok(shop.apply(at, command))
        })?;
        records.extend(new.into_iter().map(|(key, value)| (record_key(key), value)));
        Ok(())
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.tables().1.get(&record_key(key)).cloned())
    }

    fn flush(&self) -> Result<(), DiskError> {
        let is_of_replica = self.path.to_string_lossy().contains("/db-");
        let has_keys = !self.tables().0.all_keys().is_empty();
        if !(has(Bug::FlushDoesNothing) && is_of_replica && has_keys) {
            fs::write(&self.path, self.tables().clone().into_bytes()?)?;
        }
        Ok(())
    }

    fn export(&self) -> Result<Export, DiskError> {
        let bytes = self.tables().clone().into_bytes()?;
        Ok(Export::cancellable(move |directory, _| {
            Ok(fs::write(directory.join(FILE), bytes)?)
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let bytes = self.tables().0.clone().into_bytes()?;
        Ok(DigestView::new(move |digest| digest.add([bytes])))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        Ok(self.tables().0.next_timer())
    }
}

impl DiskQueryable for DiskShop {
    type Query = Query;
    type Answer = u64;

    fn query(&self, query: Query) -> u64 {
        self.tables().0.query(query)
    }
}

impl DiskPartition for DiskShop {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Shop::keys(command)
    }

    fn query_keys(query: &Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Shop::query_keys(query)
    }

    /// Assumes that the state of a key has 100 bytes.
    fn copy_range(
        &self,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<Option<Page<Command>>, DiskError> {
        let shop = &self.tables().0;
        let mut keys = shop.all_keys();
        keys.retain(|key| range.contains(key.as_ref()));
        let next = keys.iter().nth(bytes_max.div_ceil(100)).copied().cloned();
        let page = KeyRange {
            start: range.start.clone(),
            end: next.clone().or(range.end.clone()),
        };
        Ok((!keys.is_empty()).then(|| Page {
            command: Command::Insert(shop.copy(&page)),
            next: if has(Bug::PageMakesNoProgress) {
                Some(page.start)
            } else {
                next
            },
        }))
    }

    fn delete_range(range: KeyRange) -> Command {
        Command::Delete(range)
    }
}

impl Outbox<Command> for DiskShop {
    type Event = Event;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, Event)>, DiskError> {
        self.tables().0.pending(count_max)
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Acknowledge(sequence)
    }
}

impl PartitionedOutbox<Command> for DiskShop {
    fn event_key(event: &Event) -> impl AsRef<[u8]> {
        Shop::event_key(event)
    }
}
