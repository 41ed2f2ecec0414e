//! The tests of the example.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod determinism;
mod differential;
mod processes;
mod simulation;
mod storage;

use std::path::Path;

use quorate::disk::OnDisk;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::{Node, Raft};
use replicated_sqlite::{Command, Outcome, Sqlite, Statement, Value};
use rusqlite::Connection;
use tempfile::TempDir;

/// A cluster of one member in this process.
struct Single {
    node: Node<OnDisk<Sqlite>>,
    directory: TempDir,
}

impl Single {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let state = OnDisk::open(directory.path(), |path| {
            Sqlite::open_with_steps_max(path, 100_000)
        })
        .unwrap();
        let builder = Node::builder("single", 1, [1], state)
            .engine::<Raft>()
            .storage(MemoryLog::default());
        let node = builder
            .transport(LocalNetwork::default().transport(1))
            .start()
            .unwrap();
        Self { node, directory }
    }

    async fn execute(&self, sql: &[&str]) -> Outcome {
        self.node.propose(transaction(sql)).await.unwrap()
    }

    async fn query(&self, sql: &str) -> Outcome {
        self.node
            .query(quorate::ReadLevel::Linearizable, vec![Statement::new(sql)])
            .await
            .unwrap()
    }

    /// Asserts that the transaction is rejected with a message that contains `expected`.
    async fn assert_rejected(&self, sql: &[&str], expected: &str) {
        let outcome = self.execute(sql).await;
        assert!(
            outcome
                .as_ref()
                .is_err_and(|error| error.message.contains(expected)),
            "{sql:?}: {outcome:?}"
        );
    }
}

fn transaction(sql: &[&str]) -> Command {
    Command::Transaction(sql.iter().copied().map(Statement::new).collect())
}

/// Returns the first value of the last statement.
fn value(outcome: Outcome) -> Value {
    outcome.unwrap().pop().unwrap().rows.remove(0).remove(0)
}

/// Creates a database without quorate.
fn create_database(directory: &Path, sql: &str) {
    std::fs::create_dir_all(directory).unwrap();
    Connection::open(directory.join(Sqlite::FILE))
        .unwrap()
        .execute_batch(sql)
        .unwrap();
}

/// Returns the file of the current database in the directory of an `OnDisk`.
fn database_file(state: &Path) -> std::path::PathBuf {
    let files = state
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path().join(Sqlite::FILE));
    files.filter(|file| file.exists()).min().unwrap()
}
