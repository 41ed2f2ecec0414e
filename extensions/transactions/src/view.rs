//! [`View`]: a snapshot of some keys at one timestamp.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::Payload;

use crate::error::Error;
use crate::protocol::Version;
use crate::time::HybridTime;

/// A consistent snapshot of some keys. It includes all transactions up to its timestamp, and no
/// later transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    moment: HybridTime,
    versions: BTreeMap<Bytes, Version>,
}

impl View {
    pub(crate) const fn new(moment: HybridTime, versions: BTreeMap<Bytes, Version>) -> Self {
        Self { moment, versions }
    }

    /// Returns the snapshot's timestamp. [`Table::read_at`](crate::Table::read_at) reads more keys
    /// at this timestamp, on any host. It may be older than acknowledged commits to other keys,
    /// because the clock of an idle partition does not advance.
    pub const fn moment(&self) -> HybridTime {
        self.moment
    }

    /// Returns the value of `key` in the snapshot, or `None` if the key had no value.
    ///
    /// # Errors
    /// [`Error::Encoding`] if the value is not a `V`; [`Error::Refused`] if the key was not part of
    /// the read.
    pub fn get<V: Payload>(&self, key: impl AsRef<[u8]>) -> Result<Option<V>, Error> {
        let key = key.as_ref();
        let unread = || Error::Refused {
            reason: format!(
                "the key \"{}\" was not read; name it when you ask for the view",
                key.escape_ascii()
            ),
        };
        decode(
            key,
            self.versions.get(key).ok_or_else(unread)?.value.clone(),
        )
    }

    pub(crate) fn into_versions(self) -> BTreeMap<Bytes, Version> {
        self.versions
    }
}

pub(crate) fn decode<V: Payload>(key: &[u8], value: Option<Bytes>) -> Result<Option<V>, Error> {
    value
        .map(V::decode)
        .transpose()
        .map_err(|problem| Error::of_key(key, problem))
}
