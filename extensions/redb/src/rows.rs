//! [`Rows`]: the access of the user's code to the database, limited to the declared keys.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{LogTime, Payload};
use quorate_node::DiskError;
use redb::{ReadOnlyTable, ReadTransaction, ReadableTable, WriteTransaction};

use crate::Result;
use crate::format::{
    Counters, EVENTS, Interval, Path, ROWS, Range, RowType, StoredType, TIMERS, TYPES, Writer,
    shown_name,
};
use crate::state::State;
use crate::table::{Address, Row, RowId, Table};

/// The rows, the timers and the events of the state `S`, within one transaction. A command gets
/// `&mut Rows`, and reads its own writes. A query gets `&Rows`.
///
/// Each method fails for a key that the command or the query has not declared, also in a single
/// group. Return every error of these methods, because it may concern only this machine.
pub struct Rows<'a, S> {
    access: Access<'a>,
    scope: Scope,
    state: PhantomData<fn() -> S>,
}

#[expect(clippy::large_enum_variant, reason = "a transaction has one value")]
enum Access<'a> {
    Read {
        rows: ReadOnlyTable<Path<'static>, &'static [u8]>,
        types: ReadOnlyTable<&'static [u8], StoredType<'static>>,
        version: u32,
    },
    Write(Writer<'a>),
}

/// The keys that the user's code may use.
pub(crate) enum Scope {
    AllKeys,
    /// Some keys in ascending order, and the remedy for the use of another key.
    Keys(Vec<Vec<u8>>, &'static str),
}

impl Scope {
    pub(crate) fn of(
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
        remedy: &'static str,
    ) -> Self {
        let mut keys: Vec<_> = keys.into_iter().map(|key| key.as_ref().to_vec()).collect();
        keys.sort_unstable();
        Self::Keys(keys, remedy)
    }

    fn check(&self, key: &[u8]) -> Result<()> {
        match self {
            Self::Keys(keys, remedy) if keys.binary_search_by(|it| it[..].cmp(key)).is_err() => {
                Err(format!("the key {} is not declared; {remedy}", Quoted(key)).into())
            }
            _ => Ok(()),
        }
    }
}

impl<'a, S> Rows<'a, S> {
    pub(crate) fn reading(view: &ReadTransaction, scope: Scope) -> Result<Self> {
        let access = Access::Read {
            rows: view.open_table(ROWS)?,
            types: view.open_table(TYPES)?,
            version: Counters::of(view)?.version,
        };
        Ok(Self::new(access, scope))
    }

    /// Runs `write` on all keys in `transaction`, which the caller then commits.
    pub(crate) fn writing<T>(
        transaction: &'a WriteTransaction,
        write: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let mut rows = Self::new(Access::Write(Writer::open(transaction)?), Scope::AllKeys);
        let written = write(&mut rows)?;
        rows.writer()?.finish()?;
        Ok(written)
    }

    const fn new(access: Access<'a>, scope: Scope) -> Self {
        Self {
            access,
            scope,
            state: PhantomData,
        }
    }

    /// Returns these rows, limited to `scope` from now on.
    pub(crate) fn within(&mut self, scope: Scope) -> &mut Self {
        self.scope = scope;
        self
    }

    pub(crate) fn writer(&mut self) -> Result<&mut Writer<'a>> {
        match &mut self.access {
            Access::Write(writer) => Ok(writer),
            Access::Read { .. } => Err("a query cannot write".into()),
        }
    }

