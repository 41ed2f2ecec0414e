//! [`Batch`]: many clients' transactions in one transaction of SQLite, each of them in a savepoint.
//!
//! Some errors make SQLite roll back the outer transaction: `ON CONFLICT ROLLBACK`,
//! `RAISE(ROLLBACK)`, and a write that exceeds its steps. The batch then runs its earlier changes
//! again. They are deterministic, so the responses that were computed for them stay right.
//!
//! Rejections are written as late as possible, so that no such error repeats the earlier ones.

use std::mem;
use std::sync::MutexGuard;

use quorate::changes::ChangePosition;
use quorate::disk::DiskError;
use quorate::machine::LogTime;
use rusqlite::{CachedStatement, ErrorCode, params_from_iter};

use crate::guard::{Guarded, StatementError};
use crate::{Outcome, Rows, Statement, Value};

/// Maximum number of rejected commands whose positions are kept for the change feed.
const REJECTED_MAX: i64 = 100_000;

/// An open write transaction. Dropping it rolls it back.
pub(crate) struct Batch<'a> {
    writer: MutexGuard<'a, Guarded>,
    /// The changes so far.
    redo: Vec<Change>,
    /// The rejected commands that are not in `quorate_rejected` yet.
    rejected: Vec<ChangePosition>,
    /// Whether SQLite may write changed pages to disk before the commit.
    may_spill: bool,
    /// The position of the last command.
    pub(crate) last_position: Option<ChangePosition>,
}

/// A change in the batch, kept so that it can be repeated after a rollback.
enum Change {
    Client(LogTime, Vec<Statement>),
    Service(&'static str, Vec<Value>),
}

impl<'a> Batch<'a> {
    pub(crate) fn begin(writer: MutexGuard<'a, Guarded>) -> Result<Self, DiskError> {
        let batch = Self {
            writer,
            redo: Vec::new(),
            rejected: Vec::new(),
            may_spill: true,
            last_position: None,
        };
        batch.run("BEGIN IMMEDIATE", &[])?;
        Ok(batch)
    }

    /// Selects the rules of the version that all members have agreed on.
    pub(crate) fn set_version(&self, version: u32) -> rusqlite::Result<()> {
        self.writer.set_version(version)
    }

    /// Prepares SQL of the service. A later command can undo its changes, so write with it only
    /// after the last command.
    pub(crate) fn prepare_cached(&self, sql: &str) -> rusqlite::Result<CachedStatement<'_>> {
        self.writer.prepare_cached(sql)
    }

    /// Makes a change with SQL of the service.
    pub(crate) fn execute(
        &mut self,
        sql: &'static str,
        parameters: impl Into<Vec<Value>>,
    ) -> rusqlite::Result<()> {
        let parameters = parameters.into();
        self.run(sql, &parameters)?;
        self.redo.push(Change::Service(sql, parameters));
        Ok(())
    }

    /// Records that the command at `position` was rejected.
    pub(crate) fn reject(&mut self, position: ChangePosition) {
        self.rejected.push(position);
    }

    fn write_rejected(&mut self) -> rusqlite::Result<()> {
        if self.rejected.is_empty() {
            return Ok(());
        }
        for at in mem::take(&mut self.rejected) {
            self.execute(
                "REPLACE INTO quorate_rejected (log_index, log_offset) VALUES (?, ?)",
                [at.index.0.cast_signed().into(), i64::from(at.offset).into()],
            )?;
        }
        let trim = "DELETE FROM quorate_rejected WHERE number <= (SELECT max(number) FROM quorate_rejected) - ?";
        self.execute(trim, [REJECTED_MAX.into()])
    }

    /// Runs a client's transaction. The outer error is local to this member.
    pub(crate) fn transact(
        &mut self,
        now: LogTime,
        statements: Vec<Statement>,
    ) -> Result<Outcome, DiskError> {
        if !self.rejected.is_empty() && self.writer.may_read_rejected(&statements) {
            self.write_rejected()?;
        }
        match self.in_savepoint(now, &statements) {
            Ok(rows) => {
                self.redo.push(Change::Client(now, statements));
                Ok(Ok(rows))
            }
            // `SQLITE_FULL` means a full disk, or an exhausted `AUTOINCREMENT`. A statement that
            // cannot spill does not write to disk.
            Err(StatementError::Rejected(error)) if self.may_spill && is_full(error.code) => {
                self.may_spill = false;
                self.restart()?;
                self.transact(now, statements)
            }
            Err(StatementError::Rejected(error)) => {
                if self.writer.is_autocommit() {
                    self.restart()?;
                }
                Ok(Err(error))
            }
            Err(StatementError::Local(error)) => Err(error.into()),
        }
    }

