//! The database and the transaction of the SQLite benchmarks. A transaction updates a random
//! account, and appends a row to the history.

use std::hash::{BuildHasher, RandomState};

/// The number of clients. Each client has its own connection, and one transaction in flight.
pub const CLIENTS: usize = 64;
/// The first statement. Its parameter is the account.
pub const UPDATE: &str = "UPDATE accounts SET balance = balance + 1 WHERE id = ?";
/// The second statement. Its parameters are the account and the note.
pub const INSERT: &str = "INSERT INTO history (account, note) VALUES (?, ?)";

/// Returns the text of a row of the history.
pub fn note() -> String {
    "n".repeat(100)
}

/// Returns the SQL that creates a database of about this size. A page of 4 KiB holds four accounts.
pub fn create(mebibytes: u32) -> String {
    format!(
        "PRAGMA journal_mode = OFF;
         CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER, profile BLOB);
         CREATE TABLE history (id INTEGER PRIMARY KEY, account INTEGER, note TEXT);
         WITH RECURSIVE ids(id) AS (VALUES (0) UNION ALL SELECT id + 1 FROM ids LIMIT {mebibytes} * 1024)
         INSERT INTO accounts SELECT id, 1000000, randomblob(980) FROM ids"
    )
}

/// Returns a random account of a database of this size.
pub fn random_account(mebibytes: u32) -> i64 {
    (RandomState::new().hash_one(()) % (u64::from(mebibytes) * 1024)).cast_signed()
}
