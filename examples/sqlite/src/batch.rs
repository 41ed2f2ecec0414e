//! [`Batch`]: many clients' transactions in one transaction of SQLite, each of them in a savepoint.
//!
//! Some errors make SQLite roll back the outer transaction: `ON CONFLICT ROLLBACK`,
//! `RAISE(ROLLBACK)`, and a write that exceeds its steps. The batch then runs its earlier changes
//! again. They are deterministic, so the responses that were computed for them stay right.

use std::sync::MutexGuard;

use quorate::changes::ChangePosition;
use quorate::disk::DiskError;
use quorate::machine::LogTime;
use rusqlite::{CachedStatement, ErrorCode, params_from_iter};

use crate::guard::{Guarded, StatementError};
use crate::{Outcome, Rows, Statement, Value};

/// An open write transaction. Dropping it rolls it back.
pub(crate) struct Batch<'a> {
    writer: MutexGuard<'a, Guarded>,
    /// The changes so far.
    redo: Vec<Change>,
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

    /// Runs a client's transaction. The outer error is local to this member.
    pub(crate) fn transact(
        &mut self,
        now: LogTime,
        statements: Vec<Statement>,
    ) -> Result<Outcome, DiskError> {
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

    pub(crate) fn commit(self) -> Result<(), DiskError> {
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
