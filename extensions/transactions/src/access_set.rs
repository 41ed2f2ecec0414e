//! [`AccessSet`]: what one run of a transaction's closure has read and written.

use bytes::Bytes;
use quorate_partitions::KeyRange;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::error::Error;
use crate::protocol::{Access, KEY_BYTES_MAX, Probe, TRANSACTION_BYTES_MAX};

/// Maximum number of keys that one transaction reads or writes, including the keys that its scans
/// return.
pub const TRANSACTION_KEYS_MAX: usize = 4096;
/// Maximum number of scans in one transaction.
pub(crate) const SCANS_MAX: usize = 64;

/// The accesses of a run without their values.
pub(crate) type Probes = SmallVec<[Probe; 2]>;

/// The read set and write set of one run of the closure.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct AccessSet {
    /// The accesses, in the order in which their keys were first used.
    pub(crate) accesses: Vec<Access>,
    /// The scanned ranges. Each key that existed in them is among the reads.
    pub(crate) ranges: Vec<KeyRange>,
    /// The reads whose values came from the previous transaction in a queue. Their accesses have no
    /// read timestamp.
    pub(crate) inherited: Vec<(Bytes, Option<Bytes>)>,
    /// Bytes of the keys, range bounds and written values.
    pub(crate) bytes: usize,
}

impl AccessSet {
    /// Returns the key that the run has used first, or the empty key if there is none.
    pub(crate) fn first_key(&self) -> Bytes {
        self.accesses
            .first()
            .map_or_default(|access| access.key.clone())
    }

    pub(crate) fn has_writes(&self) -> bool {
        self.accesses.iter().any(|access| access.write.is_some())
    }

    /// Returns the keys that were read.
    pub(crate) fn read_keys(&self) -> impl Iterator<Item = &Bytes> {
        let by_timestamp = self.accesses.iter().filter(|access| access.read.is_some());
        by_timestamp
            .map(|access| &access.key)
            .chain(self.inherited.iter().map(|(key, _)| key))
    }

    /// Returns the accesses without their values, for finding the contended keys after a conflict.
    pub(crate) fn probes(&self) -> Probes {
        let probe = |Access { key, read, write }: &Access| Probe {
            key: key.clone(),
            read: *read,
            is_write: write.is_some(),
        };
        self.accesses.iter().map(probe).collect()
    }

    /// Checks the limits of a set that has come from a client.
    pub(crate) fn check_limits(&self) -> Result<(), Error> {
        check_limit(self.accesses.len(), TRANSACTION_KEYS_MAX, "keys")?;
        check_limit(self.inherited.len(), TRANSACTION_KEYS_MAX, "keys")?;
        check_limit(self.ranges.len(), SCANS_MAX, "scans")?;
        self.accesses
            .iter()
            .try_for_each(|access| check_key(&access.key))
    }

    /// Checks that the transaction stays within its size limit when `added` bytes are added.
    pub(crate) fn check_size_with(&self, added: usize) -> Result<(), Error> {
        check_limit(self.bytes + added, TRANSACTION_BYTES_MAX, "bytes")
    }
}

pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    check_limit(key.len(), KEY_BYTES_MAX, "bytes in a key")
}

/// Fails with [`Error::TooLarge`] if `amount` exceeds `max`. The message names the `unit`.
pub(crate) const fn check_limit(
    amount: usize,
    max: usize,
    unit: &'static str,
) -> Result<(), Error> {
    if amount > max {
        Err(Error::TooLarge { max, unit })
    } else {
        Ok(())
    }
}