    fn writer_of(&mut self, key: &[u8]) -> Result<&mut Writer<'a>> {
        self.scope.check(key)?;
        self.writer()
    }

    /// Fails if `table` has rows of another type.
    pub(crate) fn check_type<V: Payload, I: RowId>(&self, table: &[u8]) -> Result<()> {
        let own = RowType::of::<V, I>();
        match &self.access {
            Access::Read { rows, types, .. } => own.check(table, types, rows),
            Access::Write(writer) => own.check(table, &writer.types, &writer.rows),
        }
        .map(drop)
    }

    /// Inserts a row whose value, or whose ID for a timer, has the type `V`.
    fn insert<V: Payload, I: RowId>(&mut self, path: Path<'_>, value: &[u8]) -> Result<()> {
        let writer = self.writer_of(path.1)?;
        writer.declare(path.0, &RowType::of::<V, I>())?;
        writer.insert(path, value)
    }

    pub(crate) fn stored(&self, path: Path<'_>) -> Result<Option<Bytes>> {
        self.scope.check(path.1)?;
        let value = match &self.access {
            Access::Read { rows, .. } => rows.get(path)?,
            Access::Write(writer) => writer.rows.get(path)?,
        };
        Ok(value.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn range(&self, paths: std::ops::Range<Path<'_>>) -> Result<Range<'_>> {
        Ok(match &self.access {
            Access::Read { rows, .. } => rows.range(paths)?,
            Access::Write(writer) => writer.rows.range(paths)?,
        })
    }
}

impl<S: State> Rows<'_, S> {
    /// Returns the version of the rows. It is below [`State::VERSION`] until all members have
    /// agreed on that version, and your code must use the old tables until then.
    pub const fn version(&self) -> u32 {
        match &self.access {
            Access::Read { version, .. } => *version,
            Access::Write(writer) => writer.counters.version,
        }
    }

    /// Returns the value of a row.
    pub fn get<V: Payload, I: RowId>(
        &self,
        table: Table<V, I>,
        at: impl Address<I>,
    ) -> Result<Option<V>> {
        let (key, id) = at.parts();
        self.check_type::<V, I>(table.name.as_bytes())?;
        let value = self.stored((table.name.as_bytes(), key, &id))?;
        value
            .map(|it| decode(table.name.as_bytes(), key, it))
            .transpose()
    }

    /// Inserts or replaces a row.
    pub fn put<V: Payload, I: RowId>(
        &mut self,
        table: Table<V, I>,
        at: impl Address<I>,
        value: &V,
    ) -> Result<()> {
        let (key, id) = at.parts();
        let value = encode(table.name.as_bytes(), key, value)?;
        self.insert::<V, I>((table.name.as_bytes(), key, &id), &value)
    }

    /// Removes a row, and returns its value.
    pub fn remove<V: Payload, I: RowId>(
        &mut self,
        table: Table<V, I>,
        at: impl Address<I>,
    ) -> Result<Option<V>> {
        let (key, id) = at.parts();
        self.check_type::<V, I>(table.name.as_bytes())?;
        let writer = self.writer_of(key)?;
        let value = writer.remove((table.name.as_bytes(), key, &id))?;
        value
            .map(|it| decode(table.name.as_bytes(), key, it))
            .transpose()
    }

    /// Returns the rows of `key` whose IDs are in `ids`, in the order of their IDs.
    pub fn list<V: Payload, I: RowId>(
        &self,
        table: Table<V, I>,
        key: impl AsRef<[u8]>,
        ids: impl RangeBounds<I>,
    ) -> Result<impl DoubleEndedIterator<Item = Result<Row<V, I>>>> {
        self.scope.check(key.as_ref())?;
        self.check_type::<V, I>(table.name.as_bytes())?;
        let ids = Interval::of(
            ids.start_bound().map(I::to_bytes),
            ids.end_bound().map(I::to_bytes),
        );
        let name = table.name.as_bytes();
        let rows = ids.as_ids(name, key.as_ref(), |paths| self.range(paths))?;
        Ok(decoded(table, rows))
    }

    /// Returns the rows whose keys are in `keys`, in the order of their keys and IDs. Only a query
    /// without keys may scan.
    pub fn scan<'k, V: Payload, I: RowId>(
        &self,
        table: Table<V, I>,
        keys: impl RangeBounds<&'k [u8]>,
    ) -> Result<impl DoubleEndedIterator<Item = Result<Row<V, I>>>> {
        if let Scope::Keys(..) = self.scope {
            return Err(format!(
                "only a query without keys may scan `{}`, because other partitions have the other \
                 keys; give the rows one key and several IDs, and call `Rows::list`",
                table.name
            )
            .into());
        }
        self.check_type::<V, I>(table.name.as_bytes())?;
        let keys = Interval::of(keys.start_bound(), keys.end_bound());
        let rows = keys.as_keys(table.name.as_bytes(), |paths| self.range(paths))?;
        Ok(decoded(table, rows))
    }

    /// Sets a timer of `key`, or moves it if it is set. The cluster calls [`State::on_timer`] once,
    /// and not before the log time `due`.
    pub fn set_timer(
        &mut self,
        key: impl AsRef<[u8]>,
        timer: &S::Timer,
        due: LogTime,
    ) -> Result<()> {
        let key = key.as_ref();
        let id = encode(TIMERS, key, timer)?;
        self.insert::<S::Timer, ()>((TIMERS, key, &id), &due.0.to_be_bytes())
    }

    /// Removes a timer of `key`. Returns `false` if it was not set.
    pub fn cancel_timer(&mut self, key: impl AsRef<[u8]>, timer: &S::Timer) -> Result<bool> {
        let key = key.as_ref();
        let id = encode(TIMERS, key, timer)?;
        self.check_type::<S::Timer, ()>(TIMERS)?;
        Ok(self.writer_of(key)?.remove((TIMERS, key, &id))?.is_some())
    }

    /// Adds an event of `key` to the outbox. The events of a key are delivered at least once, and
    /// in order.
    pub fn emit(&mut self, key: impl AsRef<[u8]>, event: &S::Event) -> Result<()> {
        let key = key.as_ref();
        let event = encode(EVENTS, key, event)?;
        let sequence = self.writer()?.counters.last_event.checked_add(1);
        let sequence = sequence.ok_or("the events have used all sequence numbers")?;
        self.insert::<S::Event, u64>((EVENTS, key, &sequence.to_be_bytes()), &event)
    }

    /// Removes the undelivered events of `key` up to and including the sequence number `last`. Use
    /// it for the acknowledgements in the log of an earlier program.
    pub fn remove_events(&mut self, key: impl AsRef<[u8]>, last: u64) -> Result<()> {
        let key = key.as_ref();
        let ids = Interval::of(
            Bound::<[u8; 0]>::Unbounded,
            Bound::Included(last.to_be_bytes()),
        );
        let writer = self.writer_of(key)?;
        ids.as_ids(EVENTS, key, |paths| writer.remove_paths(paths))
    }

    /// Makes `last + 1` the sequence number of the next event. The conversion or the import of a
    /// state with an outbox must call this before each event, and at the end with the last number
    /// that the outbox has used. A receiver would otherwise drop new events as duplicates.
    pub fn continue_events_after(&mut self, last: u64) -> Result<()> {
        if let Scope::Keys(..) = self.scope {
            return Err("only a conversion or an import may number the events".into());
        }
        let used = &mut self.writer()?.counters.last_event;
        if last < *used {
            return Err(format!(
                "the events cannot continue after {last}, because {used} is used; add them in order"
            )
            .into());
        }
        *used = last;
        Ok(())
    }

    /// Returns the number of undelivered events of `key`, but at most `count_max`. The outbox grows
    /// while its receiver is down, so reject commands above a limit.
    pub fn undelivered(&self, key: impl AsRef<[u8]>, count_max: usize) -> Result<usize> {
        self.scope.check(key.as_ref())?;
        let events = Interval::default().as_ids(EVENTS, key.as_ref(), |it| self.range(it))?;
        events
            .take(count_max)
            .try_fold(0, |count, event| Ok(event.map(|_| count + 1)?))
    }
}

