//! The accounting of [`Store::size_bytes`](crate::Store::size_bytes): the memory that keys, history
//! and leases take.
//!
//! The overheads approximate the allocations of a 64-bit build. They are constants, and not
//! measured at run time, because replicas decide by the size whether to accept a write. **Replicas
//! with different constants diverge**, so a change needs a new state machine version.

use crate::command::Command;
use crate::event::Event;
use crate::key_value::KeyValue;
use crate::transaction::{Operation, Transaction};

/// Overhead of a current key: its entry in the map, its metadata, and the allocations of the key
/// and the value.
const KEY_BYTES: u64 = 336;
/// Overhead of attaching a key to a lease.
const ATTACHMENT_BYTES: u64 = 80;
/// Overhead of an event in the history.
pub(crate) const EVENT_BYTES: u64 = 96;
/// Overhead of a replaced or deleted value in the history, with its index entry.
const REPLACED_BYTES: u64 = 288;
/// Overhead of the tombstone of a deleted key.
const TOMBSTONE_BYTES: u64 = 128;
/// Size of a lease, with its indexes, its timer and the first node of its set of keys.
pub(crate) const LEASE_BYTES: u64 = 1024;

impl KeyValue {
    /// Returns the accounted size of a current key.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.bytes()
            + KEY_BYTES
            + if self.lease.is_some() {
                ATTACHMENT_BYTES
            } else {
                0
            }
    }
}

impl Event {
    /// Returns the accounted size of an event in the history. The new value counts as a current
    /// key, or with the event that replaces it.
    pub(crate) fn size_bytes(&self) -> u64 {
        let replaced = self
            .before
            .as_ref()
            .map_or(0, |before| before.bytes() + REPLACED_BYTES);
        EVENT_BYTES + replaced + if self.is_delete { TOMBSTONE_BYTES } else { 0 }
    }
}

impl Command {
    /// Returns the maximum size of the keys, values and leases that the command adds to a store,
    /// with their overheads, in bytes.
    ///
    /// The result is 0 for a command that neither puts nor grants, so that a full store can accept
    /// such commands. A delete still adds up to 176 bytes for each key to
    /// [`Store::size_bytes`](crate::Store::size_bytes), until the delete is compacted.
    pub fn added_bytes_max(&self) -> u64 {
        match self {
            Self::Transaction(Transaction {
                success, failure, ..
            }) => put_bytes(success).max(put_bytes(failure)),
            Self::Grant { .. } => LEASE_BYTES,
            _ => 0,
        }
    }
}

/// Returns the size of all puts in `operations`, including both branches of nested transactions.
fn put_bytes(operations: &[Operation]) -> u64 {
    let bytes = |operation: &Operation| match operation {
        Operation::Put(put) => {
            let content = put.key.len() + put.value.as_ref().map_or(0, bytes::Bytes::len);
            content as u64 + KEY_BYTES + ATTACHMENT_BYTES + EVENT_BYTES
        }
        _ => 0,
    };
    operations.iter().map(bytes).sum()
}
