//! [`Checksums`]: the checksums of a few committed entries, which members compare.

use bytes::BytesMut;
use quorate_consensus_api::{Entry, Index, MessageError, Wire};

use crate::message::attachment::Attachment;

/// Maximum number of entries in [`Checksums`]. The last entry alone would not do, because all
/// no-ops have the same checksum.
pub(crate) const ENTRIES_MAX: u8 = 8;

/// The attachment of a [`Checksums`](super::peer_message::PeerMessage::Checksums) message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Checksums {
    /// The index in the query.
    pub(crate) upto: Index,
    /// The index of the first entry.
    pub(crate) first: Index,
    /// The checksums of consecutive committed entries.
    pub(crate) values: Vec<u32>,
}

impl Checksums {
    /// Returns the response to the query for `upto`, with the leading consecutive `entries`.
    pub(crate) fn of(upto: Index, entries: &[Entry]) -> Self {
        let first = entries.first().map_or(Index::ZERO, |entry| entry.index);
        let values = (0..u64::from(ENTRIES_MAX))
            .zip(entries)
            .take_while(|(offset, entry)| entry.index == first.plus(*offset))
            .map(|(_, entry)| entry.checksum)
            .collect();
        Self {
            upto,
            first,
            values,
        }
    }

    /// Returns the index of the last entry, which is below `first` if there is no entry.
    pub(crate) fn last(&self) -> Index {
        self.first.plus(self.values.len() as u64).prev()
    }

    /// Returns the checksum of the entry at `index`, if it is listed.
    pub(crate) fn get(&self, index: Index) -> Option<u32> {
        let offset = usize::try_from(index.0.checked_sub(self.first.0)?).ok()?;
        self.values.get(offset).copied()
    }

    pub(crate) fn attachment(&self) -> Attachment {
        let mut out = BytesMut::new();
        self.upto.put(&mut out);
        self.first.put(&mut out);
        (self.values.len() as u8).put(&mut out);
        for value in &self.values {
            value.put(&mut out);
        }
        out.freeze().into()
    }

    /// Decodes a response. Later releases may append bytes.
    pub(crate) fn decode(attachment: Attachment) -> Result<Self, MessageError> {
        let from = &mut attachment.into_bytes();
        let upto = Index::take(from)?;
        let first = Index::take(from)?;
        let count = u8::take(from)?;
        let values = (0..count).map(|_| u32::take(from));
        Ok(Self {
            upto,
            first,
            values: values.collect::<Result<_, _>>()?,
        })
    }
}

/// Returns the attachment of a query for the last committed entries up to `upto`.
pub(crate) fn query_attachment(upto: Index) -> Attachment {
    let mut out = BytesMut::new();
    upto.put(&mut out);
    out.freeze().into()
}

/// Decodes the index in a query. Later releases may append bytes.
pub(crate) fn decode_query(attachment: Attachment) -> Result<Index, MessageError> {
    Index::take(&mut attachment.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{entry, hex};

    #[test]
    fn checksums_match_golden_bytes_and_reject_truncation() {
        let checksums = Checksums {
            upto: Index(9),
            first: Index(5),
            values: vec![1, 2],
        };
        let bytes = hex("0900000000000000 0500000000000000 02 01000000 02000000");
        assert_eq!(checksums.attachment().into_bytes(), bytes);
        assert_eq!(Checksums::decode(bytes.clone().into()), Ok(checksums));
        assert!((0..bytes.len()).all(|len| Checksums::decode(bytes.slice(..len).into()).is_err()));
        assert_eq!(query_attachment(Index(9)).into_bytes(), bytes.slice(..8));
        assert_eq!(decode_query(bytes.into()), Ok(Index(9)));
    }

    #[test]
    fn checksums_of_entries_with_hole_end_before_hole() {
        let entries = [entry(4, "a"), entry(5, "b"), entry(7, "c")];
        let checksums = Checksums::of(Index(9), &entries);
        assert_eq!(checksums.last(), Index(5));
        assert_eq!(
            [3, 4, 5, 6].map(|index| checksums.get(Index(index))),
            [
                None,
                Some(entries[0].checksum),
                Some(entries[1].checksum),
                None
            ]
        );
    }
}
