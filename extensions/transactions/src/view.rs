//! [`View`]: a snapshot of some keys at one timestamp.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::{DecodeBudget, Payload, PayloadError};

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

/// Decodes a value of the table. A remote client may have stored any bytes.
pub(crate) fn decode_stored<V: Payload>(bytes: Bytes) -> Result<V, PayloadError> {
    V::decode_limited(bytes, &DecodeBudget::for_stored_value())
}

pub(crate) fn decode<V: Payload>(key: &[u8], value: Option<Bytes>) -> Result<Option<V>, Error> {
    value
        .map(decode_stored)
        .transpose()
        .map_err(|problem| Error::of_key(key, problem))
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Chain(Option<Box<Chain>>);

    #[test]
    fn stored_value_is_refused_only_if_it_would_overflow_the_stack() {
        let read = |levels| {
            let bytes = [vec![1; levels], vec![0]].concat();
            decode::<Chain>(b"key", Some(bytes.into())).map(drop)
        };
        read(200).unwrap(); // too deep for a new value
        let refused = read(1_000_000).unwrap_err().to_string();
        assert!(refused.contains("bytes of stack"), "{refused}");
    }
}
