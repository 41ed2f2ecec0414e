//! [`Reminders`]: the state machine, whose state is in redb.

use std::path::Path;

use quorate::ApplyContext;
use quorate::disk::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, RowDigest,
};
use quorate::machine::LogTime;
use quorate::outbox::Outbox;
use redb::{
    Database, Durability, Key, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable,
    TableDefinition, TableHandle, Value, WriteTransaction,
};
use serde::{Deserialize, Serialize};

/// The text of each waiting reminder, by its due time and its ID.
const WAITING: TableDefinition<(u64, u64), &str> = TableDefinition::new("waiting");
/// The text of each reminder that is due, by its sequence number.
const OUTBOX: TableDefinition<u64, &str> = TableDefinition::new("outbox");
/// The last number of each sequence.
const SEQUENCES: TableDefinition<&str, u64> = TableDefinition::new("sequences");
/// The node's records, such as the applied index.
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("records");

/// Maximum number of reminders in the answer to a query.
const LISTED_MAX: usize = 1000;
/// The cache of a database. redb's default is 1 GiB, whatever the memory limit is, and an export
/// opens a second database.
const CACHE_BYTES: usize = 16 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Adds a reminder. The response is its ID.
    Add { after_ms: u64, text: String },
    /// Moves the earliest reminder to the outbox, if it is due.
    Release,
    /// Removes the reminders up to this sequence number from the outbox.
    Delivered(u64),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reminder {
    id: u64,
    due_ms: u64,
    text: String,
}

pub(crate) struct Reminders(Database);

impl Reminders {
    pub(crate) fn open(directory: &Path) -> Result<Self, DiskError> {
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(directory.join("reminders.redb"))?;
        let tables = database.begin_write()?;
        tables.open_table(WAITING)?;
        tables.open_table(OUTBOX)?;
        tables.open_table(SEQUENCES)?;
        tables.open_table(RECORDS)?;
        tables.commit()?;
        Ok(Self(database))
    }

    fn waiting(&self, count_max: usize) -> Result<Vec<Reminder>, DiskError> {
        let waiting = self.0.begin_read()?.open_table(WAITING)?;
        let rows = waiting.iter()?.take(count_max).map(|row| {
            let (key, text) = row?;
            let (due_ms, id) = key.value();
            let text = text.value().to_owned();
            Ok(Reminder { id, due_ms, text })
        });
        rows.collect()
    }
}

fn execute(
    tables: &WriteTransaction,
    at: ApplyContext,
    command: Command,
) -> Result<Option<u64>, DiskError> {
    let mut waiting = tables.open_table(WAITING)?;
    let mut outbox = tables.open_table(OUTBOX)?;
    match command {
        Command::Add { after_ms, text } => {
            let id = next_number(tables, "id")?;
            waiting.insert((at.time.0.saturating_add(after_ms), id), &*text)?;
            return Ok(Some(id));
        }
        Command::Release => {
            let is_due = waiting
                .first()?
                .is_some_and(|(key, _)| key.value().0 <= at.time.0);
            if is_due && let Some((_, text)) = waiting.pop_first()? {
                outbox.insert(next_number(tables, "event")?, text.value())?;
            }
        }
        Command::Delivered(last) => outbox.retain_in(..=last, |_, _| false)?,
    }
    Ok(None)
}

fn next_number(tables: &WriteTransaction, sequence: &str) -> Result<u64, DiskError> {
    let mut sequences = tables.open_table(SEQUENCES)?;
    let next = sequences.get(sequence)?.map_or(1, |last| last.value() + 1);
    sequences.insert(sequence, next)?;
    Ok(next)
}

fn copy<K: Key, V: Value>(
    from: &ReadOnlyTable<K, V>,
    tables: &WriteTransaction,
    table: TableDefinition<K, V>,
) -> Result<(), DiskError> {
    let mut to = tables.open_table(table)?;
    for row in from.iter()? {
        let (key, value) = row?;
        to.insert(key.value(), value.value())?;
    }
    Ok(())
}

impl DiskStateMachine for Reminders {
    type Command = Command;
    type Response = Option<u64>;

    quorate::outbox::declare_outbox!();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let mut tables = self.0.begin_write()?;
        tables.set_durability(Durability::None)?;
        for (key, value) in batch.apply(|at, command| execute(&tables, at, command))? {
            tables.open_table(RECORDS)?.insert(key, &*value)?;
        }
        Ok(tables.commit()?)
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        let records = self.0.begin_read()?.open_table(RECORDS)?;
        Ok(records.get(key)?.map(|value| value.value().to_vec()))
    }

    /// Commits an empty transaction with a sync, which makes all earlier commits durable. With
    /// quick repair, a start after a crash need not read the whole database.
    fn flush(&self) -> Result<(), DiskError> {
        let mut tables = self.0.begin_write()?;
        tables.set_quick_repair(true);
        Ok(tables.commit()?)
    }

    fn export(&self) -> Result<Export, DiskError> {
        let view = self.0.begin_read()?;
        Ok(Export::new(move |directory| {
            let database = Self::open(directory)?.0;
            let tables = database.begin_write()?;
            copy(&view.open_table(WAITING)?, &tables, WAITING)?;
            copy(&view.open_table(OUTBOX)?, &tables, OUTBOX)?;
            copy(&view.open_table(SEQUENCES)?, &tables, SEQUENCES)?;
            Ok(tables.commit()?)
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let view = self.0.begin_read()?;
        Ok(DigestView::new(move |digest| {
            add_rows(digest, &view, WAITING)?;
            add_rows(digest, &view, OUTBOX)?;
            add_rows(digest, &view, SEQUENCES)
        }))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        let earliest = self.waiting(1)?.pop();
        Ok(earliest.map(|reminder| (LogTime(reminder.due_ms), Command::Release)))
    }

    fn is_internal_command(command: &Command) -> bool {
        !matches!(command, Command::Add { .. })
    }
}

impl DiskQueryable for Reminders {
    type Query = ();
    /// The earliest waiting reminders, or the error of the database.
    type Answer = Result<Vec<Reminder>, String>;

    fn query(&self, (): ()) -> Self::Answer {
        self.waiting(LISTED_MAX).map_err(|error| error.to_string())
    }
}

impl Outbox<Command> for Reminders {
    type Event = String;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, String)>, DiskError> {
        let outbox = self.0.begin_read()?.open_table(OUTBOX)?;
        let rows = outbox.iter()?.take(count_max).map(|row| {
            let (sequence, text) = row?;
            Ok((sequence.value(), text.value().to_owned()))
        });
        rows.collect()
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

/// Adds the rows of a table to the digest by which replicas are compared.
fn add_rows<K: Key, V: Value>(
    digest: &mut RowDigest,
    view: &ReadTransaction,
    table: TableDefinition<K, V>,
) -> Result<(), DiskError> {
    for row in view.open_table(table)?.iter()? {
        let (key, value) = row?;
        digest.add([
            table.name().as_bytes(),
            K::as_bytes(&key.value()).as_ref(),
            V::as_bytes(&value.value()).as_ref(),
        ])?;
    }
    Ok(())
}
