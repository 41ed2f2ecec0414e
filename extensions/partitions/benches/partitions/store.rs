//! A key-value store in memory and in redb, and the function that fills it.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate::disk::{ApplyBatch, DigestView, DiskQueryable, DiskStateMachine, Export};
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_partitions::{DiskPartition, Key, KeyRange, Page, Partition, Partitions};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

use crate::Result;

pub(crate) const VALUE_BYTES: usize = 1000;
/// Number of rows in a command of the load.
pub(crate) const BATCH_ROWS: u64 = 128;
const BATCHES_IN_FLIGHT: usize = 64;
const CACHE_BYTES: usize = 256 << 10;

const ROWS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("rows");
/// The table in which quorate keeps its own metadata.
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("quorate");

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    /// A client's write of rows.
    Put(Vec<(Key, Bytes)>),
    /// The rows that a split copies to its new partition.
    Insert(Vec<(Key, Bytes)>),
    /// The removal of the rows that a split has copied.
    Delete(KeyRange),
}

impl Command {
    fn keys(&self) -> impl Iterator<Item = &Key> {
        let rows = if let Self::Put(rows) = self {
            &rows[..]
        } else {
            &[]
        };
        rows.iter().map(|(key, _)| key)
    }
}

/// A store on either storage. A query returns whether its key exists.
pub(crate) trait Store:
    Partition<Command = Command, Response = (), Query = Key, Answer = bool>
{
}

impl<S: Partition<Command = Command, Response = (), Query = Key, Answer = bool>> Store for S {}

pub(crate) fn key(row: u64) -> Key {
    row.to_be_bytes()[..].into()
}

pub(crate) fn put(rows: impl IntoIterator<Item = u64>) -> Command {
    Command::Put(
        rows.into_iter()
            .map(|row| (key(row), vec![row as u8; VALUE_BYTES].into()))
            .collect(),
    )
}

/// Returns the number of batches that each of `partitions` gets, for `mib` in total.
pub(crate) fn batches_per_partition(mib: u64, partitions: u64) -> u64 {
    (mib << 20).div_ceil(partitions * BATCH_ROWS * VALUE_BYTES as u64)
}

/// Writes the batches with these numbers. A batch whose outcome is unknown is written again.
pub(crate) async fn load<S: Store>(
    partitions: &Partitions<S>,
    batches: impl Iterator<Item = u64>,
) -> Result {
    let write = async |batch: u64| {
        let propose = || partitions.propose(put(batch * BATCH_ROWS..(batch + 1) * BATCH_ROWS));
        match propose().await {
            Err(error) if error.may_have_happened() => propose().await,
            outcome => outcome,
        }
    };
    Ok(stream::iter(batches)
        .map(write)
        .buffer_unordered(BATCHES_IN_FLIGHT)
        .try_collect()
        .await?)
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct InMemory(BTreeMap<Key, Bytes>);

impl StateMachine for InMemory {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, command: Command) {
        if let Command::Put(rows) = command {
            self.0.extend(rows);
        }
    }

    snapshot_with_serde!();
}

impl Queryable for InMemory {
    type Query = Key;
    type Answer = bool;

    fn query(&self, key: Key) -> bool {
        self.0.contains_key(&key)
    }
}

impl Partition for InMemory {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        command.keys()
    }

    fn query_keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }
}

pub(crate) struct InRedb(Database);

impl InRedb {
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        let path = directory.join("store.redb");
        let is_new = !path.exists();
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(path)?;
        if is_new {
            let transaction = database.begin_write()?;
            transaction.open_table(ROWS)?;
            transaction.open_table(RECORDS)?;
            transaction.commit()?;
        }
        Ok(Self(database))
    }

    fn contains(&self, key: &Key) -> Result<bool> {
        Ok(self
            .0
            .begin_read()?
            .open_table(ROWS)?
            .get(key.as_ref())?
            .is_some())
    }
}

impl DiskStateMachine for InRedb {
    type Command = Command;
    type Response = ();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let mut table = transaction.open_table(ROWS)?;
        let records = batch.apply(|_, command| {
            Ok(match command {
                Command::Put(rows) | Command::Insert(rows) => rows
                    .iter()
                    .try_for_each(|(key, value)| table.insert(key.as_ref(), &**value).map(drop)),
                Command::Delete(range) => table.retain_in(range.as_bounds(), |_, _| false),
            }?)
        })?;
        drop(table);
        for (key, value) in records {
            transaction.open_table(RECORDS)?.insert(key, &*value)?;
        }
        Ok(transaction.commit()?)
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>> {
        Ok(self
            .0
            .begin_read()?
            .open_table(RECORDS)?
            .get(key)?
            .map(|value| value.value().to_vec()))
    }

    fn flush(&self) -> Result {
        Ok(self.0.begin_write()?.commit()?)
    }

    fn export(&self) -> Result<Export> {
        let view = self.0.begin_read()?;
        Ok(Export::new(move |directory| {
            let copy = Self::open(directory)?;
            let transaction = copy.0.begin_write()?;
            let mut table = transaction.open_table(ROWS)?;
            for row in view.open_table(ROWS)?.iter()? {
                let (key, value) = row?;
                table.insert(key.value(), value.value())?;
            }
            drop(table);
            Ok(transaction.commit()?)
        }))
    }

    fn digest_view(&self) -> Result<DigestView> {
        let view = self.0.begin_read()?.open_table(ROWS)?;
        Ok(DigestView::new(move |digest| {
            for row in view.iter()? {
                let (key, value) = row?;
                digest.add([key.value(), value.value()])?;
            }
            Ok(())
        }))
    }
}

impl DiskQueryable for InRedb {
    type Query = Key;
    type Answer = bool;

    fn query(&self, key: Key) -> bool {
        self.contains(&key).unwrap_or(false)
    }
}

impl DiskPartition for InRedb {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        command.keys()
    }

    fn query_keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn copy_range(&self, range: &KeyRange, bytes_max: usize) -> Result<Option<Page<Command>>> {
        let table = self.0.begin_read()?.open_table(ROWS)?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        for row in table.range(range.as_bounds())? {
            let (key, value) = row?;
            if bytes >= bytes_max {
                return Ok(Some(Page {
                    command: Command::Insert(rows),
                    next: Some(key.value().into()),
                }));
            }
            bytes += key.value().len() + value.value().len();
            rows.push((key.value().into(), Bytes::copy_from_slice(value.value())));
        }
        Ok((!rows.is_empty()).then_some(Page {
            command: Command::Insert(rows),
            next: None,
        }))
    }

    fn delete_range(range: KeyRange) -> Command {
        Command::Delete(range)
    }
}
