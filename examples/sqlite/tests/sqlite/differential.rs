//! Applies generated schemas and statements on replicas that run them at different times and in
//! different batches.

use std::time::Duration;

use quorate::disk::{DiskStateMachine, OnDisk};
use quorate::{Node, Raft, ReadLevel};
use quorate_testkit::{Random, requested_seeds};
use quorate_tests::ClusterSetup;
use quorate_tests::wait::eventually;
use replicated_sqlite::Sqlite;

use crate::{Single, transaction};

const TRANSACTIONS: usize = 400;

/// Generates SQL from few names, so that statements often refer to existing objects, and sometimes
/// to objects that exist only later.
struct Generator(Random);

impl Generator {
    fn pick(&mut self, choices: &[&str]) -> String {
        (*self.0.pick(choices).unwrap()).to_owned()
    }

    fn table(&mut self) -> String {
        self.pick(&["t", "u", "v"])
    }

    fn column(&mut self) -> String {
        self.pick(&["a", "b", "a", "b", "c", "d", r#""c""#, r#""d""#])
    }

    fn value(&mut self) -> String {
        match self.0.below(6) {
            0 => self.pick(&[
                "NULL",
                "0.5",
                "'1'",
                "x'ff'",
                "'now'",
                "9223372036854775807",
            ]),
            1 => self.pick(&[
                "random() % 2",
                "CURRENT_TIMESTAMP",
                "CAST(unixepoch('subsec') * 1000 AS INTEGER) % 2",
                "last_insert_rowid()",
                "changes()",
            ]),
            _ => self.0.below(40).to_string(),
        }
    }

    fn expression(&mut self) -> String {
        match self.0.below(6) {
            0 | 1 => self.value(),
            2 => self.column(),
            3 => format!(
                "{}({})",
                self.pick(&["abs", "date", "unixepoch", "length"]),
                self.column()
            ),
            _ => format!(
                "({}) {} ({})",
                self.expression(),
                self.pick(&["+", "<", "||", "OR"]),
                self.value()
            ),
        }
    }

    fn constraint(&mut self) -> String {
        match self.0.below(10) {
            0 => format!("CHECK ({})", self.expression()),
            1 => format!("DEFAULT ({})", self.value()),
            2 => format!(
                "AS ({}) {}",
                self.expression(),
                self.pick(&["VIRTUAL", "STORED"])
            ),
            3 => format!("UNIQUE ON CONFLICT {}", self.conflict()),
            4 => format!(
                "REFERENCES {} ON DELETE {}",
                self.table(),
                self.pick(&["CASCADE", "SET NULL"])
            ),
            _ => String::new(),
        }
    }

    fn conflict(&mut self) -> String {
        self.pick(&["ABORT", "FAIL", "IGNORE", "REPLACE", "ROLLBACK"])
    }

    fn change_of_rows(&mut self) -> String {
        let table = self.table();
        let conflict = self.conflict();
        let column = self.column();
        match self.0.below(8) {
            0 => format!("DELETE FROM {table} WHERE a < {}", self.value()),
            1 | 2 => format!(
                "UPDATE OR {conflict} {table} SET {column} = {}",
                self.expression()
            ),
            3 => format!(
                "INSERT OR {conflict} INTO {table} (a) SELECT b FROM {} LIMIT 3",
                self.table()
            ),
            _ => {
                format!(
                    "INSERT OR {conflict} INTO {table} (a) VALUES ({}), ({})",
                    self.value(),
                    self.value()
                )
            }
        }
    }

    fn change_of_schema(&mut self) -> String {
        let table = self.table();
        let column = self.column();
        let name = self.pick(&["x", "y", "z"]);
        match self.0.below(16) {
            0..4 => {
                let key = self.pick(&[
                    "",
                    "PRIMARY KEY",
                    "INTEGER PRIMARY KEY",
                    "INTEGER PRIMARY KEY AUTOINCREMENT",
                ]);
                let suffix = if key == "PRIMARY KEY" {
                    self.pick(&["", "WITHOUT ROWID"])
                } else {
                    String::new()
                };
                format!(
                    "CREATE TABLE {table} (a {key}, b {}) {suffix}",
                    self.constraint()
                )
            }
            4 | 5 => format!("ALTER TABLE {table} ADD {column} {}", self.constraint()),
            6..9 => format!(
                "ALTER TABLE {table} ADD CONSTRAINT c{} CHECK ({})",
                self.0.below(99),
                self.expression()
            ),
            9 => format!("CREATE INDEX i_{name} ON {table} ({column})"),
            10 => format!(
                "CREATE UNIQUE INDEX i_{name} ON {table} ({}) WHERE {}",
                self.expression(),
                self.expression()
            ),
            11 => {
                let event = self.pick(&["AFTER INSERT", "BEFORE UPDATE", "AFTER DELETE"]);
                format!(
                    "CREATE TRIGGER g_{name} {event} ON {table} BEGIN {}; END",
                    self.change_of_rows()
                )
            }
            12 => format!("ALTER TABLE {table} RENAME {column} TO {}", self.column()),
            13 => self.pick(&[
                "ANALYZE",
                "REINDEX",
                &format!("ALTER TABLE {table} DROP {column}"),
            ]),
            14 => self.pick(&[
                &format!("DROP INDEX i_{name}"),
                &format!("DROP TRIGGER g_{name}"),
            ]),
            _ => format!("DROP TABLE {table}"),
        }
    }

    fn statement(&mut self) -> String {
        if self.0.below(2) == 0 {
            self.change_of_schema()
        } else {
            self.change_of_rows()
        }
    }
}

async fn digest(node: &Node<OnDisk<Sqlite>>) -> u128 {
    let read = async || {
        node.read_at(ReadLevel::Linearizable, |state| {
            state.digest_view().unwrap()
        })
        .await
    };
    eventually("a read", read).await.digest().unwrap()
}

async fn check(seed: u64) {
    let setup = ClusterSetup::<Raft>::new("differential", 1..=3);
    let open = |id| {
        OnDisk::open(setup.directory(id), |path| {
            Sqlite::open_with_steps_max(path, 100_000)
        })
    };
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, open(id).unwrap()));
    eventually("the version is agreed", async || {
        nodes[0].upgrade().agreed.machine == 1
    })
    .await;
    // Node 3 applies all transactions later, and in few batches.
    setup.network.isolate(3);
    let mut generator = Generator(Random::new(seed));
    let mut accepted = 0;
    for _ in 0..TRANSACTIONS {
        let statements: Vec<String> = (0..=generator.0.below(5) / 4)
            .map(|_| generator.statement())
            .collect();
        let outcome = nodes[0]
            .propose(transaction(
                &statements.iter().map(String::as_str).collect::<Vec<_>>(),
            ))
            .await;
        accepted += usize::from(matches!(outcome, Ok(Ok(_))));
        assert_eq!(
            nodes[0].status().stopped,
            None,
            "seed {seed}: {statements:?}"
        );
    }
    assert!(
        accepted > TRANSACTIONS / 10,
        "seed {seed}: only {accepted} transactions were accepted"
    );
    tokio::time::sleep(Duration::from_secs(1)).await;
    setup.network.heal();
    let digests = [
        digest(&nodes[0]).await,
        digest(&nodes[1]).await,
        digest(&nodes[2]).await,
    ];
    assert_eq!(digests, [digests[0]; 3], "seed {seed}");
    quorate_tests::stop(nodes).await;
}

