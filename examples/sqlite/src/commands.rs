//! [`Command`], and the tables for timers, events, members and the change feed. The change feed
//! lists the committed transactions.

use quorate::ApplyContext;
use quorate::changes::ChangePosition;
use quorate::disk::DiskError;
use quorate::machine::{LogTime, Member};
use rusqlite::{OptionalExtension, Row};
use serde::{Deserialize, Serialize};

use crate::batch::Batch;
use crate::{Outcome, SqlError, Sqlite, Statement, Value};

/// The tables of the service. The authorizer restricts what clients do with them.
pub(crate) const TABLES: &str = "
    BEGIN;
    CREATE TABLE IF NOT EXISTS quorate_records (key INTEGER PRIMARY KEY, value);
    CREATE TABLE IF NOT EXISTS quorate_members (id INTEGER PRIMARY KEY, is_voter INTEGER, client_address TEXT);
    CREATE TABLE IF NOT EXISTS quorate_feed (id INTEGER PRIMARY KEY, next TEXT);
    CREATE TABLE IF NOT EXISTS quorate_rejected (
        number INTEGER PRIMARY KEY, log_index INTEGER, log_offset INTEGER, UNIQUE (log_index, log_offset));
    CREATE TABLE IF NOT EXISTS quorate_timers (
        id INTEGER PRIMARY KEY, due_ms INTEGER NOT NULL, sql TEXT NOT NULL CHECK (octet_length(sql) <= 65536)) STRICT;
    CREATE INDEX IF NOT EXISTS quorate_timers_by_time ON quorate_timers (due_ms);
    CREATE TABLE IF NOT EXISTS quorate_outbox (
        sequence INTEGER PRIMARY KEY AUTOINCREMENT, body TEXT NOT NULL CHECK (octet_length(body) <= 65536)) STRICT;
    CREATE TRIGGER IF NOT EXISTS quorate_outbox_limits AFTER INSERT ON quorate_outbox BEGIN
        SELECT RAISE(ABORT, 'an event cannot reuse a sequence number; insert only the body')
        WHERE NEW.sequence <= coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'quorate_outbox'), 0);
        SELECT RAISE(ABORT, 'the outbox is full; check the receiver of the webhook')
        WHERE NEW.sequence - (SELECT min(sequence) FROM quorate_outbox) >= 100000;
    END;
    COMMIT;";

/// A change of the database. Clients send transactions, and the members propose the other commands.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Runs all statements, or none of them.
    Transaction(Vec<Statement>),
    /// Deletes the row of `quorate_timers` with this ID and this SQL if it is due, and then runs
    /// the SQL.
    Timer(i64, String),
    /// Deletes the events in `quorate_outbox` up to this sequence number.
    Delivered(u64),
    /// Replaces the rows of `quorate_members`.
    Members(Vec<MemberRow>),
}

/// A row of `quorate_members`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberRow {
    id: u64,
    is_voter: bool,
    client_address: Option<String>,
}

impl From<&Member> for MemberRow {
    fn from(member: &Member) -> Self {
        let client_address = member.labels.get(Sqlite::CLIENT_ADDRESS_LABEL).cloned();
        Self {
            id: member.id.0,
            is_voter: member.is_voter,
            client_address,
        }
    }
}

impl Command {
    /// Runs the command. The outer error is local to this member, and stops it.
    pub(crate) fn apply(
        self,
        batch: &mut Batch<'_>,
        at: ApplyContext,
    ) -> Result<Outcome, DiskError> {
        let outcome = match self {
            Self::Transaction(statements) => batch.transact(at.time, statements)?,
            Self::Timer(id, sql) => fire_timer(batch, at.time, id, sql)?,
            Self::Delivered(sequence) => {
                let sequence = i64::try_from(sequence).unwrap_or(i64::MAX);
                batch.execute(
                    "DELETE FROM quorate_outbox WHERE sequence <= ?",
                    [sequence.into()],
                )?;
                Ok(Vec::new())
            }
            Self::Members(members) => {
                batch.execute("DELETE FROM quorate_members", [])?;
                for MemberRow {
                    id,
                    is_voter,
                    client_address,
                } in members
                {
                    let address = client_address.map_or(Value::Null, Value::Text);
                    let row = [id.cast_signed().into(), i64::from(is_voter).into(), address];
                    batch.execute("REPLACE INTO quorate_members VALUES (?, ?, ?)", row)?;
                }
                Ok(Vec::new())
            }
        };
        if outcome.is_err() {
            batch.reject(at.into());
        }
        batch.last_position = Some(at.into());
        Ok(outcome)
    }
}

