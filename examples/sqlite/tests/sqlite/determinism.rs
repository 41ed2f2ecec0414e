//! Tests each row of the README's table of SQL that is not deterministic.

use quorate::changes::ChangePosition;
use quorate_tests::wait::eventually;
use replicated_sqlite::{Command, Sqlite, Statement, Value};

use crate::{Single, create_database, transaction, value};

const FOREVER: &str = "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n)";

#[tokio::test]
async fn transaction_returns_rows_and_is_atomic() {
    let single = Single::start();
    single
        .execute(&["CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE)"])
        .await
        .unwrap();
    let values = [
        Value::Null,
        7.into(),
        Value::Real(0.5),
        "a;\0b".into(),
        Value::Blob(vec![0, 255]),
    ];
    for parameter in values {
        let insert =
            Statement::new("INSERT INTO t (v) VALUES (?) RETURNING v").bind(parameter.clone());
        let results = single
            .node
            .propose(Command::Transaction(vec![insert]))
            .await
            .unwrap()
            .unwrap();
        let result = &results[0];
        assert_eq!(
            (&result.columns[..], &result.rows[..], result.changed),
            (&["v".into()][..], &[vec![parameter]][..], 1)
        );
    }
    single
        .assert_rejected(
            &[
                "INSERT INTO t (v) VALUES (8)",
                "INSERT OR FAIL INTO t (v) VALUES (9), (7)",
            ],
            "UNIQUE",
        )
        .await;
    assert_eq!(
        value(single.query("SELECT count(*) FROM t").await),
        5.into()
    );
    assert_eq!(single.execute(&["SELECT 1"]).await.unwrap()[0].changed, 0);
}

#[tokio::test]
async fn invalid_statement_is_rejected_and_node_continues() {
    let single = Single::start();
    single
        .execute(&["CREATE TABLE t (id INTEGER PRIMARY KEY)"])
        .await
        .unwrap();
    for (sql, expected) in [
        ("SELEC 1", "syntax error"),
        ("SELECT * FROM missing", "no such table"),
        ("SELECT ?", "parameters"),
        ("", "exactly 1"),
        ("SELECT 1; SELECT 2", "exactly 1"),
        (&"SELECT 1;".repeat(100_000), "semicolons"),
        ("INSERT INTO t VALUES ('text')", "mismatch"),
        ("SELECT abs(-9223372036854775807 - 1)", "overflow"),
        ("SELECT zeroblob(20000000)", "too big"),
        (
            &format!("{FOREVER} SELECT zeroblob(1000) FROM n"),
            "result exceeds",
        ),
    ] {
        single.assert_rejected(&[sql], expected).await;
    }
    single
        .assert_rejected(&vec!["SELECT 1"; 1025], "statements")
        .await;
}

#[tokio::test]
async fn function_that_differs_between_replicas_is_rejected() {
    let single = Single::start();
    for call in [
        "random()",
        "randomblob(4)",
        "changes()",
        "total_changes()",
        "last_insert_rowid()",
        "sqlite_version()",
        "sqlite_compileoption_get(0)",
        "fts5_source_id()",
        "load_extension('x')",
        "datetime(0, 'unixepoch', 'LocalTime')",
        "strftime('%H', '2020-01-01', 'utc')",
    ] {
        single
            .assert_rejected(&[&format!("SELECT {call}")], "between replicas")
            .await;
    }
    single
        .execute(&["CREATE TABLE t (a, b DEFAULT (random()))"])
        .await
        .unwrap();
    single
        .assert_rejected(&["INSERT INTO t (a) VALUES (1)"], "between replicas")
        .await;
    single
        .query("SELECT random(), datetime('now', 'localtime')")
        .await
        .unwrap();
}