#[tokio::test]
async fn generated_sql_keeps_replicas_equal_and_running() {
    for seed in requested_seeds().unwrap_or(7..11) {
        check(seed).await;
    }
}

#[tokio::test]
async fn digest_changes_with_values_types_rowids_and_schema() {
    let mut digests = Vec::new();
    for sql in [
        ["CREATE TABLE t (a)", "INSERT INTO t VALUES (1)"],
        ["CREATE TABLE t (a)", "INSERT INTO t VALUES (2)"],
        ["CREATE TABLE t (a)", "INSERT INTO t VALUES ('1')"],
        [
            "CREATE TABLE t (a)",
            "INSERT INTO t (rowid, a) VALUES (2, 1)",
        ],
        ["CREATE TABLE t (a NOT NULL)", "INSERT INTO t VALUES (1)"],
    ] {
        let single = Single::start();
        single.execute(&sql).await.unwrap();
        // These tables depend on the log position of the transaction.
        let file =
            rusqlite::Connection::open(crate::database_file(single.directory.path())).unwrap();
        eventually("the members", async || {
            file.execute("DELETE FROM quorate_members", []) == Ok(1)
        })
        .await;
        file.execute("DELETE FROM quorate_feed", []).unwrap();
        digests.push(digest(&single.node).await);
    }
    assert_eq!(
        digests
            .iter()
            .collect::<std::collections::BTreeSet<_>>()
            .len(),
        5,
        "{digests:x?}"
    );
}
