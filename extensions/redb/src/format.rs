//! The stored format: the tables in redb, the rows of a page, and the [`Writer`] that keeps the
//! tables consistent.
//!
//! All tables of the user share the table [`ROWS`] with the timers and the events. So code that
//! copies or deletes a range needs no list of tables. [`INDEX`] is derived from the rows.

use std::ops::Bound;

use bytes::Bytes;
use redb::{ReadTransaction, ReadableTable, Table, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};

use crate::Result;

/// The name of the database's file.
pub(crate) const FILE: &str = "rows.redb";
/// The version of this format.
pub(crate) const FORMAT: u64 = 1;

/// The table, the key and the ID of a row.
pub(crate) type Path<'a> = (&'a [u8], &'a [u8], &'a [u8]);
/// The table, the number that orders the rows of that table, the key and the ID.
pub(crate) type IndexEntry<'a> = (&'a [u8], u64, &'a [u8], &'a [u8]);
/// Consecutive rows of [`ROWS`].
pub(crate) type Range<'a> = redb::Range<'a, Path<'static>, &'static [u8]>;

pub(crate) const ROWS: TableDefinition<Path, &[u8]> = TableDefinition::new("quorate-redb/rows");
/// The timers in the order of their times, and the events in the order of their numbers.
pub(crate) const INDEX: TableDefinition<IndexEntry, ()> =
    TableDefinition::new("quorate-redb/index");
/// The [`RowType`] of each table.
pub(crate) const TYPES: TableDefinition<&[u8], StoredType> =
    TableDefinition::new("quorate-redb/types");
/// The fields of [`Counters`], and the format.
pub(crate) const COUNTERS: TableDefinition<&str, u64> =
    TableDefinition::new("quorate-redb/counters");
/// The records of the node and of a partition.
pub(crate) const RECORDS: TableDefinition<u32, &[u8]> =
    TableDefinition::new("quorate-redb/records");

/// The table of the timers. The ID is the encoded timer, and the value is its time. The name is not
/// UTF-8, so no table of the user has it.
pub(crate) const TIMERS: &[u8] = b"\xfft";
/// The table of the events. The ID is the sequence number, and the value is the encoded event.
pub(crate) const EVENTS: &[u8] = b"\xffe";

/// Returns the name of a table for a message.
pub(crate) fn shown_name(table: &[u8]) -> String {
    match table {
        TIMERS => "the timers".to_owned(),
        EVENTS => "the events".to_owned(),
        _ => format!("the table {:?}", String::from_utf8_lossy(table)),
    }
}

/// The numbers that describe a whole database.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Counters {
    /// The version of the user's rows.
    pub(crate) version: u32,
    /// The total size of the rows.
    pub(crate) bytes: u64,
    /// The highest sequence number that an event has had.
    pub(crate) last_event: u64,
}

impl Counters {
    pub(crate) fn of(view: &ReadTransaction) -> Result<Self> {
        Self::load(&view.open_table(COUNTERS)?)
    }

    fn load(table: &impl ReadableTable<&'static str, u64>) -> Result<Self> {
        let get = |name| table.get(name).map(|it| it.map_or(0, |it| it.value()));
        Ok(Self {
            version: get("version")?.try_into()?,
            bytes: get("bytes")?,
            last_event: get("last_event")?,
        })
    }

    fn fields(self) -> [(&'static str, u64); 3] {
        [
            ("version", self.version.into()),
            ("bytes", self.bytes),
            ("last_event", self.last_event),
        ]
    }
}

/// Returns the format of a database, or `None` if this crate has not written it.
pub(crate) fn format_of(view: &ReadTransaction) -> Result<Option<u64>> {
    match view.open_table(COUNTERS) {
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        counters => Ok(counters?.get("format")?.map(|format| format.value())),
    }
}

/// Creates the tables of a new database.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<()> {
    transaction.open_table(ROWS)?;
    transaction.open_table(INDEX)?;
    transaction.open_table(TYPES)?;
    transaction.open_table(RECORDS)?;
    transaction.open_table(COUNTERS)?.insert("format", FORMAT)?;
    Ok(())
}

/// The types of the IDs and of the values of a table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RowType {
    /// The `RowId::NAME`.
    pub(crate) id: Bytes,
    /// The encoded `TypeSchema` of the values.
    pub(crate) value: Bytes,
}

/// The fields of a [`RowType`] in redb.
pub(crate) type StoredType<'a> = (&'a [u8], &'a [u8]);