#[tokio::test]
async fn now_is_log_time() {
    let single = Single::start();
    single
        .execute(&["CREATE TABLE t (a, at DEFAULT CURRENT_TIMESTAMP)"])
        .await
        .unwrap();
    let statements = [
        "SELECT datetime('now', 'subsec')",
        // The wall clock advances meanwhile.
        &format!(
            "{FOREVER} SELECT count(*) FROM (SELECT hex(zeroblob(20000 + i)) FROM n LIMIT 1000)"
        ),
        "SELECT datetime('NOW', 'subsec')",
        "SELECT datetime('subsec')",
        "SELECT datetime(CAST('now' AS BLOB), 'subsec')",
        "SELECT datetime('now' || char(0) || 'x', 'subsec')",
        "SELECT strftime('%F %H:%M:%f')",
        "SELECT datetime(julianday(), 'subsec')",
        "SELECT datetime(unixepoch('subsecond'), 'unixepoch', 'subsec')",
        "SELECT datetime('2000-01-01', timediff('now', '2000-01-01'), 'subsec')",
        "INSERT INTO t (a) VALUES (1) RETURNING at || substr(strftime('%f'), 3)",
    ];
    let mut results = single.execute(&statements).await.unwrap();
    results.remove(1);
    assert!(
        results.iter().all(|result| result.rows == results[0].rows),
        "{results:#?}"
    );
    let Value::Text(now) = &results[0].rows[0][0] else {
        panic!("{results:?}")
    };
    assert_eq!(
        value(
            single
                .query(&format!(
                    "SELECT abs(unixepoch() - unixepoch('{now}')) < 600"
                ))
                .await
        ),
        1.into()
    );
    assert_eq!(
        value(
            single
                .execute(&["SELECT date('2024-02-28', '+1 day')"])
                .await
        ),
        "2024-02-29".into()
    );
    single
        .assert_rejected(&["CREATE INDEX i ON t (date(at))"], "non-deterministic")
        .await;
    single
        .assert_rejected(
            &["ALTER TABLE t ADD COLUMN day AS (date(at))"],
            "non-deterministic",
        )
        .await;
}

async fn with_strict_schemas() -> Single {
    let single = Single::start();
    single
        .execute(&[
            "CREATE TABLE t (id INTEGER PRIMARY KEY, at)",
            "INSERT INTO t VALUES (1, '2999-01-01')",
        ])
        .await
        .unwrap();
    eventually("the version is agreed", async || {
        single.node.upgrade().agreed.machine == 1
    })
    .await;
    single
}

#[tokio::test]
async fn added_check_with_replaced_function_is_rejected() {
    let single = with_strict_schemas().await;
    for check in [
        "at > datetime('now')",
        "at > CURRENT_TIMESTAMP",
        "RANDOM() NOT NULL",
    ] {
        single
            .assert_rejected(
                &[&format!("ALTER TABLE t ADD CONSTRAINT c CHECK ({check})")],
                "not authorized",
            )
            .await;
    }
    single
        .execute(&["ALTER TABLE t ADD CONSTRAINT c CHECK (length(at) = 10)"])
        .await
        .unwrap();
    single
        .execute(&[
            "CREATE TABLE u (at CHECK (at > datetime('now')), b)",
            "ALTER TABLE u RENAME b TO c",
        ])
        .await
        .unwrap();
    single
        .execute(&[
            "ALTER TABLE u ADD d DEFAULT 1",
            "ALTER TABLE u DROP c",
            "DROP TABLE u",
        ])
        .await
        .unwrap();
}

