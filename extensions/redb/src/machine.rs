//! [`Redb`] as a state machine on disk: its transactions, migrations, copies, digests and queries.

use std::io::Read;

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, LogTime, declare_outbox};
use quorate_node::{ApplyBatch, Cancellation, DigestView, DiskQueryable, DiskStateMachine, Export};
use redb::{Key, ReadTransaction, ReadableTable, TableDefinition, Value, WriteTransaction};

use crate::command::{Command, Internal, Kind, PageRows};
use crate::database::Redb;
use crate::format::{
    COUNTERS, Counters, INDEX, Interval, RECORDS, ROWS, RowsByKey, TYPES, Writer, successor,
};
use crate::rows::{Rows, Scope};
use crate::state::{Migration, State};
use crate::{Result, outbox, timers};

/// Maximum number of keys that a migration holds in memory.
const MIGRATED_KEYS_MAX: usize = 256;

impl<S: State> DiskStateMachine for Redb<S> {
    type Command = Command<S::Command>;
    type Response = S::Response;

    declare_outbox!();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<()> {
        self.commit(batch.version(), |rows| {
            batch.apply(|at, command| execute(rows, at, command))
        })
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>> {
        let records = self.view()?.open_table(RECORDS)?;
        Ok(records.get(key)?.map(|value| value.value().to_vec()))
    }

    fn flush(&self) -> Result<()> {
        Ok(self.begin_durable()?.commit()?)
    }

    fn export(&self) -> Result<Export> {
        let view = self.view()?;
        Ok(Export::cancellable(move |directory, cancellation| {
            let database = Self::open(directory)?;
            let transaction = database.begin_durable()?;
            copy(ROWS, &view, &transaction, cancellation)?;
            copy(INDEX, &view, &transaction, cancellation)?;
            copy(TYPES, &view, &transaction, cancellation)?;
            copy(COUNTERS, &view, &transaction, cancellation)?;
            Ok(transaction.commit()?)
        }))
    }

    fn digest_view(&self) -> Result<DigestView> {
        let view = self.view()?;
        Ok(DigestView::new(move |digest| {
            for row in view.open_table(ROWS)?.iter()? {
                let (path, value) = row?;
                let (table, key, id) = path.value();
                digest.add([table, key, id, value.value()])?;
            }
            Ok(())
        }))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Self::Command)>> {
        let earliest = timers::earliest(&self.view()?)?;
        Ok(earliest.map(|(due, timers)| (due, Command::internal(Internal::FireTimers(timers)))))
    }

    fn is_internal_command(command: &Self::Command) -> bool {
        match command.kind() {
            Kind::User(command) => S::is_internal_command(command),
            Kind::Internal(_) => true,
        }
    }

    fn machine_version(&self) -> u32 {
        const {
            assert!(
                are_ordered(S::MIGRATIONS, S::VERSION),
                "the versions of `State::MIGRATIONS` must rise, from 1 to at most `State::VERSION`"
            );
        }
        S::VERSION
    }

    fn version_needed(command: &Self::Command) -> u32 {
        match command.kind() {
            Kind::User(command) => S::version_needed(command),
            Kind::Internal(Internal::InsertPage(page)) => page.version,
            Kind::Internal(_) => 0,
        }
    }

    fn import(&self, version: u32, snapshot: &mut dyn Read) -> Result<()> {
        self.commit(version, |rows| {
            S::import(rows.within(Scope::AllKeys), snapshot)?;
            Ok(Vec::new())
        })
    }
}

impl<S: State> DiskQueryable for Redb<S> {
    type Query = S::Query;
    /// The answer, or the text of the query's error.
    type Answer = std::result::Result<S::Answer, String>;