impl<S> fmt::Debug for Rows<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").finish_non_exhaustive()
    }
}

fn decoded<V: Payload, I: RowId>(
    table: Table<V, I>,
    rows: Range<'_>,
) -> impl DoubleEndedIterator<Item = Result<Row<V, I>>> {
    rows.map(move |row| {
        let (path, value) = row?;
        let (_, key, id) = path.value();
        Ok(Row {
            key: key.to_vec(),
            id: I::from_bytes(id)
                .map_err(|error| undecodable::<I>(table.name.as_bytes(), key, &error))?,
            value: decode(
                table.name.as_bytes(),
                key,
                Bytes::copy_from_slice(value.value()),
            )?,
        })
    })
}

fn encode(table: &[u8], key: &[u8], value: &impl Payload) -> Result<BytesMut> {
    let mut bytes = BytesMut::new();
    value.encode(&mut bytes).map_err(|error| {
        let key = Quoted(key);
        let table = shown_name(table);
        format!("a value of the key {key} cannot be stored in {table}: {error}")
    })?;
    Ok(bytes)
}

pub(crate) fn decode<V: Payload>(table: &[u8], key: &[u8], bytes: Bytes) -> Result<V> {
    V::decode(bytes).map_err(|error| undecodable::<V>(table, key, &error))
}

fn undecodable<T>(table: &[u8], key: &[u8], error: &dyn fmt::Display) -> DiskError {
    format!(
        "a row of the key {} in {} is no `{}` ({error}); use the program that has written it",
        Quoted(key),
        shown_name(table),
        type_name::<T>()
    )
    .into()
}

/// A key in a message.
struct Quoted<'a>(&'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_BYTES_MAX: usize = 200;
        let shown = &self.0[..self.0.len().min(SHOWN_BYTES_MAX)];
        write!(f, "\"{}\"", shown.escape_ascii())
    }
}
