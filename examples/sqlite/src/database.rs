//! [`Sqlite`]: the database file, with one connection that writes and a pool of connections that
//! read.
//!
//! If other code in this process closed a descriptor of the file while a connection is open, the
//! process would lose SQLite's POSIX locks on the file.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use quorate::disk::{Cancellation, DiskError, RowDigest};
use rusqlite::backup::{Backup, StepResult};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OpenFlags};

use crate::batch::Batch;
use crate::checkpointer::{Checkpointer, ViewGuard, WalPages};
use crate::guard::{Guarded, StatementError};
use crate::{Outcome, SqlError, Statement, commands};

/// Maximum number of idle connections in the pool.
const READERS_IDLE_MAX: usize = 16;
/// Number of pages in SQLite's write-ahead log at which a checkpoint begins.
const CHECKPOINT_PAGES: i32 = 16_384;

/// With `synchronous = NORMAL`, a commit needs no sync, and a power failure leaves a prefix of the
/// commits. `OFF` could corrupt the file.
const WRITER_SETTINGS: &str = "
    PRAGMA synchronous = NORMAL;
    PRAGMA fullfsync = ON;
    PRAGMA foreign_keys = ON;
    PRAGMA temp_store = MEMORY;
    PRAGMA cache_size = -65536;
    PRAGMA journal_size_limit = 134217728;";

/// Returns the name of each replicated table, and the query for its stored values. Page numbers and
/// the node's records differ between replicas. A virtual column is computed by the reader, whose
/// date functions use the wall clock.
const REPLICATED_TABLES: &str = "
    SELECT 'sqlite_schema', 'SELECT type, name, tbl_name, sql FROM sqlite_schema'
    UNION ALL
    SELECT name, format('SELECT %s, %s FROM \"%w\"', iif(wr, 0, '_rowid_'),
        (SELECT group_concat(format('\"%w\"', c.name) ORDER BY c.cid) FROM pragma_table_xinfo(t.name) AS c WHERE c.hidden != 2), name)
    FROM pragma_table_list AS t
    WHERE schema = 'main' AND type = 'table' AND name NOT IN ('sqlite_schema', 'quorate_records')";

const POISONED: &str = "a thread panicked while it used the database; restart the member";

/// An SQLite database in a directory.
pub struct Sqlite {
    path: PathBuf,
    steps_max: i32,
    readers: Mutex<Vec<Guarded>>,
    writer: Mutex<Guarded>,
    // Dropped last, because the last connection to close removes the write-ahead log.
    checkpointer: Mutex<Checkpointer>,
}

/// A connection that keeps seeing one state, for as long as a copy or a digest takes.
pub(crate) struct View {
    connection: Guarded,
    _guard: ViewGuard,
}

impl Sqlite {
    /// The name of the database file in its directory.
    pub const FILE: &str = "db.sqlite";

    /// Opens or creates the database in `directory`. A statement may take 100 million steps of
    /// SQLite's virtual machine.
    pub fn open(directory: &Path) -> Result<Self, DiskError> {
        Self::open_with_steps_max(directory, 100_000_000)
    }