    fn query(&self, query: S::Query) -> Self::Answer {
        let scope = match Scope::of(S::query_keys(&query), "return it from `State::query_keys`") {
            Scope::Keys(keys, _) if keys.is_empty() => Scope::AllKeys,
            scope => scope,
        };
        let answer = || S::query(&Rows::reading(&self.view()?, scope)?, query);
        answer().map_err(|error| error.to_string())
    }
}

impl<S: State> Redb<S> {
    /// Migrates the rows to `version`, runs `write`, and stores the records that it returns, in one
    /// transaction without a sync.
    pub(crate) fn commit(
        &self,
        version: u32,
        write: impl FnOnce(&mut Rows<'_, S>) -> Result<Vec<(u32, Vec<u8>)>>,
    ) -> Result<()> {
        let transaction = self.begin_without_sync()?;
        let records = Rows::writing(&transaction, |rows| {
            migrate(rows, version)?;
            write(rows)
        })?;
        let mut table = transaction.open_table(RECORDS)?;
        for (key, value) in records {
            table.insert(key, &*value)?;
        }
        drop(table);
        Ok(transaction.commit()?)
    }
}

pub(crate) fn execute<S: State>(
    rows: &mut Rows<'_, S>,
    at: ApplyContext,
    command: Command<S::Command>,
) -> Result<S::Response> {
    match command.into_kind() {
        Kind::User(command) => {
            let scope = Scope::of(S::keys(&command), "return it from `State::keys`");
            return S::apply(rows.within(scope), at, command);
        }
        Kind::Internal(Internal::FireTimers(timers)) => timers::fire(rows, at, timers)?,
        Kind::Internal(Internal::Acknowledge(last)) => outbox::remove_upto(rows.writer()?, last)?,
        Kind::Internal(Internal::InsertPage(page)) => insert_page(rows.writer()?, &page)?,
        Kind::Internal(Internal::DeleteRange(keys)) => rows.writer()?.remove_keys(&keys)?,
    }
    Ok(S::INTERNAL_RESPONSE)
}

fn insert_page(writer: &mut Writer<'_>, page: &PageRows) -> Result<()> {
    for (table, of) in &page.types {
        writer.declare(table, of)?;
    }
    page.rows
        .iter()
        .try_for_each(|row| writer.insert(row.path(), &row.value))
}

/// Raises the version of the rows to `version`, through each migration in between.
fn migrate<S: State>(rows: &mut Rows<'_, S>, version: u32) -> Result<()> {
    const REMEDY: &str = "a migration converts each key by itself";
    let Counters {
        version: old,
        last_event,
        ..
    } = rows.writer()?.counters;
    let is_due = |it: &&Migration<S>| old < it.version && it.version <= version;
    for migration in S::MIGRATIONS.iter().filter(is_due) {
        // The result must not depend on whether the members have skipped a version.
        rows.writer()?.counters.version = migration.version;
        let mut rest = Interval::default();
        loop {
            let keys = first_keys(rows.writer()?, &rest)?;
            let Some(last) = keys.last() else { break };
            rest.start = successor(last);
            for key in &keys {
                (migration.convert)(rows.within(Scope::of([key], REMEDY)), key)?;
            }
        }
    }
    let counters = &mut rows.writer()?.counters;
    // Pages migrate in separate databases, which would give their events the same numbers.
    if counters.last_event != last_event {
        return Err("a migration cannot add events; set a timer that adds them".into());
    }
    counters.version = old.max(version);
    Ok(())
}

fn first_keys(writer: &Writer<'_>, within: &Interval) -> Result<Vec<Bytes>> {
    let mut rows = RowsByKey::new(&writer.rows, within)?;
    let mut keys = Vec::new();
    while keys.len() < MIGRATED_KEYS_MAX
        && let Some(row) = rows.next_row()?
    {
        if keys.last() != Some(&row.key) {
            keys.push(row.key);
        }
    }
    Ok(keys)
}

/// Returns whether the versions of `migrations` rise, from 1 to at most `version_max`.
const fn are_ordered<S: State>(mut migrations: &[Migration<S>], mut version_max: u32) -> bool {
    while let [earlier @ .., last] = migrations {
        if last.version == 0 || last.version > version_max {
            return false;
        }
        version_max = last.version - 1;
        migrations = earlier;
    }
    true
}

fn copy<K: Key + 'static, V: Value + 'static>(
    table: TableDefinition<'_, K, V>,
    from: &ReadTransaction,
    to: &WriteTransaction,
    cancellation: &Cancellation,
) -> Result<()> {
    let mut copy = to.open_table(table)?;
    for row in from.open_table(table)?.iter()? {
        cancellation.check()?;
        let (key, value) = row?;
        copy.insert(key.value(), value.value())?;
    }
    Ok(())
}
