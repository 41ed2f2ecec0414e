//! [`Inheritance`]: the records that follow the user's state to another group, in a split, a
//! recovery or a restore.
//!
//! The idempotency keys name no key of the state, so a new group inherits all of them.

use std::iter;

use bytes::Bytes;
use quorate_consensus_api::{Index, LogTime};
use quorate_node::internal::{KeyEntry, KeyHashes, KeyHeader, KeyQueues};
use serde::{Deserialize, Serialize};

use crate::shard::events::{Copied, Origins};

/// Upper bound of the size of an encoded [`InheritedKey`] without its response, in bytes.
const KEY_BYTES: usize = 48;

/// The records of a shard or of a single group, as of one position of its log.
pub(crate) struct Inheritance {
    /// The origins of the events, if the state has an outbox.
    pub(crate) origins: Option<Origins>,
    pub(crate) copied: Vec<Copied>,
    pub(crate) keys: KeyQueues,
}

/// A part of an [`Inheritance`] that fits into a command. A shard may receive a part twice. Logs and
/// backups store the variant indexes: add variants at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Inherited {
    /// The origins of the events.
    Origins(Origins),
    /// Some idempotency keys, oldest first.
    Keys(Vec<InheritedKey>),
    /// The highest index that the state has seen.
    Index(Index),
    /// Some events that other groups have, too.
    Copied(Copied),
}

/// The encoding of a [`KeyEntry`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InheritedKey {
    hashes: KeyHashes,
    time: LogTime,
    response: Option<Bytes>,
}

impl From<InheritedKey> for KeyEntry {
    fn from(key: InheritedKey) -> Self {
        Self {
            header: KeyHeader::from_bytes(key.hashes),
            time: key.time,
            response: key.response,
        }
    }
}

impl Inheritance {
    pub(crate) const fn is_empty(&self) -> bool {
        self.origins.is_none() && self.keys.is_empty()
    }

    /// Returns parts of about `part_bytes`. A response that does not fit into `bytes_max` is omitted,
    /// so its retries learn only that the command was applied.
    pub(crate) fn into_parts(
        self,
        part_bytes: usize,
        bytes_max: usize,
    ) -> impl Iterator<Item = Inherited> + Send {
        let encoded = move |entry: KeyEntry| InheritedKey {
            hashes: entry.header.to_bytes(),
            time: entry.time,
            response: entry
                .response
                .filter(|it| KEY_BYTES + it.len() <= bytes_max),
        };
        let mut keys = self.keys.into_entries().map(encoded).peekable();
        let next_part = move || {
            let mut bytes = 0;
            let mut fits = |key: &InheritedKey| {
                let is_first = bytes == 0;
                bytes += KEY_BYTES + key.response.as_ref().map_or(0, Bytes::len);
                is_first || bytes <= part_bytes
            };
            let part: Vec<_> = iter::from_fn(|| keys.next_if(&mut fits)).collect();
            (!part.is_empty()).then_some(Inherited::Keys(part))
        };
        let origins = self.origins.map(Inherited::Origins);
        let copied = self.copied.into_iter().map(Inherited::Copied);
        origins
            .into_iter()
            .chain(copied)
            .chain(iter::from_fn(next_part))
    }
}
