//! [`Database`]: the interface between a node and a state on disk. Services implement
//! `DiskStateMachine` of `quorate-node` instead.

use std::error::Error;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use crate::state_machine::cancellation::Cancellation;
use crate::{ApplyContext, Failure, Index, LogTime, StateMachine};

/// Applies a command inside a transaction of the database.
pub type Execute<'a, S> = &'a mut dyn FnMut(
    ApplyContext,
    <S as StateMachine>::Command,
) -> Result<<S as StateMachine>::Response, Failure>;

/// The node's records, by key. The database stores them in the same transaction as the commands.
pub type Records = Vec<(u32, Vec<u8>)>;

/// The content of a transaction. It executes the commands, and returns the records to store.
pub type Transaction<'a, S> = &'a mut dyn FnMut(Execute<'_, S>) -> Result<Records, Failure>;

/// Copies a consistent view of the database into an empty directory.
pub type ExportFn = Box<dyn FnOnce(&Path) -> Result<(), Failure> + Send>;

/// Computes the digest of a consistent view of a state.
pub type DigestFn = Box<dyn FnOnce() -> Result<u128, Failure> + Send>;

/// The content of a checkpoint: a snapshot that refers to the database, and holds no copy of it.
pub const CHECKPOINT_MAGIC: &[u8; 16] = b"quorate check 1\n";

/// The lowest key of a record that the applier owns. Lower keys belong to the implementation of
/// [`Database`].
pub const FIRST_RECORD_KEY: u32 = 1;

/// A state on disk, which commits the commands of many entries atomically with the node's records.
pub trait Database<S: StateMachine>: Send + Sync {
    /// Returns a state machine that reads the current database, and may be used on any thread.
    fn view(&self) -> S;

    /// Returns the digest of the files that the database was created from. Returns `None` if it was
    /// created empty or from a snapshot.
    fn initial_digest(&self) -> Option<[u8; 16]>;

    /// Returns the record with this key.
    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, Failure>;

    /// Runs and commits a transaction. `version` is the agreed version of the state machine.
    fn commit(&self, version: u32, transaction: Transaction<'_, S>) -> Result<(), Failure>;

    /// Makes all commits durable. `applied` is the last entry in the database.
    fn flush(&self, applied: Index) -> Result<(), Failure>;

    /// Returns the earliest timer of the state.
    fn next_timer(&self) -> Result<Option<(LogTime, S::Command)>, Failure>;

    /// Replaces the database, atomically and durably, with the state in the snapshot of entry
    /// `index`, and stores `records` in it.
    fn replace(
        &self,
        index: Index,
        version: u32,
        from: &mut dyn Read,
        records: Records,
    ) -> Result<(), Failure>;

    /// Takes a consistent view of the database.
    fn export(&self) -> Result<ExportFn, Failure>;

    /// Returns the disk space in bytes that the export of a database of `database_bytes` takes.
    fn export_bytes(&self, database_bytes: u64) -> u64 {
        database_bytes
    }

    /// Takes a consistent view of the database, for a comparison of replicas.
    fn digest_view(&self) -> Result<DigestFn, Failure>;

    /// Returns the directory for the database and for snapshots in transfer.
    fn directory(&self) -> &Path;

    /// Returns a function that yields the last error of the database. The function does not keep
    /// the database open.
    fn last_error(&self) -> LastError;

    /// Returns the cancellation of the database's exports and digests, which its node triggers.
    fn cancellation(&self) -> Cancellation;
}

/// Returns the last error of a [`Database`], with its sources.
pub type LastError = Box<dyn Fn() -> Option<Arc<dyn Error + Send + Sync>> + Send + Sync>;
