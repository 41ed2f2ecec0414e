//! [`Checkpointer`]: copies SQLite's write-ahead log (WAL) into the database file beside the writer.
//!
//! SQLite restarts the WAL only if a transaction begins while all of the WAL is copied and synced.
//! That never happens beside a busy writer. So a thread copies most of the WAL, and the writer
//! copies the small rest between two transactions.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::AtomicI32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate::disk::DiskError;
use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::hooks::Wal;

/// Time for which the writer waits for queries, for each earlier checkpoint that could not restart
/// the WAL. The wait grows until it outlasts the queries, so they cannot grow the WAL forever.
const QUERY_WAIT: Duration = Duration::from_millis(100);

const PANICKED: &str = "its thread panicked";

/// The number of pages in the WAL after the writer's last commit.
pub(crate) struct WalPages(Arc<AtomicI32>);

impl WalPages {
    /// Follows the commits of `writer`. This also disables SQLite's automatic checkpoint, which
    /// delays a commit, and ignores a failed write or sync.
    pub(crate) fn watch(writer: &mut Connection) -> rusqlite::Result<Self> {
        let pages = Arc::new(AtomicI32::new(0));
        let of_hook = pages.clone();
        writer.wal_hook(Some(move |_: &mut Wal, pages| {
            of_hook.store(pages, Relaxed);
            Ok(())
        }))?;
        Ok(Self(pages))
    }
}

/// Marks a reader that may last for minutes, so the writer does not wait for it. Drop the guard
/// after the reader's connection, because it keeps the checkpointer's descriptor open.
pub(crate) struct ViewGuard {
    _file: Arc<File>,
}

/// Runs the checkpoints of a database. Call its methods between the writer's transactions, and drop
/// it after the other connections.
pub(crate) struct Checkpointer {
    shared: Arc<Shared>,
    wal_pages: WalPages,
    /// Growth of the WAL in pages at which a checkpoint begins. At twice this growth, the writer
    /// waits for the checkpoint.
    checkpoint_pages: i32,
    /// The pages that the WAL kept after the last checkpoint, because of readers.
    kept_pages: i32,
    thread: Option<JoinHandle<Result<(), DiskError>>>,
    /// The first error. After a failed sync, a later success proves nothing.
    failure: Option<String>,
}

/// The handles that the thread and the writer use in turn.
struct Shared {
    connection: Mutex<Connection>,
    /// The database file. It closes after all connections, because closing it drops their POSIX
    /// locks. Each further reference is a [`ViewGuard`].
    file: Arc<File>,
}

impl Checkpointer {
    pub(crate) fn open(
        path: &Path,
        wal_pages: WalPages,
        checkpoint_pages: i32,
    ) -> Result<Self, DiskError> {
        let connection = Connection::open(path)?;
        // A checkpoint must sync the WAL before it overwrites pages, and the file afterwards.
        connection.execute_batch("PRAGMA synchronous = NORMAL; PRAGMA fullfsync = ON")?;
        let shared = Shared {
            connection: Mutex::new(connection),
            file: Arc::new(File::options().write(true).open(path)?),
        };
        Ok(Self {
            shared: Arc::new(shared),
            wal_pages,
            checkpoint_pages,
            kept_pages: 0,
            thread: None,
            failure: None,
        })
    }

    pub(crate) fn view_guard(&self) -> ViewGuard {
        ViewGuard {
            _file: self.shared.file.clone(),
        }
    }

    /// Begins or completes a checkpoint, if that is due. Fails if any checkpoint has failed.
    pub(crate) fn advance(&mut self) -> Result<(), DiskError> {
        self.check()?;
        let growth = self.growth();
        match &self.thread {
            Some(thread) if thread.is_finished() || growth >= 2 * self.checkpoint_pages => {
                self.complete()?;
            }
            None if growth >= self.checkpoint_pages => {
                let shared = self.shared.clone();
                let builder = thread::Builder::new().name("sqlite-checkpoint".to_owned());
                self.thread = Some(builder.spawn(move || shared.copy_most())?);
            }
            _ => {}
        }
        Ok(())
    }

    /// Completes the running checkpoint, if there is one. Fails if any checkpoint has failed.
    pub(crate) fn complete(&mut self) -> Result<(), DiskError> {
        if let Some(thread) = self.thread.take()
            && let Err(error) = join(thread).and_then(|()| self.copy_rest())
        {
            self.failure = Some(format!("a checkpoint of SQLite failed: {error}"));
        }
        self.check()
    }

    fn check(&self) -> Result<(), DiskError> {
        match &self.failure {
            Some(failure) => Err(failure.as_str().into()),
            None => Ok(()),
        }
    }

    /// Returns the pages that the WAL has gained since the last checkpoint or restart.
    fn growth(&mut self) -> i32 {
        let pages = self.wal_pages.0.load(Relaxed);
        if pages < self.kept_pages {
            self.kept_pages = 0;
        }
        pages - self.kept_pages
    }

    /// Copies the pages that the thread has left, so that the next transaction restarts the WAL.
    fn copy_rest(&mut self) -> Result<(), DiskError> {
        if self.growth() < self.checkpoint_pages {
            return Ok(()); // the writer paused, so the WAL has restarted already
        }
        let attempts = (self.kept_pages / self.checkpoint_pages).unsigned_abs();
        let has_view = Arc::strong_count(&self.shared.file) > 1;
        if !has_view && self.shared.restart(QUERY_WAIT * attempts)? {
            self.wal_pages.0.store(0, Relaxed);
        }
        self.kept_pages = self.wal_pages.0.load(Relaxed);
        Ok(())
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        let has_failed = self.thread.take().is_some_and(|it| join(it).is_err());
        if (has_failed || self.failure.is_some())
            && let Ok(connection) = self.shared.connection.lock()
        {
            // The file may lack pages that count as copied. The next start copies the whole WAL.
            drop(connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true));
        }
    }
}

impl Shared {
    /// Copies the WAL in passes, while each pass has at most half the pages of the pass before it.
    fn copy_most(&self) -> Result<(), DiskError> {
        let connection = self.connection.lock().map_err(|_| PANICKED)?;
        let mut copied = 0;
        let mut previous_pass = i32::MAX;
        loop {
            let total: i32 =
                connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| row.get(2))?;
            // SQLite skips this sync if the WAL has grown meanwhile, and leaves it to the writer.
            self.file.sync_data()?;
            let pass = total - copied;
            if pass <= 0 || pass > previous_pass / 2 {
                return Ok(());
            }
            copied = total;
            previous_pass = pass;
        }
    }

    /// Copies all of the WAL, and waits up to `timeout` for its readers. Returns whether the next
    /// transaction restarts the WAL.
    fn restart(&self, timeout: Duration) -> Result<bool, DiskError> {
        let connection = self.connection.lock().map_err(|_| PANICKED)?;
        connection.busy_timeout(timeout)?;
        let is_busy: bool =
            connection.query_row("PRAGMA wal_checkpoint(RESTART)", [], |row| row.get(0))?;
        Ok(!is_busy)
    }
}

fn join(thread: JoinHandle<Result<(), DiskError>>) -> Result<(), DiskError> {
    thread.join().unwrap_or_else(|_| Err(PANICKED.into()))
}

#[cfg(test)]
mod tests;
