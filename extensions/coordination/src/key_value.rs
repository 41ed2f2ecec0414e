//! [`KeyValue`]: a key with its value and metadata.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::lease_id::LeaseId;
use crate::revision::Revision;

/// A key with its value, revisions and lease.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The revision that created the key. A put after a delete creates the key again.
    pub create_revision: Revision,
    /// The revision of the last put.
    pub mod_revision: Revision,
    /// The number of puts since the key was created.
    pub version: u64,
    /// The lease that the key is attached to. The key is deleted when the lease ends.
    pub lease: Option<LeaseId>,
}

impl KeyValue {
    /// Returns the size of the key and value, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64
    }

    /// Returns a hash of all fields, for comparing the states of replicas.
    pub(crate) fn digest(&self) -> u64 {
        let content = crc32c::crc32c_append(crc32c::crc32c(&self.key), &self.value);
        let lease = self.lease.map_or(0, |lease| lease.0.cast_unsigned());
        let numbers = [
            self.create_revision.0,
            self.mod_revision.0,
            self.version,
            self.key.len() as u64,
            lease,
        ];
        let all = crc32c::crc32c_append(content, numbers.map(u64::to_le_bytes).as_flattened());
        u64::from(content) << 32 | u64::from(all)
    }
}
