//! [`DiskTable`]: the test table in redb. The database is never closed cleanly, so each stop loses
//! the unflushed commits like `kill -9`.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_consensus_api::{ApplyContext, Payload};
use quorate_node::{ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export};
use redb::{
    BackendError, Database, Durability, ReadableDatabase, ReadableTable, StorageBackend,
    TableDefinition, WriteTransaction,
};
use serde::{Deserialize, Serialize};

use super::versions::{CENTS, EUROS, PAGE_VERSION};
use crate::tests::table::{Append, INDEX, Lookup, Rows, Table};
use crate::{DiskPartition, Key, KeyRange, Page, Partition};

const ROWS: TableDefinition<&[u8], Vec<u64>> = TableDefinition::new("rows");
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("records");
/// Has a row once the values are cents.
const IS_MIGRATED: TableDefinition<(), ()> = TableDefinition::new("is_migrated");

/// The key that no page can hold while the key has exactly one value.
pub(crate) const OVERSIZED_KEY: &str = "o-oversized";

#[derive(Serialize, Deserialize)]
pub(crate) enum DiskCommand {
    Append(Append),
    Insert(Rows),
    Delete(KeyRange),
    /// Stands for a page above the size limit of the encoding.
    #[serde(skip)]
    Oversized,
}

pub(crate) struct DiskTable {
    database: Database,
    file: KillableFile,
    program_version: u32,
}

impl DiskTable {
    pub(crate) fn open(directory: &Path) -> Result<Self, DiskError> {
        Self::open_with_version(directory, EUROS)
    }

    pub(super) fn open_with_version(
        directory: &Path,
        program_version: u32,
    ) -> Result<Self, DiskError> {
        let path = directory.join("table.redb");
        let is_new = !path.exists();
        let mut options = File::options();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        let file = KillableFile(Arc::new(Mutex::new(Some(file))));
        let database = Database::builder().create_with_backend(file.clone())?;
        if is_new {
            let transaction = database.begin_write()?;
            transaction.open_table(ROWS)?;
            transaction.open_table(RECORDS)?;
            transaction.open_table(IS_MIGRATED)?;
            transaction.commit()?;
        }
        Ok(Self {
            database,
            file,
            program_version,
        })
    }

    pub(crate) fn rows(&self, range: &KeyRange) -> Result<Rows, DiskError> {
        let table = self.database.begin_read()?.open_table(ROWS)?;
        let rows = table
            .range(range.as_bounds())?
            .map(|row| row.map(|it| (it.0.value().into(), it.1.value())));
        Ok(rows.collect::<Result<_, _>>()?)
    }
}

impl Drop for DiskTable {
    fn drop(&mut self) {
        *self.file.0.lock().unwrap() = None;
    }
}

/// Converts all values from euros to cents, and drops the rows of 0 euros, unless that was done.
fn migrate(transaction: &WriteTransaction) -> Result<(), DiskError> {
    if transaction
        .open_table(IS_MIGRATED)?
        .insert((), ())?
        .is_some()
    {
        return Ok(());
    }
    let mut table = transaction.open_table(ROWS)?;
    table.retain(|_, euros| euros != [0])?;
    let rows = table
        .iter()?
        .map(|row| row.map(|it| (it.0.value().to_vec(), it.1.value())));
    for (key, euros) in rows.collect::<Result<Vec<_>, _>>()? {
        let cents: Vec<u64> = euros.iter().map(|value| value * 100).collect();
        table.insert(&*key, cents)?;
    }
    Ok(())
}

fn execute(transaction: &WriteTransaction, command: DiskCommand) -> Result<usize, DiskError> {
    let mut table = transaction.open_table(ROWS)?;
    let mut position = None;
    match command {
        DiskCommand::Append(Append(keys, value)) => {
            for key in keys {
                let mut values = table
                    .get(key.as_ref())?
                    .map_or_else(Vec::new, |values| values.value());
                position.get_or_insert(values.len());
                values.push(value);
                table.insert(key.as_ref(), values)?;
            }
        }
        DiskCommand::Insert(rows) => {
            rows.iter()
                .try_for_each(|(key, values)| table.insert(key.as_ref(), values).map(drop))?;
        }
        DiskCommand::Delete(range) => table.retain_in(range.as_bounds(), |_, _| false)?,
        DiskCommand::Oversized => unreachable!("the command cannot be encoded"),
    }
    Ok(position.unwrap_or(0))
}

