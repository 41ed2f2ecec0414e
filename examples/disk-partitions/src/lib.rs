//! [`Texts`]: a partition that keeps a text for each key in redb. `main.rs` has the host and the
//! client.
//!
//! A host passes [`Texts::open`] to `Partitions::open_on_disk`, which opens a database for each
//! replica. A client is a `RemotePartitions<OnDisk<Texts>>`. It proposes a
//! [`Command::Transaction`], or sends a list of keys as a query. All keys of a request must be in
//! the same partition.
//!
//! | trait | what `Texts` provides |
//! |---|---|
//! | [`DiskStateMachine`] | transactions without a sync, the flush, a copy of the database for a new replica, and a view for `quorate compare` |
//! | [`DiskQueryable`] | reads, which run concurrently with the transactions |
//! | [`DiskPartition`] | the keys of each request, and the commands that copy and delete a range |
//!
//! After a crash, redb reverts to its last flush, and the replica applies the later entries of its
//! log again.
//!
//! `docs/partitions.md` has the rules for such a partition, and the commands that start three hosts.
//! `tests/nemesis` runs the hosts under faults.

use std::path::Path;

use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export};
use quorate_partitions::{DiskPartition, Key, KeyRange, Page};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, Table, TableDefinition};
use serde::{Deserialize, Serialize};

/// The name of the cluster.
pub const CLUSTER: &str = "texts";

const TEXTS: TableDefinition<&[u8], &str> = TableDefinition::new("texts");
/// The records of the node and of the partition.
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("quorate");
/// A host opens a database for each replica, so each cache must be small.
const CACHE_BYTES: usize = 1 << 20;

/// An operation on the text of a key. A missing key has the empty text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Changes nothing.
    Get,
    /// Replaces the text.
    Put(String),
    /// Appends to the text.
    Append(String),
}

/// A change of the database. Clients can send only transactions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Executes operations on keys of one partition atomically. The response has the text that each
    /// operation has found.
    Transaction(Vec<(Key, Operation)>),
    /// Inserts a page of a split or of a backup.
    InsertPage(Vec<(Key, String)>),
    /// Deletes the keys that a split has moved.
    DeleteRange(KeyRange),
}

/// The database of a replica.
#[derive(Debug)]
pub struct Texts(Database);

impl Texts {
    /// Opens or creates the database in `directory`.
    pub fn open(directory: &Path) -> Result<Self, DiskError> {
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(directory.join("texts.redb"))?;
        let transaction = database.begin_write()?;
        transaction.open_table(TEXTS)?;
        transaction.open_table(RECORDS)?;
        transaction.commit()?;
        Ok(Self(database))
    }

    fn get_all(&self, keys: &[Key]) -> Result<Vec<String>, DiskError> {
        let texts = self.0.begin_read()?.open_table(TEXTS)?;
        keys.iter().map(|key| get(&texts, key)).collect()
    }
}

fn get(
    texts: &impl ReadableTable<&'static [u8], &'static str>,
    key: &Key,
) -> Result<String, DiskError> {
    Ok(texts
        .get(key.as_ref())?
        .map_or_default(|text| text.value().to_owned()))
}

impl Command {
    fn apply(
        self,
        texts: &mut Table<'_, &'static [u8], &'static str>,
    ) -> Result<Vec<String>, DiskError> {
        let mut found = Vec::new();
        match self {
            Self::Transaction(operations) => {
                for (key, operation) in operations {
                    let old = get(texts, &key)?;
                    match operation {
                        Operation::Get => {}
                        Operation::Put(text) => _ = texts.insert(key.as_ref(), &*text)?,
                        Operation::Append(text) => {
                            texts.insert(key.as_ref(), &*format!("{old}{text}"))?;
                        }
                    }
                    found.push(old);
                }
            }
            Self::InsertPage(page) => {
                for (key, text) in page {
                    texts.insert(key.as_ref(), &*text)?;
                }
            }
            Self::DeleteRange(range) => texts.retain_in(range.as_bounds(), |_, _| false)?,
        }
        Ok(found)
    }
}

impl DiskPartition for Texts {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        let operations = match command {
            Command::Transaction(operations) => &operations[..],
            Command::InsertPage(_) | Command::DeleteRange(_) => &[],
        };
        operations.iter().map(|(key, _)| key)
    }

    fn query_keys(keys: &Vec<Key>) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        keys
    }

    fn copy_range(
        &self,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<Option<Page<Command>>, DiskError> {
        let texts = self.0.begin_read()?.open_table(TEXTS)?;
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        for row in texts.range(range.as_bounds())? {
            let (key, text) = row?;
            if bytes >= bytes_max {
                next = Some(key.value().into());
                break;
            }
            bytes += key.value().len() + text.value().len();
            page.push((key.value().into(), text.value().to_owned()));
        }
        Ok((!page.is_empty()).then(|| Page {
            command: Command::InsertPage(page),
            next,
        }))
    }

    fn delete_range(range: KeyRange) -> Command {
        Command::DeleteRange(range)
    }
}

impl DiskStateMachine for Texts {
    type Command = Command;
    type Response = Vec<String>;

    /// Commits without a sync, because the log is durable.
    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let mut texts = transaction.open_table(TEXTS)?;
        let mut records = transaction.open_table(RECORDS)?;
        for (key, value) in batch.apply(|_, command| command.apply(&mut texts))? {
            records.insert(key, &*value)?;
        }
        drop((texts, records));
        Ok(transaction.commit()?)
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self
            .0
            .begin_read()?
            .open_table(RECORDS)?
            .get(key)?
            .map(|value| value.value().to_vec()))
    }

    /// Commits an empty transaction with a sync, which makes all earlier commits durable.
    fn flush(&self) -> Result<(), DiskError> {
        let mut transaction = self.0.begin_write()?;
        // A start after a crash then need not read the whole database.
        transaction.set_quick_repair(true);
        Ok(transaction.commit()?)
    }

    fn export(&self) -> Result<Export, DiskError> {
        let view = self.0.begin_read()?.open_table(TEXTS)?;
        Ok(Export::cancellable(move |directory, cancellation| {
            let copy = Self::open(directory)?;
            let transaction = copy.0.begin_write()?;
            let mut texts = transaction.open_table(TEXTS)?;
            for row in view.iter()? {
                cancellation.check()?;
                let (key, text) = row?;
                texts.insert(key.value(), text.value())?;
            }
            drop(texts);
            Ok(transaction.commit()?)
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let view = self.0.begin_read()?.open_table(TEXTS)?;
        Ok(DigestView::new(move |digest| {
            view.iter()?.try_for_each(|row| {
                let (key, text) = row?;
                digest.add([key.value(), text.value().as_bytes()])
            })
        }))
    }
}

impl DiskQueryable for Texts {
    /// Keys of one partition.
    type Query = Vec<Key>;
    /// The text of each key, or the error of the database.
    type Answer = Result<Vec<String>, String>;

    fn query(&self, keys: Vec<Key>) -> Self::Answer {
        self.get_all(&keys).map_err(|error| error.to_string())
    }
}
