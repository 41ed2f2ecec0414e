//! [`Supply`]: a member's response to an archiver, and its encoding.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Wire, record};
use quorate_node::internal::{ArchiveSource, Continuation};

use crate::protocol::wire::WireError;

/// Size in bytes that a response exceeds only with a single entry.
const RESPONSE_BYTES: usize = 4 << 20;

// The kinds of a `Continuation`.
const ENTRIES: u8 = 1;
const COMPACTED: u8 = 2;
const DIVERGED: u8 = 3;

/// A member's response to an archiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Supply {
    /// The state of the member before it read the entries.
    pub(crate) source: ArchiveSource,
    pub(crate) continuation: Continuation,
}

impl Supply {
    /// Returns a response without entries.
    pub(crate) const fn empty(source: ArchiveSource) -> Self {
        Self {
            source,
            continuation: Continuation::Entries(Vec::new()),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.source.put(&mut out);
        match &self.continuation {
            Continuation::Compacted => COMPACTED.put(&mut out),
            Continuation::Diverged => DIVERGED.put(&mut out),
            Continuation::Entries(entries) => {
                ENTRIES.put(&mut out);
                for (position, entry) in entries.iter().enumerate() {
                    if position > 0 && out.len() + entry.record_len() > RESPONSE_BYTES {
                        break;
                    }
                    record::encode(entry, &mut out);
                }
            }
        }
        out.freeze()
    }

    pub(crate) fn decode(mut from: Bytes) -> Result<Self, WireError> {
        let source = ArchiveSource::take(&mut from)?;
        let continuation = match u8::take(&mut from)? {
            COMPACTED => Continuation::Compacted,
            DIVERGED => Continuation::Diverged,
            ENTRIES => {
                let mut entries = Vec::new();
                while !from.is_empty() {
                    let entry = record::decode(&mut from);
                    entries.push(entry.map_err(|_| WireError("an entry is damaged or too new"))?);
                }
                Continuation::Entries(entries)
            }
            _ => return Err(WireError("an unknown response to an archiver")),
        };
        Ok(Self {
            source,
            continuation,
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{ClusterId, Entry, Generation, GroupId, Index, LogTime, Prng};

    use super::*;

    #[test]
    fn supply_round_trips_and_damage_never_panics() {
        for seed in 0..300 {
            let mut random = Prng(seed);
            let entry = |index| Entry::noop(Generation::ZERO, Index(index));
            let continuation = match seed % 3 {
                0 => Continuation::Compacted,
                1 => Continuation::Diverged,
                _ => Continuation::Entries((0..random.below(4)).map(entry).collect()),
            };
            let source = ArchiveSource {
                cluster: (seed % 2 == 0).then_some(ClusterId([7; 16])),
                group: GroupId(3),
                applied: Index(seed),
                wall: LogTime(9),
            };
            let supply = Supply {
                source,
                continuation,
            };
            assert_eq!(Supply::decode(supply.encode()), Ok(supply.clone()));
            let mut bytes = supply.encode().to_vec();
            let position = random.below(bytes.len() as u64) as usize;
            bytes[position] ^= 1 << random.below(8);
            drop(Supply::decode(Bytes::copy_from_slice(&bytes[..position])));
            drop(Supply::decode(bytes.into()));
        }
    }
}
