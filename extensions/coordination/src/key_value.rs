//! [`KeyValue`]: a key with its value and history.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::lease_id::LeaseId;
use crate::revision::Revision;

/// A key, its value, and when it was changed.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// When the key was created. A key that was deleted and put again was created then.
    pub create_revision: Revision,
    /// When the key was put last.
    pub mod_revision: Revision,
    /// How often the key was put since it was created.
    pub version: u64,
    /// The lease with which the key ends, if it has one.
    pub lease: Option<LeaseId>,
}

impl KeyValue {
    /// The bytes of the key and its value.
    pub(crate) fn bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64
    }

    /// A number that differs for different content, by which replicas compare their states.
    pub(crate) fn digest(&self) -> u64 {
        let content = crc32c::crc32c_append(crc32c::crc32c(&self.key), &self.value);
        let lease = self.lease.map_or(0, |lease| lease.0.cast_unsigned());
        let numbers =
            [self.create_revision.0, self.mod_revision.0, self.version, self.key.len() as u64, lease];
        let all = crc32c::crc32c_append(content, numbers.map(u64::to_le_bytes).as_flattened());
        u64::from(content) << 32 | u64::from(all)
    }
}
