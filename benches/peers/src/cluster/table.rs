//! [`Table`]: the state machine of both systems.

use serde::{Deserialize, Serialize};

/// Size of a measured command, and of a slot.
pub(super) const COMMAND_BYTES: usize = 256;
const SLOTS: usize = 4096;

/// A state of 1 MiB. Each command overwrites the next slot.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Table {
    commands: u64,
    slots: Vec<u8>,
}

impl Default for Table {
    fn default() -> Self {
        Self {
            commands: 0,
            slots: vec![0; SLOTS * COMMAND_BYTES],
        }
    }
}

impl Table {
    /// Stores the first [`COMMAND_BYTES`] of `command`.
    pub(super) fn store(&mut self, command: &[u8]) {
        let offset = self.commands as usize % SLOTS * COMMAND_BYTES;
        let len = command.len().min(COMMAND_BYTES);
        self.slots[offset..offset + len].copy_from_slice(&command[..len]);
        self.commands += 1;
    }

    /// Returns the number of applied commands, and a checksum of the slots.
    pub(super) fn digest(&self) -> (u64, u32) {
        (self.commands, crc32c::crc32c(&self.slots))
    }
}
