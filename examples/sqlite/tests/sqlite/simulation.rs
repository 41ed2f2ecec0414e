//! Runs the service in the simulator and in the conformance suite of `quorate-testkit`.

use quorate::Raft;
use quorate::disk::DiskQueryable;
use quorate_testkit::service::Service;
use quorate_testkit::{Random, conformance};
use replicated_sqlite::{Command, Rows, Sqlite, Statement};

use crate::transaction;

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS accounts (
    id INTEGER PRIMARY KEY, cents INTEGER CHECK (cents >= 0), changed_at DEFAULT CURRENT_TIMESTAMP)";

/// Returns a deposit, a withdrawal that may be rejected, a timer or an event.
fn command(random: &mut Random) -> Command {
    let id = random.below(4);
    let cents = random.below(500);
    let sql = match random.below(6) {
        0..3 => format!(
            "INSERT INTO accounts (id, cents) VALUES ({id}, {cents}) ON CONFLICT DO UPDATE SET cents = cents + {cents}"
        ),
        3 => format!(
            "/* rolls the batch back */ UPDATE OR ROLLBACK accounts SET cents = cents - 3 * {cents}, changed_at = datetime() WHERE id = {id} RETURNING *"
        ),
        4 => format!(
            "INSERT INTO quorate_timers (due_ms, sql) VALUES (unixepoch() * 1000 + {cents}, 'DELETE FROM accounts WHERE id = {id}')"
        ),
        _ => format!("INSERT INTO quorate_outbox (body) VALUES ('event {cents}')"),
    };
    transaction(&[SCHEMA, &sql])
}

/// Returns the rows of each table. A table that does not exist yet is `None`.
fn tables(database: &Sqlite) -> Vec<Option<Vec<Rows>>> {
    let names = [
        "accounts",
        "quorate_timers",
        "quorate_outbox",
        "quorate_members",
        "quorate_rejected",
        "quorate_feed",
    ];
    let select = |name| Statement::new(format!("SELECT * FROM {name} ORDER BY rowid"));
    names
        .into_iter()
        .map(|name| database.query(vec![select(name)]).ok())
        .collect()
}

#[test]
fn service_under_faults_keeps_replicas_equal() {
    let counts = Service::on_disk(Sqlite::open, command, tables)
        .with_outbox()
        .simulate::<Raft>(0..2);
    assert!(counts["timers fired"] > 0, "{counts:?}");
}

#[test]
fn database_passes_conformance_suite() {
    let mut random = Random::new(1);
    let commands: Vec<Command> = (0..40).map(|_| command(&mut random)).collect();
    conformance::disk_state_machine(Sqlite::open, || commands.clone(), tables);
}
