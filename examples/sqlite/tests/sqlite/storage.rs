//! Tests the export, the flush, concurrent readers, and errors of the local disk.

use std::fs;

use quorate::disk::DiskStateMachine;
use quorate::{Error, ReadLevel};
use replicated_sqlite::{Sqlite, Statement};
use rusqlite::Connection;

use crate::{Single, database_file, transaction, value};

#[tokio::test]
async fn export_holds_state_of_its_call_while_writes_and_flushes_continue() {
    let single = Single::start();
    single
        .execute(&["CREATE TABLE t (a)", "INSERT INTO t VALUES (1)"])
        .await
        .unwrap();
    let export = single
        .node
        .read(|state| state.export().unwrap())
        .await
        .unwrap();
    single.execute(&["UPDATE t SET a = 2"]).await.unwrap();
    single.node.take_snapshot().await.unwrap();
    assert_eq!(value(single.query("SELECT a FROM t").await), 2.into());

    let copy = tempfile::tempdir().unwrap();
    export.copy_to(copy.path()).unwrap();
    assert_eq!(
        copy.path().read_dir().unwrap().count(),
        1,
        "the copy is closed"
    );
    assert_eq!(
        value(
            Sqlite::open(copy.path())
                .unwrap()
                .select(&[Statement::new("SELECT a FROM t")])
        ),
        1.into()
    );
}

/// SQLite syncs a commit only if the commit appends to the write-ahead log.
#[test]
fn flush_beside_old_reader_always_commits_a_page() {
    let directory = tempfile::tempdir().unwrap();
    let database = Sqlite::open(directory.path()).unwrap();
    let _reader = database.export().unwrap();
    let log_bytes = || {
        fs::metadata(directory.path().join("db.sqlite-wal"))
            .unwrap()
            .len()
    };
    for _ in 0..3 {
        let before = log_bytes();
        database.flush().unwrap();
        assert!(log_bytes() > before);
    }
}

#[tokio::test]
async fn damaged_page_stops_node_instead_of_rejecting_command() {
    let single = Single::start();

    single
        .node
        .read_barrier(ReadLevel::Linearizable)
        .await
        .unwrap();
    // The root page of the table becomes a page of an index.
    let other = Connection::open(database_file(single.directory.path())).unwrap();
    other
        .execute_batch(
            "CREATE TABLE t (a); CREATE INDEX i ON t (a);
             PRAGMA writable_schema = ON;
             UPDATE sqlite_schema SET rootpage = (SELECT rootpage FROM sqlite_schema WHERE name = 'i') WHERE name = 't'",
        )
        .unwrap();
    let error = single.query("SELECT * FROM t").await.unwrap_err();
    assert!(error.message.contains("on this member"), "{error}");
    let result = single.node.propose(transaction(&["SELECT * FROM t"])).await;
    assert!(
        matches!(
            result,
            Err(Error::Stopped { .. } | Error::OutcomeUnknown { .. })
        ),
        "{result:?}"
    );
    let mut status = single.node.watch();
    let cause = status
        .wait_for(|status| status.stopped.is_some())
        .await
        .unwrap()
        .stopped
        .clone()
        .unwrap();
    assert!(cause.to_string().contains("malformed"), "{cause}");
}
