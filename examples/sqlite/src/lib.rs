//! SQLite as a replicated state machine. Each member runs the same SQL transactions, in the same
//! order, on its own database file.
//!
//! [`Sqlite`] is the database. Give the node `OnDisk::open(directory, Sqlite::open)`. A client
//! executes a [`Command::Transaction`], or sends a list of [`Statement`]s as a query. The README
//! lists the SQL that would differ between replicas, and what becomes of it.
//!
//! | file | contents |
//! |---|---|
//! | `replication.rs` | the traits of quorate; read it first |
//! | `sql.rs` | statements, values, rows and errors, as clients see them |
//! | `database.rs` | the file and its connections |
//! | `checkpointer.rs` | copies SQLite's write-ahead log into the file, beside the writer |
//! | `commands.rs` | the commands, and the tables for timers, events, members and the change feed |
//! | `batch.rs` | many clients' transactions in one transaction of SQLite |
//! | `guard.rs` | a connection for clients' SQL: the authorizer, the limits, and the two kinds of errors |
//! | `functions.rs` | replacements for the SQL functions that are not deterministic |
//! | `main.rs`, `http.rs`, `json.rs` | the program: a member with its webhook and change feed, and a client |

mod batch;
mod checkpointer;
mod commands;
mod database;
mod functions;
mod guard;
mod replication;
mod sql;

pub use crate::commands::{Command, MemberRow};
pub use crate::database::Sqlite;
pub use crate::sql::{Outcome, Rows, SqlError, Statement, Value};

/// Returns the name of the cluster. It contains the version of SQLite, so members with different
/// versions refuse each other.
pub fn cluster_name() -> String {
    format!("sqlite-{}", rusqlite::version())
}