#[tokio::test]
async fn index_of_quoted_name_before_its_column_is_rejected() {
    let single = with_strict_schemas().await;
    single
        .assert_rejected(
            &[r#"CREATE INDEX "by_email" ON "t" ("email")"#],
            "no such column",
        )
        .await;
    single
        .execute(&[
            r#"ALTER TABLE "t" ADD "email""#,
            r#"UPDATE "t" SET "email" = 'a'"#,
        ])
        .await
        .unwrap();
}

#[tokio::test]
async fn state_outside_of_replicated_tables_is_denied() {
    let single = Single::start();
    single
        .execute(&[
            "CREATE TABLE t (a)",
            "CREATE TABLE copy (key INTEGER PRIMARY KEY, value)",
        ])
        .await
        .unwrap();
    for sql in [
        "PRAGMA foreign_keys = OFF",
        "SELECT * FROM pragma_page_count",
        "DROP TABLE t; PRAGMA case_sensitive_like = ON",
        "ATTACH ':memory:' AS other",
        "BEGIN",
        "COMMIT",
        "ROLLBACK",
        "SAVEPOINT client",
        "RELEASE client",
        "CREATE TEMP TABLE u (a)",
        "CREATE TABLE temp.u (a)",
        "CREATE TEMP TRIGGER u AFTER INSERT ON t BEGIN SELECT 1; END",
        "CREATE VIRTUAL TABLE u USING fts5 (a)",
        "SELECT count(*) FROM DBSTAT",
        "SELECT count(*) FROM Quorate_Records",
        "INSERT INTO copy SELECT * FROM quorate_records",
        "SELECT * FROM quorate_feed",
        "DELETE FROM quorate_records",
        "REPLACE INTO quorate_records VALUES (?, ?)",
        "DROP TABLE quorate_timers",
        "ALTER TABLE quorate_records RENAME TO u",
        "ALTER TABLE quorate_members DROP COLUMN is_voter",
        "CREATE TRIGGER u AFTER INSERT ON quorate_records BEGIN DELETE FROM t; END",
        "DELETE FROM quorate_outbox",
        "UPDATE sqlite_sequence SET seq = 0",
    ] {
        single.assert_rejected(&[sql], "cannot be replicated").await;
    }
    single
        .assert_rejected(&["VACUUM"], "within a transaction")
        .await;
    single
        .assert_rejected(&["EXPLAIN SELECT * FROM t"], "page numbers")
        .await;
    single
        .assert_rejected(
            &["CREATE TABLE u (id REFERENCES quorate_members)"],
            "of the service",
        )
        .await;
    let equal_names = "SELECT * FROM (SELECT 1 a, 1 a, 1 a, 1 a, 1 a, 1 a)";
    single.assert_rejected(&[equal_names], "same name").await;
    single
        .assert_rejected(&[&format!("CREATE TABLE u AS {equal_names}")], "same name")
        .await;
    assert_eq!(
        value(
            single
                .execute(&["SELECT max(rootpage) FROM sqlite_schema"])
                .await
        ),
        Value::Null
    );
    for sql in [
        "INSERT INTO t VALUES (1)",
        "COMMIT",
        "CREATE TEMP TABLE u (a)",
        "PRAGMA query_only = OFF",
    ] {
        let error = single.query(sql).await.unwrap_err().message;
        assert!(
            error.contains("cannot write") || error.contains("not authorized"),
            "{sql}: {error}"
        );
    }
}

#[tokio::test]
async fn schema_cannot_circumvent_checks() {
    let single = Single::start();
    single
        .assert_rejected(
            &["CREATE VIEW pragma_function_list AS SELECT 1"],
            "could hide",
        )
        .await;
    single
        .assert_rejected(&["CREATE TABLE pragma_table_info (a)"], "pragma_table_info")
        .await;
    single
        .assert_rejected(&["CREATE TABLE t (_rowid_)"], "hides the rowid")
        .await;
    let drop_with_trigger = [
        "CREATE TABLE p (id INTEGER PRIMARY KEY)",
        "CREATE TABLE c (p REFERENCES p ON DELETE CASCADE)",
        "CREATE TRIGGER g AFTER DELETE ON c BEGIN DELETE FROM sqlite_sequence; END",
        "DROP TABLE p",
    ];
    single
        .assert_rejected(&drop_with_trigger, "cannot be replicated")
        .await;
}

#[tokio::test]
async fn ordinary_schema_changes_are_allowed() {
    let single = Single::start();
    for sql in [
        "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE)",
        "INSERT INTO t (a) SELECT value FROM json_each('[1, 2]')",
        "ALTER TABLE t ADD COLUMN b DEFAULT 1 CHECK (b > 0)",
        "CREATE INDEX i ON t (b)",
        "CREATE VIEW v AS SELECT a FROM t",
        "CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO quorate_outbox (body) VALUES (NEW.a); END",
        "ANALYZE",
        "REINDEX",
        "ALTER TABLE t RENAME TO u",
        "ALTER TABLE u RENAME COLUMN b TO c",
        "DROP INDEX i",
        "ALTER TABLE u DROP COLUMN c",
        "DROP TRIGGER g",
        "DROP VIEW v",
        "DROP TABLE u",
    ] {
        single
            .execute(&[sql])
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error}"));
    }
    assert_eq!(
        value(
            single
                .query("SELECT count(*) FROM sqlite_stat1 WHERE tbl LIKE 'quorate%'")
                .await
        ),
        0.into()
    );
}

