//! The limits of the garbage collection, which removes a tablet's old versions and outcomes.
//!
//! Each command removes a bounded number of such records.

use crate::protocol::TRANSACTION_BYTES_MAX;

/// Number of old records that a command collects for each of its keys. A key adds fewer records
/// than this.
pub(super) const COLLECTED_PER_KEY: usize = 4;
/// Number of records that [`Step::Collect`] removes at once.
pub(super) const COLLECTED_MAX: usize = 1024;
/// Number of additional records that a command removes while a byte limit is exceeded. Even the
/// smallest records add up to more bytes than a command can add.
pub(super) const EXCESS_COLLECTED_MAX: usize = TRANSACTION_BYTES_MAX / 128;
/// Bytes of old versions, and of outcomes, that a command removes at least while the byte limit is
/// exceeded.
pub(crate) const COLLECTED_BYTES_MIN: u64 = TRANSACTION_BYTES_MAX as u64;