    pub(crate) fn commit(mut self) -> Result<(), DiskError> {
        self.write_rejected()?;
        if let Some(position) = self.last_position {
            self.run(
                "REPLACE INTO quorate_feed VALUES (0, ?)",
                &[Value::Text(position.next().to_string())],
            )?;
        }
        self.run("COMMIT", &[])?;
        if !self.may_spill {
            self.writer.pragma_update(None, "cache_spill", true)?;
        }
        Ok(())
    }

    fn run(&self, sql: &str, parameters: &[Value]) -> rusqlite::Result<()> {
        self.prepare_cached(sql)?
            .execute(params_from_iter(parameters))
            .map(drop)
    }

    fn in_savepoint(
        &self,
        now: LogTime,
        statements: &[Statement],
    ) -> Result<Vec<Rows>, StatementError> {
        let run = |sql| self.run(sql, &[]).map_err(StatementError::Local);
        run("SAVEPOINT client")?;
        self.writer.set_time(now);
        let result = self.writer.run(statements);
        match &result {
            Ok(_) => run("RELEASE client")?,
            Err(StatementError::Rejected(_)) if !self.writer.is_autocommit() => {
                run("ROLLBACK TO client")?;
                run("RELEASE client")?;
                self.writer
                    .reload_schema_if_changed()
                    .map_err(StatementError::Local)?;
            }
            Err(_) => {}
        }
        result
    }

    /// Begins the transaction again, and repeats the changes so far.
    fn restart(&self) -> Result<(), DiskError> {
        self.writer.rollback_if_open()?;
        self.writer.reload_schema()?;
        self.writer
            .pragma_update(None, "cache_spill", self.may_spill)?;
        self.run("BEGIN IMMEDIATE", &[])?;
        for change in &self.redo {
            match change {
                Change::Client(now, statements) => drop(self.in_savepoint(*now, statements)?),
                Change::Service(sql, parameters) => self.run(sql, parameters)?,
            }
        }
        Ok(())
    }
}

fn is_full(code: i32) -> bool {
    rusqlite::ffi::Error::new(code).code == ErrorCode::DiskFull
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        // A batch ends without a commit only after an error, which stops the member.
        drop(self.writer.rollback_if_open());
    }
}

#[cfg(test)]
mod tests {
    use quorate::ApplyContext;
    use quorate::machine::Index;

    use super::*;
    use crate::{Command, Sqlite};

    /// Applies each of `sql` as a transaction of one batch. Returns the outcomes, and the number of
    /// rows that SQLite has written, including those that were rolled back.
    fn apply(sql: impl IntoIterator<Item = &'static str>) -> (Vec<Outcome>, u64) {
        let directory = tempfile::tempdir().unwrap();
        let sqlite = Sqlite::open(directory.path()).unwrap();
        let mut batch = sqlite.begin().unwrap();
        let mut outcomes = Vec::new();
        for (offset, sql) in (0..).zip(sql) {
            let at = ApplyContext {
                index: Index(1),
                offset,
                time: LogTime::ZERO,
            };
            let command = Command::Transaction(vec![Statement::new(sql)]);
            outcomes.push(command.apply(&mut batch, at).unwrap());
        }
        batch.commit().unwrap();
        let written = sqlite.writer().unwrap().total_changes();
        (outcomes, written)
    }

    #[test]
    fn rollbacks_give_outcomes_and_writes_of_aborts() {
        let failures = |table| {
            apply(
                [table]
                    .into_iter()
                    .chain(["INSERT INTO t VALUES (NULL)"; 100]),
            )
        };
        assert_eq!(
            failures("CREATE TABLE t (a NOT NULL ON CONFLICT ROLLBACK)"),
            failures("CREATE TABLE t (a NOT NULL ON CONFLICT ABORT)")
        );
        let mixed = |failure| {
            let pairs = [["INSERT INTO t VALUES (1)", failure]; 100];
            let table = ["CREATE TABLE t (a NOT NULL)"];
            apply(table.into_iter().chain(pairs.into_iter().flatten()))
        };
        let aborts = mixed("INSERT OR ABORT INTO t VALUES (NULL)");
        assert_eq!(mixed("INSERT OR ROLLBACK INTO t VALUES (NULL)"), aborts);
        assert_eq!(mixed(" update\nor  rollback t SET a = NULL"), aborts);
    }

    #[test]
    fn transaction_sees_earlier_rejections_of_its_batch() {
        let (outcomes, _) = apply([
            "invalid",
            "SELECT count(*) FROM Quorate_Rejected",
            "CREATE VIEW v AS SELECT * FROM QUORATE_REJECTED",
            "invalid",
            "SELECT count(*) FROM v",
        ]);
        let count = |at: usize| outcomes[at].as_ref().unwrap()[0].rows[0][0].clone();
        assert_eq!([count(1), count(4)], [1.into(), 2.into()]);
    }
}