#[tokio::test]
async fn rollback_of_outer_transaction_keeps_other_commands_of_batch() {
    let single = Single::start();
    let trigger = "CREATE TRIGGER g BEFORE INSERT ON t WHEN NEW.a < 0 BEGIN SELECT RAISE(ROLLBACK, 'negative'); END";
    single
        .execute(&[
            "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE)",
            trigger,
        ])
        .await
        .unwrap();
    let unbounded = format!("{FOREVER} INSERT INTO t (a) SELECT i + 100 FROM n");
    let exhaust = "INSERT OR IGNORE INTO t VALUES (9223372036854775807, 0), (NULL, 99)";
    let failures = [
        ("INSERT OR ROLLBACK INTO t (a) VALUES (0)", "UNIQUE"),
        ("INSERT INTO t (a) VALUES (-1)", "negative"),
        (&*unbounded, "steps"),
        (exhaust, "AUTOINCREMENT"),
    ];
    let mut commands = vec![transaction(&["INSERT INTO t (a) VALUES (0)"])];
    for (number, (failure, _)) in (1..).zip(failures) {
        commands.push(transaction(&["CREATE TABLE lost (a)", failure]));
        commands.push(transaction(&[&format!(
            "INSERT INTO t (a) VALUES ({number})"
        )]));
    }
    let outcomes = single.node.propose_batch(commands).await.unwrap();
    for (pair, (sql, expected)) in outcomes[1..].chunks(2).zip(failures) {
        assert!(
            pair[0]
                .as_ref()
                .is_err_and(|error| error.message.contains(expected)),
            "{sql}: {pair:?}"
        );
        assert!(pair[1].is_ok(), "{pair:?}");
    }
    let rows = single
        .query("SELECT group_concat(id || '=' || a, ' ' ORDER BY id) FROM t")
        .await;
    assert_eq!(value(rows), "1=0 2=1 3=2 4=3 5=4".into());
    assert_eq!(
        value(single.query("SELECT count(*) FROM quorate_rejected").await),
        4.into()
    );
    assert!(single.query("SELECT * FROM lost").await.is_err());
}

#[tokio::test]
async fn step_limit_ignores_earlier_runs_of_cached_statement() {
    let single = Single::start();
    let bounded = format!("{FOREVER} SELECT count(*) FROM (SELECT i FROM n LIMIT 2000)");
    for _ in 0..10 {
        assert_eq!(value(single.execute(&[&bounded]).await), 2000.into());
    }
    let unbounded = format!("{FOREVER} SELECT count(*) FROM n");
    single.assert_rejected(&[&unbounded], "steps").await;
    assert!(
        single
            .query(&unbounded)
            .await
            .unwrap_err()
            .message
            .contains("steps")
    );
}

#[tokio::test]
async fn foreign_key_is_immediate_or_rejected() {
    let single = Single::start();
    single
        .execute(&[
            "CREATE TABLE p (id INTEGER PRIMARY KEY)",
            "CREATE TABLE c (p REFERENCES p)",
        ])
        .await
        .unwrap();
    single
        .assert_rejected(&["INSERT INTO c VALUES (1)"], "FOREIGN KEY")
        .await;
    let deferred = "REFERENCES p deferrable /**/ initially deferred";
    single
        .assert_rejected(
            &[
                &format!("CREATE TABLE d (p {deferred})"),
                "INSERT INTO d VALUES (1)",
            ],
            "deferred",
        )
        .await;
    single
        .assert_rejected(
            &[&format!("ALTER TABLE c ADD COLUMN q {deferred}")],
            "deferred",
        )
        .await;
    single
        .assert_rejected(&["PRAGMA defer_foreign_keys = ON"], "cannot be replicated")
        .await;
}