/// A row of any table, as a page carries it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct StoredRow {
    pub(crate) table: Bytes,
    pub(crate) key: Bytes,
    pub(crate) id: Bytes,
    pub(crate) value: Bytes,
}

impl StoredRow {
    pub(crate) fn path(&self) -> Path<'_> {
        (&self.table, &self.key, &self.id)
    }
}

/// Returns the size of a row in bytes.
pub(crate) const fn bytes_of((table, key, id): Path<'_>, value: &[u8]) -> u64 {
    (table.len() + key.len() + id.len() + value.len()) as u64
}

/// The byte strings from `start` (inclusive) to `end` (exclusive).
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Interval {
    pub(crate) start: Bytes,
    pub(crate) end: Option<Bytes>,
}

impl Interval {
    pub(crate) fn of(start: Bound<impl AsRef<[u8]>>, end: Bound<impl AsRef<[u8]>>) -> Self {
        Self {
            start: match start {
                Bound::Included(start) => Bytes::copy_from_slice(start.as_ref()),
                Bound::Excluded(start) => successor(start.as_ref()),
                Bound::Unbounded => Bytes::new(),
            },
            end: match end {
                Bound::Included(end) => Some(successor(end.as_ref())),
                Bound::Excluded(end) => Some(Bytes::copy_from_slice(end.as_ref())),
                Bound::Unbounded => None,
            },
        }
    }

    /// Calls `read` with the paths of the rows of `table` whose keys are in this interval.
    pub(crate) fn as_keys<T>(
        &self,
        table: &[u8],
        read: impl FnOnce(std::ops::Range<Path<'_>>) -> T,
    ) -> T {
        let start: Path<'_> = (table, &self.start, &[]);
        match &self.end {
            Some(end) => read(start..(table, end, &[])),
            None => read(start..(&successor(table), &[], &[])),
        }
    }

    /// Calls `read` with the paths of the rows of `table` and `key` whose IDs are in this interval.
    pub(crate) fn as_ids<T>(
        &self,
        table: &[u8],
        key: &[u8],
        read: impl FnOnce(std::ops::Range<Path<'_>>) -> T,
    ) -> T {
        let start: Path<'_> = (table, key, &self.start);
        match &self.end {
            Some(end) => read(start..(table, key, end)),
            None => read(start..(table, &successor(key), &[])),
        }
    }
}

/// Returns the lowest byte string above `bytes`.
pub(crate) fn successor(bytes: &[u8]) -> Bytes {
    [bytes, &[0]].concat().into()
}

/// Returns the names of all tables that have rows.
fn table_names(rows: &impl ReadableTable<Path<'static>, &'static [u8]>) -> Result<Vec<Bytes>> {
    let mut names = Vec::new();
    let mut from = Bytes::new();
    loop {
        let start: Path<'_> = (&from, &[], &[]);
        let Some((path, _)) = rows.range(start..)?.next().transpose()? else {
            return Ok(names);
        };
        names.push(Bytes::copy_from_slice(path.value().0));
        from = successor(path.value().0);
    }
}

/// The rows of all tables, in the order of their keys.
pub(crate) struct RowsByKey<'a> {
    /// For each table that has further rows: its next row, and the rows after that.
    tables: Vec<(StoredRow, Range<'a>)>,
}

impl<'a> RowsByKey<'a> {
    pub(crate) fn new(
        rows: &'a impl ReadableTable<Path<'static>, &'static [u8]>,
        keys: &Interval,
    ) -> Result<Self> {
        let mut tables = Vec::new();
        for name in table_names(rows)? {
            let mut rest = keys.as_keys(&name, |paths| rows.range(paths))?;
            if let Some(first) = read_row(&mut rest)? {
                tables.push((first, rest));
            }
        }
        Ok(Self { tables })
    }

    pub(crate) fn next_row(&mut self) -> Result<Option<StoredRow>> {
        let lowest = (0..self.tables.len()).min_by_key(|table| &self.tables[*table].0.key);
        let Some(lowest) = lowest else {
            return Ok(None);
        };
        let (row, rest) = &mut self.tables[lowest];
        Ok(Some(match read_row(rest)? {
            Some(next) => std::mem::replace(row, next),
            None => self.tables.remove(lowest).0,
        }))
    }
}

fn read_row(rows: &mut Range<'_>) -> Result<Option<StoredRow>> {
    Ok(rows.next().transpose()?.map(|(path, value)| {
        let (table, key, id) = path.value();
        let [table, key, id, value] = [table, key, id, value.value()].map(Bytes::copy_from_slice);
        StoredRow {
            table,
            key,
            id,
            value,
        }
    }))
}

/// Returns the entry of a row in [`INDEX`], if the row is a timer or an event.
fn index_entry<'a>((table, key, id): Path<'a>, value: &[u8]) -> Result<Option<IndexEntry<'a>>> {
    let number = match table {
        TIMERS => value,
        EVENTS => id,
        _ => return Ok(None),
    };
    let number = u64::from_be_bytes(number.try_into()?);
    Ok(Some((table, number, key, id)))
}