/// Replaces the value [`INDEX`] with the index of the command.
fn with_index(at: ApplyContext, command: DiskCommand) -> DiskCommand {
    match command {
        DiskCommand::Append(Append(keys, INDEX)) => DiskCommand::Append(Append(keys, at.index.0)),
        other => other,
    }
}

impl DiskStateMachine for DiskTable {
    type Command = DiskCommand;
    type Response = usize;

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(Durability::None)?;
        if batch.version() >= CENTS {
            migrate(&transaction)?;
        }
        for (key, value) in
            batch.apply(|at, command| execute(&transaction, with_index(at, command)))?
        {
            transaction.open_table(RECORDS)?.insert(key, &*value)?;
        }
        Ok(transaction.commit()?)
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        let records = self.database.begin_read()?.open_table(RECORDS)?;
        Ok(records.get(key)?.map(|value| value.value().to_vec()))
    }

    fn flush(&self) -> Result<(), DiskError> {
        Ok(self.database.begin_write()?.commit()?)
    }

    fn export(&self) -> Result<Export, DiskError> {
        let rows = self.rows(&KeyRange::all())?;
        let marks = self.database.begin_read()?.open_table(IS_MIGRATED)?;
        let is_migrated = marks.get(())?.is_some();
        Ok(Export::new(move |directory| {
            let copy = Self::open(directory)?;
            let transaction = copy.database.begin_write()?;
            if is_migrated {
                migrate(&transaction)?;
            }
            execute(&transaction, DiskCommand::Insert(rows))?;
            Ok(transaction.commit()?)
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let rows = format!("{:?}", self.rows(&KeyRange::all())?);
        Ok(DigestView::new(move |digest| digest.add([rows])))
    }

    fn machine_version(&self) -> u32 {
        self.program_version
    }

    fn version_needed(command: &DiskCommand) -> u32 {
        match command {
            DiskCommand::Insert(_) => PAGE_VERSION.get(),
            _ => 0,
        }
    }
}

impl DiskQueryable for DiskTable {
    type Query = Lookup;
    type Answer = Rows;

    fn query(&self, lookup: Lookup) -> Rows {
        quorate_consensus_api::Queryable::query(
            &Table(self.rows(&KeyRange::all()).unwrap()),
            lookup,
        )
    }
}

impl DiskPartition for DiskTable {
    fn keys(command: &DiskCommand) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        let keys: &[Key] = if let DiskCommand::Append(Append(keys, _)) = command {
            keys
        } else {
            &[]
        };
        keys
    }

    fn query_keys(lookup: &Lookup) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        Table::query_keys(lookup)
    }

    fn copy_range(
        &self,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<Option<Page<DiskCommand>>, DiskError> {
        let mut rest = self.rows(range)?;
        let mut page = Rows::new();
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some((key, values)) = rest.pop_first()
        {
            bytes += (key.clone(), values.clone()).into_bytes()?.len();
            page.insert(key, values);
        }
        let next = rest.into_keys().next();
        if page
            .get(OVERSIZED_KEY.as_bytes())
            .is_some_and(|values| values.len() == 1)
        {
            return Ok(Some(Page {
                command: DiskCommand::Oversized,
                next,
            }));
        }
        Ok((!page.is_empty()).then(|| Page {
            command: DiskCommand::Insert(page),
            next,
        }))
    }

    fn delete_range(range: KeyRange) -> DiskCommand {
        DiskCommand::Delete(range)
    }
}

/// A file whose operations fail once it is `None`. It does not sync, because the test's machine
/// keeps running.
#[derive(Clone, Debug)]
struct KillableFile(Arc<Mutex<Option<File>>>);

impl KillableFile {
    fn with<T>(
        &self,
        operation: impl FnOnce(&mut File) -> io::Result<T>,
    ) -> Result<T, BackendError> {
        let killed = || Err(io::Error::other("the process was killed"));
        self.0
            .lock()
            .unwrap()
            .as_mut()
            .map_or_else(killed, operation)
            .map_err(BackendError::Io)
    }
}

impl StorageBackend for KillableFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.with(|file| Ok(file.metadata()?.len()))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.with(|file| {
            file.seek(SeekFrom::Start(offset))
                .and_then(|_| file.read_exact(out))
        })
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.with(|file| file.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.with(|_| Ok(()))
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.with(|file| {
            file.seek(SeekFrom::Start(offset))
                .and_then(|_| file.write_all(data))
        })
    }
}