#[tokio::test]
async fn largest_rowid_is_rejected() {
    let single = Single::start();
    single
        .execute(&["CREATE TABLE s (a)", "INSERT INTO s VALUES (1), (2)"])
        .await
        .unwrap();
    single
        .execute(&[
            "CREATE TABLE t (a)",
            "INSERT INTO t (rowid) VALUES (9223372036854775806)",
        ])
        .await
        .unwrap();
    for sql in [
        "INSERT INTO t VALUES (1), (2)",
        "INSERT INTO t SELECT * FROM s",
        "UPDATE t SET rowid = rowid + 1",
    ] {
        single.assert_rejected(&[sql], "rowid").await;
    }
}

#[test]
fn existing_database_that_cannot_be_replicated_is_refused() {
    for (sql, expected) in [
        (
            "CREATE TABLE t (a); INSERT INTO t (rowid) VALUES (9223372036854775807)",
            "rowid",
        ),
        (
            "CREATE TABLE t (a PRIMARY KEY REFERENCES t DEFERRABLE INITIALLY DEFERRED)",
            "deferred",
        ),
        ("CREATE VIRTUAL TABLE t USING fts5 (a)", "virtual"),
        (
            "CREATE TABLE t (a); CREATE INDEX i ON t (date(a))",
            "date functions",
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        create_database(directory.path(), sql);
        let error = Sqlite::open(directory.path()).err().expect(sql).to_string();
        assert!(error.contains(expected), "{sql}: {error}");
    }
}

/// The text is part of the state, so members with another text would diverge in an upgrade.
#[tokio::test]
async fn report_of_timer_with_two_statements_has_a_fixed_text() {
    let single = Single::start();
    single
        .execute(&["INSERT INTO quorate_timers VALUES (7, -1, 'SELECT 1; SELECT 2')"])
        .await
        .unwrap();
    let reports = "SELECT group_concat(body) FROM quorate_outbox";
    eventually("the timer to fire", async || {
        value(single.query(reports).await) != Value::Null
    })
    .await;
    assert_eq!(
        value(single.query(reports).await),
        r#"{"timer":7,"error":"the text must have exactly 1 statement"}"#.into()
    );
}

#[tokio::test]
async fn timer_with_invalid_sql_is_deleted_and_reported() {
    let single = Single::start();
    single
        .execute(&["INSERT INTO quorate_timers VALUES (7, -1, CAST(x'ff' AS TEXT))"])
        .await
        .unwrap();
    let timers = "SELECT count(*) FROM quorate_timers";
    eventually("the timer to fire", async || {
        value(single.query(timers).await) == 0.into()
    })
    .await;
    assert_eq!(
        value(
            single
                .query("SELECT group_concat(body ->> 'timer') FROM quorate_outbox")
                .await
        ),
        "7".into()
    );
    single
        .node
        .propose(Command::Delivered(1))
        .await
        .unwrap()
        .unwrap();
    single
        .assert_rejected(&["INSERT INTO quorate_outbox VALUES (1, 'again')"], "reuse")
        .await;
    single
        .assert_rejected(
            &["INSERT INTO quorate_outbox VALUES (2, ''), (100002, '')"],
            "full",
        )
        .await;
}

#[tokio::test]
async fn rejection_before_oldest_kept_position_is_unknown() {
    let single = Single::start();
    let mut positions = Vec::new();
    for sql in ["invalid", "SELECT 1", "invalid", "SELECT 1"] {
        let (index, _) = single
            .node
            .propose_indexed(transaction(&[sql]))
            .await
            .unwrap();
        positions.push(ChangePosition { index, offset: 0 });
    }
    let look_up = || {
        let positions = positions.clone();
        single.node.read(move |state| {
            positions
                .iter()
                .map(|at| state.was_rejected(*at).unwrap())
                .collect::<Vec<_>>()
        })
    };
    assert_eq!(
        look_up().await.unwrap(),
        [Some(true), Some(false), Some(true), Some(false)]
    );
    let other = rusqlite::Connection::open(crate::database_file(single.directory.path())).unwrap();
    other
        .execute("DELETE FROM quorate_rejected WHERE number = 1", [])
        .unwrap();
    assert_eq!(
        look_up().await.unwrap(),
        [None, None, Some(true), Some(false)]
    );
}