    /// Opens the database with another limit for the steps of a statement. All members need the
    /// same limit, for the life of the cluster.
    pub fn open_with_steps_max(directory: &Path, steps_max: i32) -> Result<Self, DiskError> {
        let path = directory.join(Self::FILE);
        if !path.try_exists()? && directory.read_dir()?.next().is_some() {
            return Err(format!(
                "the directory has files, but no {0}; rename the database to {0}",
                Self::FILE
            )
            .into());
        }
        let mut connection = Connection::open(&path)?;
        let mode: String =
            connection.query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0))?;
        if mode != "wal" {
            return Err(format!(
                "{} cannot use a write-ahead log; choose a local disk",
                path.display()
            )
            .into());
        }
        connection.execute_batch(WRITER_SETTINGS)?;
        connection.execute_batch(commands::TABLES)?;
        let wal_pages = WalPages::watch(&mut connection)?;
        let writer = Mutex::new(Guarded::writer(connection, steps_max)?);
        let checkpointer = Mutex::new(Checkpointer::open(&path, wal_pages, CHECKPOINT_PAGES)?);
        Ok(Self {
            path,
            steps_max,
            readers: Mutex::default(),
            writer,
            checkpointer,
        })
    }

    /// Runs `statements` on a consistent view, beside the writer and other readers. The statements
    /// cannot write.
    pub fn select(&self, statements: &[Statement]) -> Outcome {
        let outcome = self.read(|reader| {
            reader.execute_batch("BEGIN")?;
            let outcome = match reader.run(statements) {
                Ok(rows) => Ok(rows),
                Err(StatementError::Rejected(error)) => Err(error),
                Err(StatementError::Local(error)) => return Err(error),
            };
            reader.rollback_if_open().map(|()| outcome)
        });
        outcome.unwrap_or_else(|error| {
            Err(SqlError::new(format!(
                "the query failed on this member: {error}"
            )))
        })
    }

    /// Calls `read` with a connection of the pool. The connection is closed after an error.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&Guarded) -> rusqlite::Result<T>,
    ) -> Result<T, DiskError> {
        let idle = self.readers.lock().map_err(|_| POISONED)?.pop();
        let reader = idle.map_or_else(|| self.open_reader(), Ok)?;
        let result = read(&reader)?;
        let mut readers = self.readers.lock().map_err(|_| POISONED)?;
        if readers.len() < READERS_IDLE_MAX {
            readers.push(reader);
        }
        Ok(result)
    }

    /// Returns a view of the current state. `BEGIN` alone takes no view. The first read does.
    pub(crate) fn open_view(&self) -> Result<View, DiskError> {
        let view = View {
            connection: self.open_reader()?,
            _guard: self.checkpointer()?.view_guard(),
        };
        view.connection
            .execute_batch("BEGIN; SELECT count(*) FROM sqlite_schema")?;
        Ok(view)
    }

    fn open_reader(&self) -> rusqlite::Result<Guarded> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        Guarded::reader(
            Connection::open_with_flags(&self.path, flags)?,
            self.steps_max,
        )
    }

    pub(crate) fn writer(&self) -> Result<MutexGuard<'_, Guarded>, DiskError> {
        Ok(self.writer.lock().map_err(|_| POISONED)?)
    }

    pub(crate) fn checkpointer(&self) -> Result<MutexGuard<'_, Checkpointer>, DiskError> {
        Ok(self.checkpointer.lock().map_err(|_| POISONED)?)
    }

    pub(crate) fn begin(&self) -> Result<Batch<'_>, DiskError> {
        let writer = self.writer()?;
        self.checkpointer()?.advance()?;
        Batch::begin(writer)
    }
}

/// Copies the database, as `view` sees it, into `directory`.
pub(crate) fn copy(
    view: &View,
    directory: &Path,
    cancellation: &Cancellation,
) -> Result<(), DiskError> {
    const PAGES_PER_STEP: i32 = 1024;
    let mut copy = Connection::open(directory.join(Sqlite::FILE))?;
    copy.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
    let backup = Backup::new(&view.connection, &mut copy)?;
    let mut result = StepResult::More;
    while result == StepResult::More {
        cancellation.check()?;
        result = backup.step(PAGES_PER_STEP)?;
    }
    drop(backup);
    if result != StepResult::Done {
        return Err(format!("SQLite's backup ended with {result:?}").into());
    }
    Ok(copy.close().map_err(|(_, error)| error)?)
}

/// Adds the schema and all rows, as `view` sees them, to `digest`.
pub(crate) fn add_rows(view: &View, digest: &mut RowDigest) -> Result<(), DiskError> {
    let view = &view.connection;
    for table in view
        .prepare(REPLICATED_TABLES)?
        .query_map([], |row| <(String, String)>::try_from(row))?
    {
        let (name, sql) = table?;
        let mut statement = view.prepare(&sql)?;
        let columns = statement.column_count();
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            let mut fields = vec![name.clone().into_bytes()];
            for column in 0..columns {
                fields.push(tagged(row.get_ref(column)?));
            }
            digest.add(fields)?;
        }
    }
    Ok(())
}

/// Encodes a value with its type, because the number 1 and the text '1' are different values.
fn tagged(value: ValueRef<'_>) -> Vec<u8> {
    match value {
        ValueRef::Null => vec![0],
        ValueRef::Integer(number) => [&[1], &number.to_le_bytes()[..]].concat(),
        ValueRef::Real(number) => [&[2], &number.to_le_bytes()[..]].concat(),
        ValueRef::Text(bytes) => [&[3], bytes].concat(),
        ValueRef::Blob(bytes) => [&[4], bytes].concat(),
    }
}
