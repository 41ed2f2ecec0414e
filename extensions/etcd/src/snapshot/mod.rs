//! Snapshots in etcd's format: a bbolt database with etcd's schema, followed by its SHA-256.
//!
//! ```text
//! State ─► export ─► bolt::Writer ─► stream ─► `etcdctl snapshot save`
//! file ─► bolt::Reader ─► import ─► State ─► `quorate::write_backup` ─► `quorate::restore_backup`
//! ```

mod bolt;
mod export;
mod file;
mod import;
mod schema;
mod sending;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io;

pub use file::snapshot_to_backup;
pub(crate) use sending::pieces;

fn damaged(cause: impl Display) -> io::Error {
    unfit(format!("it is damaged: {cause}; take another copy, or save a new snapshot"))
}

fn cut_off() -> io::Error {
    unfit("it ends early; copy it again, or save a new snapshot".to_owned())
}

fn foreign() -> io::Error {
    let remedy = "give a file of `etcdctl snapshot save`, or member/snap/db from the data folder of etcd";
    unfit(format!("it is no snapshot of etcd or quorate-etcd; {remedy}"))
}

fn unfit(sentence: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, sentence)
}