/// Returns the entries of [`INDEX`] for [`TIMERS`] or [`EVENTS`], from the lowest number on.
pub(crate) fn index_of<'a>(
    index: &'a impl ReadableTable<IndexEntry<'static>, ()>,
    table: &[u8],
) -> Result<redb::Range<'a, IndexEntry<'static>, ()>> {
    let next_table = successor(table);
    let start: IndexEntry<'_> = (table, 0, &[], &[]);
    let end: IndexEntry<'_> = (&next_table, 0, &[], &[]);
    Ok(index.range(start..end)?)
}

/// Changes rows in a transaction, together with the index and the counters.
pub(crate) struct Writer<'a> {
    transaction: &'a WriteTransaction,
    pub(crate) rows: Table<'a, Path<'static>, &'static [u8]>,
    pub(crate) index: Table<'a, IndexEntry<'static>, ()>,
    pub(crate) types: Table<'a, &'static [u8], StoredType<'static>>,
    pub(crate) counters: Counters,
    stored_counters: Counters,
}

impl<'a> Writer<'a> {
    pub(crate) fn open(transaction: &'a WriteTransaction) -> Result<Self> {
        let counters = Counters::load(&transaction.open_table(COUNTERS)?)?;
        Ok(Self {
            transaction,
            rows: transaction.open_table(ROWS)?,
            index: transaction.open_table(INDEX)?,
            types: transaction.open_table(TYPES)?,
            counters,
            stored_counters: counters,
        })
    }

    /// Inserts or replaces a row.
    pub(crate) fn insert(&mut self, path: Path<'_>, value: &[u8]) -> Result<()> {
        if let Some(old) = self.rows.insert(path, value)? {
            forget(&mut self.index, &mut self.counters, path, old.value())?;
        }
        self.counters.bytes += bytes_of(path, value);
        if let Some(entry @ (table, number, ..)) = index_entry(path, value)? {
            self.index.insert(entry, ())?;
            if table == EVENTS {
                self.counters.last_event = self.counters.last_event.max(number);
            }
        }
        Ok(())
    }

    /// Removes a row, and returns its value.
    pub(crate) fn remove(&mut self, path: Path<'_>) -> Result<Option<Bytes>> {
        let Some(old) = self.rows.remove(path)? else {
            return Ok(None);
        };
        forget(&mut self.index, &mut self.counters, path, old.value())?;
        Ok(Some(Bytes::copy_from_slice(old.value())))
    }

    /// Removes the rows of `keys` from all tables.
    pub(crate) fn remove_keys(&mut self, keys: &Interval) -> Result<()> {
        for name in table_names(&self.rows)? {
            keys.as_keys(&name, |paths| self.remove_paths(paths))?;
        }
        Ok(())
    }

    pub(crate) fn remove_paths(&mut self, paths: std::ops::Range<Path<'_>>) -> Result<()> {
        let mut removed = self.rows.extract_if(paths, |_, _| true)?;
        for row in &mut removed {
            let (path, value) = row?;
            forget(
                &mut self.index,
                &mut self.counters,
                path.value(),
                value.value(),
            )?;
        }
        Ok(removed.close()?)
    }

    /// Stores the counters. Call it before the commit.
    pub(crate) fn finish(&mut self) -> Result<()> {
        if self.counters != self.stored_counters {
            let mut table = self.transaction.open_table(COUNTERS)?;
            for (name, value) in self.counters.fields() {
                table.insert(name, value)?;
            }
        }
        Ok(())
    }
}

/// Removes a row that no longer exists from the index and from the size.
fn forget(
    index: &mut Table<'_, IndexEntry<'static>, ()>,
    counters: &mut Counters,
    path: Path<'_>,
    value: &[u8],
) -> Result<()> {
    counters.bytes = counters.bytes.saturating_sub(bytes_of(path, value));
    if let Some(entry) = index_entry(path, value)? {
        index.remove(entry)?;
    }
    Ok(())
}
