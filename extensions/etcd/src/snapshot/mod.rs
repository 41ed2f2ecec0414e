//! Snapshots in etcd's format: a bbolt database with etcd's schema, followed by its SHA-256.
//!
//! ```text
//! State ─► export ─► bolt::Writer ─► stream ─► `etcdctl snapshot save`
//! file ─► bolt::Reader ─► import ─► State ─► `quorate::backup::write_backup` ─► `quorate::backup::restore_backup`
//! ```

mod bolt;
mod export;
mod file;
mod import;
mod restored;
mod schema;
mod stream;
#[cfg(test)]
mod tests;
mod warnings;

use std::fmt::Display;
use std::io;

pub use file::{snapshot_lacks_majority, snapshot_to_backup, snapshot_to_backup_unverified};
pub(crate) use stream::stream_snapshot;

fn damaged(cause: impl Display) -> io::Error {
    invalid_data(format!(
        "it is damaged: {cause}; take another copy, or save a new snapshot"
    ))
}

fn truncated() -> io::Error {
    invalid_data("it ends early; copy it again, or save a new snapshot".to_owned())
}

/// Returns the error for a file that is no snapshot.
fn not_a_snapshot() -> io::Error {
    let remedy =
        "give a file of `etcdctl snapshot save`, or member/snap/db from the data directory of etcd";
    invalid_data(format!(
        "it is not a snapshot of etcd or quorate-etcd; {remedy}"
    ))
}

fn invalid_data(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
