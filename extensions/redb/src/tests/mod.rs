//! Tests of the crate, on a state with two tables, timers and events.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod changed_types;
mod clusters;
mod commands;
mod files;
mod pages;
mod rows;

use std::ops::Deref;

use quorate_consensus_api::{ApplyContext, Index, LogTime};
use quorate_node::DiskStateMachine;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::machine::execute;
use crate::{Command, Migration, Redb, Result, Rows, State, Table};

/// The sum of each account, in euros at version 0 and in cents from version 2 on.
const SUMS: Table<u64> = Table::new("s");
/// The notes of each account. The name of the other table is a prefix of this name.
const NOTES: Table<String, u64> = Table::new("s\0");

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Change {
    /// Adds euros. The response is the new sum.
    Add(u64),
    Note(u64, Option<String>),
    /// Sets a timer to a log time, or cancels it. The timer emits its number.
    Timer(u8, Option<u64>),
    Emit(u8),
    /// Writes to a key that the command does not declare.
    Steal(String),
    Scan,
}

#[derive(Serialize, Deserialize)]
enum Query {
    Sum(String),
    /// Declares the first key, and reads the second key.
    Undeclared(String, String),
    Total,
    Undelivered(String),
}

/// Accounts, in a program of version `VERSION`.
struct Accounts<const VERSION: u32 = 0>;

impl<const VERSION: u32> State for Accounts<VERSION> {
    type Command = (String, Change);
    type Response = u64;
    type Query = Query;
    type Answer = u64;
    type Timer = u8;
    type Event = u8;

    const INTERNAL_RESPONSE: u64 = 0;
    const VERSION: u32 = VERSION;
    const MIGRATIONS: &'static [Migration<Self>] = if VERSION >= 2 {
        &[Migration {
            version: 2,
            convert: |rows, key| match rows.get(SUMS, key)? {
                Some(euros) => rows.put(SUMS, key, &(euros * 100)),
                None => Ok(()),
            },
        }]
    } else {
        &[]
    };

    fn keys((key, _): &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn query_keys(query: &Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        match query {
            Query::Sum(key) | Query::Undeclared(key, _) | Query::Undelivered(key) => Some(key),
            Query::Total => None,
        }
    }

    fn apply(rows: &mut Rows<'_, Self>, _: ApplyContext, command: Self::Command) -> Result<u64> {
        let (key, change) = command;
        match change {
            Change::Add(euros) => {
                let unit = if rows.version() >= 2 { 100 } else { 1 };
                let sum = rows.get(SUMS, &key)?.unwrap_or(0) + euros * unit;
                rows.put(SUMS, &key, &sum)?;
                return Ok(sum);
            }
            Change::Note(id, Some(text)) => rows.put(NOTES, (key, id), &text)?,
            Change::Note(id, None) => drop(rows.remove(NOTES, (key, id))?),
            Change::Timer(timer, Some(due)) => rows.set_timer(key, &timer, LogTime(due))?,
            Change::Timer(timer, None) => return Ok(rows.cancel_timer(key, &timer)?.into()),
            Change::Emit(event) => {
                rows.emit(&key, &event)?;
                return Ok(rows.undelivered(key, 3)? as u64);
            }
            Change::Steal(other) => rows.put(SUMS, other, &0)?,
            Change::Scan => drop(rows.scan(SUMS, ..)?),
        }
        Ok(0)
    }

    fn on_timer(rows: &mut Rows<'_, Self>, _: ApplyContext, key: &[u8], timer: u8) -> Result<()> {
        rows.emit(key, &timer)
    }

    fn query(rows: &Rows<'_, Self>, query: Query) -> Result<u64> {
        match query {
            Query::Sum(key) | Query::Undeclared(_, key) => Ok(rows.get(SUMS, key)?.unwrap_or(0)),
            Query::Undelivered(key) => Ok(rows.undelivered(key, 99)? as u64),
            Query::Total => rows.scan(SUMS, ..)?.map(|row| Ok(row?.value)).sum(),
        }
    }
}

fn command(key: &str, change: Change) -> Command<(String, Change)> {
    (key.to_owned(), change).into()
}

/// A database in a temporary directory.
struct Temporary<S = Accounts> {
    database: Redb<S>,
    _directory: TempDir,
}

impl<S: State> Temporary<S> {
    fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap())
    }

    fn open(directory: TempDir) -> Self {
        Self {
            database: Redb::open(directory.path()).unwrap(),
            _directory: directory,
        }
    }

    /// Applies a command at the log time `now_ms`.
    fn apply_at(&self, now_ms: u64, command: Command<S::Command>) -> Result<S::Response> {
        let at = ApplyContext {
            index: Index::ZERO,
            offset: 0,
            time: LogTime(now_ms),
        };
        let mut response = S::INTERNAL_RESPONSE;
        self.commit(0, |rows| {
            response = execute(rows, at, command)?;
            Ok(Vec::new())
        })?;
        Ok(response)
    }

    fn run(&self, command: Command<S::Command>) -> S::Response {
        self.apply_at(0, command).unwrap()
    }

    fn exported(&self) -> Self {
        let directory = tempfile::tempdir().unwrap();
        self.export().unwrap().copy_to(directory.path()).unwrap();
        Self::open(directory)
    }

    fn digest(&self) -> u128 {
        self.digest_view().unwrap().digest().unwrap()
    }
}

impl<S> Deref for Temporary<S> {
    type Target = Redb<S>;

    fn deref(&self) -> &Redb<S> {
        &self.database
    }
}

/// Returns one command of each kind that leaves a row.
fn sample_commands() -> Vec<Command<(String, Change)>> {
    vec![
        command("ann", Change::Add(5)),
        command("ann", Change::Note(1, Some("tea".to_owned()))),
        command("bob", Change::Timer(7, Some(1 << 60))),
        command("eve", Change::Emit(9)),
    ]
}
