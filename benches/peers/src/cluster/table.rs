//! [`Table`]: the state machine of both systems.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// Size of a measured command.
pub(super) const COMMAND_BYTES: usize = 256;
const VALUE_BYTES: usize = 32;

/// Returns the command that is the write number `number` of its cluster.
pub(super) fn command(number: u64) -> Bytes {
    number.to_le_bytes().repeat(COMMAND_BYTES / 8).into()
}

/// Returns the approximate size of the encoded table. Most keys take three bytes.
pub(super) const fn snapshot_bytes(keys: u32) -> u64 {
    keys as u64 * (3 + VALUE_BYTES as u64)
}

/// Number of commands that this process has applied outside of the runtime's tasks.
pub(super) static APPLIED_ON_THREAD: AtomicU64 = AtomicU64::new(0);

/// A persistent map, so that a snapshot begins with a clone in constant time. Each command
/// overwrites the value of a pseudo-random key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Table {
    values: OrdMap<u32, [u8; VALUE_BYTES]>,
    commands: u64,
    /// A checksum of all values that were written and overwritten, in their order.
    checksum: u32,
}

impl Table {
    /// Creates a table with `keys` keys.
    pub(super) fn new(keys: u32) -> Self {
        Self {
            values: (0..keys).map(|key| (key, [0; VALUE_BYTES])).collect(),
            commands: 0,
            checksum: 0,
        }
    }

    /// Stores the first [`VALUE_BYTES`] of `command`, under a key that follows from those bytes.
    pub(super) fn store(&mut self, command: &[u8]) {
        let value = command.first_chunk().copied().unwrap_or([0; VALUE_BYTES]);
        let key = crc32c::crc32c(&value) % self.values.len().max(1) as u32;
        let old = self.values.insert(key, value).unwrap_or_default();
        self.checksum = crc32c::crc32c_append(self.checksum, [old, value].as_flattened());
        self.commands += 1;
        if tokio::task::try_id().is_none() {
            APPLIED_ON_THREAD.fetch_add(1, Relaxed);
        }
    }

    /// Returns an upper bound of the size of the encoded table.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        /// The longest variable-length encoding of a `u32`.
        const KEY_BYTES_MAX: usize = 5;
        // One further entry has room for the length, the count and the checksum.
        (self.values.len() + 1) * (KEY_BYTES_MAX + VALUE_BYTES)
    }

    /// Returns the number of applied commands, and their checksum.
    pub(super) const fn digest(&self) -> (u64, u32) {
        (self.commands, self.checksum)
    }
}