/// Runs a timer. A timer whose SQL is rejected is deleted too, and its error becomes an event.
fn fire_timer(
    batch: &mut Batch<'_>,
    now: LogTime,
    id: i64,
    sql: String,
) -> Result<Outcome, DiskError> {
    let select = "SELECT sql FROM quorate_timers WHERE id = ? AND due_ms <= ?";
    let due = batch
        .prepare_cached(select)?
        .query_row([id, now.0.cast_signed()], |row| text(row, 0))
        .optional()?;
    if due.as_ref() != Some(&sql) {
        return Ok(Err(SqlError::new("the timer was changed or deleted")));
    }
    batch.execute("DELETE FROM quorate_timers WHERE id = ?", [id.into()])?;
    let outcome = batch.transact(now, vec![Statement::new(sql)])?;
    if let Err(error) = &outcome {
        let report =
            "INSERT INTO quorate_outbox (body) VALUES (json_object('timer', ?, 'error', ?))";
        // A full outbox rejects the report.
        let _ = batch.transact(
            now,
            vec![Statement::new(report).bind(id).bind(&*error.message)],
        )?;
    }
    Ok(outcome)
}

/// Reads a column that clients have written. SQLite accepts text that is not valid UTF-8, and such
/// text must not stop the member.
fn text(row: &Row<'_>, column: usize) -> rusqlite::Result<String> {
    Ok(String::from_utf8_lossy(row.get_ref(column)?.as_bytes().unwrap_or_default()).into_owned())
}

impl Sqlite {
    /// The key of the label that appears as `client_address` in `quorate_members`.
    pub const CLIENT_ADDRESS_LABEL: &str = "client-address";

    /// Returns whether the applied command at `position` was rejected. Returns `None` if the
    /// position is too old to tell.
    pub fn was_rejected(&self, position: ChangePosition) -> Result<Option<bool>, DiskError> {
        let sql = "SELECT CASE
            WHEN EXISTS (SELECT 1 FROM quorate_rejected WHERE (log_index, log_offset) = (?1, ?2)) THEN TRUE
            WHEN (SELECT number > 1 AND (log_index, log_offset) > (?1, ?2) FROM quorate_rejected ORDER BY number LIMIT 1) THEN NULL
            ELSE FALSE END";
        let position = (position.index.0.cast_signed(), position.offset);
        self.read(|reader| {
            reader
                .prepare_cached(sql)?
                .query_row(position, |row| row.get(0))
        })
    }

    pub(crate) fn earliest_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        let sql = "SELECT max(due_ms, 0), id, sql FROM quorate_timers ORDER BY due_ms, id LIMIT 1";
        let timer = |row: &Row<'_>| {
            Ok((
                LogTime(row.get::<_, i64>(0)?.cast_unsigned()),
                Command::Timer(row.get(1)?, text(row, 2)?),
            ))
        };
        Ok(self
            .writer()?
            .prepare_cached(sql)?
            .query_row([], timer)
            .optional()?)
    }

    pub(crate) fn oldest_events(&self, count_max: usize) -> Result<Vec<(u64, String)>, DiskError> {
        let sql = "SELECT sequence, body FROM quorate_outbox ORDER BY sequence LIMIT ?";
        let limit = i64::try_from(count_max)?;
        let event = |row: &Row<'_>| Ok((row.get::<_, i64>(0)?.cast_unsigned(), text(row, 1)?));
        self.read(|reader| {
            reader
                .prepare_cached(sql)?
                .query_map([limit], event)?
                .collect()
        })
    }
}
