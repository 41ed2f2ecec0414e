//! Tests of [`Checkpointer`]: the size of the WAL, readers, and errors.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use rusqlite::OpenFlags;
use tempfile::TempDir;

use super::*;

const PAGES: i32 = 64;
/// An upper bound for the pages of one transaction.
const TRANSACTION_PAGES: i32 = 8;

struct Database {
    writer: Connection,
    checkpointer: Checkpointer,
    path: PathBuf,
}

impl Database {
    fn create(directory: &TempDir) -> Self {
        let path = directory.path().join("db");
        let mut writer = Connection::open(&path).unwrap();
        writer
            .execute_batch(
                "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; CREATE TABLE t (a)",
            )
            .unwrap();
        let wal_pages = WalPages::watch(&mut writer).unwrap();
        Self {
            checkpointer: Checkpointer::open(&path, wal_pages, PAGES).unwrap(),
            writer,
            path,
        }
    }

    /// Inserts a row, and returns the pages in the WAL.
    fn write(&mut self) -> i32 {
        self.checkpointer.advance().unwrap();
        self.writer
            .execute_batch("INSERT INTO t VALUES (randomblob(8000))")
            .unwrap();
        self.checkpointer.wal_pages.0.load(Relaxed)
    }

    /// Writes until the next transaction begins a checkpoint. Returns the number of rows.
    fn fill(&mut self) -> i32 {
        (1..=PAGES).find(|_| self.write() >= PAGES).unwrap()
    }

    /// Returns whether the WAL restarts within `transactions` transactions.
    fn restarts_within(&mut self, transactions: i32) -> bool {
        (0..transactions).any(|_| self.write() <= TRANSACTION_PAGES)
    }
}

fn count(connection: &Connection) -> i32 {
    connection
        .query_row("SELECT count(*) FROM t", [], |row| row.get(0))
        .unwrap()
}

fn begin_read(path: &Path) -> Connection {
    let reader = Connection::open(path).unwrap();
    reader.execute_batch("BEGIN").unwrap();
    count(&reader);
    reader
}

#[test]
fn writer_during_blocked_checkpoint_commits() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Database::create(&directory);
    let file_bytes = || directory.path().join("db").metadata().unwrap().len();
    let before = file_bytes();
    database.fill();
    let shared = database.checkpointer.shared.clone();
    let blocked = shared.connection.lock().unwrap();
    assert!(!database.restarts_within(4));
    assert_eq!(file_bytes(), before);
    drop(blocked);
    database.checkpointer.complete().unwrap();
    assert!(file_bytes() > before);
    assert!(database.restarts_within(1));
}

#[test]
fn wal_under_sustained_writes_stays_bounded_and_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Database::create(&directory);
    let largest = (0..400).map(|_| database.write()).max().unwrap();
    assert!(largest <= 2 * PAGES + TRANSACTION_PAGES, "{largest}");
    let path = database.path.clone();
    drop(database);
    assert!(!directory.path().join("db-wal").exists());
    assert_eq!(count(&begin_read(&path)), 400);
}

#[test]
fn view_keeps_its_state_and_wal_restarts_after_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Database::create(&directory);
    let rows = database.fill();
    let guard = database.checkpointer.view_guard();
    let view = begin_read(&database.path);
    assert!(!database.restarts_within(2 * PAGES));
    assert_eq!(count(&view), rows);
    let connection = database.checkpointer.shared.connection.lock().unwrap();
    let timeout = connection.query_row("PRAGMA busy_timeout", [], |row| row.get(0));
    assert_eq!(timeout, Ok(5000), "the writer has never set a wait");
    drop(connection);
    drop(view);
    drop(guard);
    assert!(database.restarts_within(2 * PAGES));
}

#[test]
fn wal_beside_overlapping_queries_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Database::create(&directory);
    database.fill();
    let path = database.path.clone();
    let is_done = AtomicBool::new(false);
    let mut query = begin_read(&path);
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..3000).take_while(|_| !is_done.load(Relaxed)) {
                thread::sleep(Duration::from_millis(20));
                query = begin_read(&path);
            }
        });
        let has_restarted = database.restarts_within(10 * PAGES);
        is_done.store(true, Relaxed);
        assert!(has_restarted);
    });
}

/// Asserts that after `damage`, all later checkpoints fail, and that closing keeps the WAL.
fn assert_failure(damage: impl FnOnce(&mut Shared, &Path)) {
    let directory = tempfile::tempdir().unwrap();
    let mut database = Database::create(&directory);
    let rows = database.fill();
    let path = database.path.clone();
    damage(
        Arc::get_mut(&mut database.checkpointer.shared).unwrap(),
        &path,
    );
    database.checkpointer.advance().unwrap();
    let error = database.checkpointer.complete().unwrap_err();
    assert!(error.to_string().contains("checkpoint"), "{error}");
    database.checkpointer.advance().unwrap_err();
    database.checkpointer.complete().unwrap_err();
    drop(database);
    assert!(directory.path().join("db-wal").exists());
    assert_eq!(count(&begin_read(&path)), rows);
}

#[test]
fn failed_copy_fails_later_transactions_and_keeps_wal() {
    assert_failure(|shared, path| {
        let read_only =
            Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
        count(&read_only);
        shared.connection = Mutex::new(read_only);
    });
}

#[cfg(target_os = "linux")]
#[test]
fn failed_sync_fails_later_transactions_and_keeps_wal() {
    // Linux cannot sync this device.
    assert_failure(|shared, _| shared.file = Arc::new(File::open("/dev/null").unwrap()));
}
