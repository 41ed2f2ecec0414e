//! The encoding of a [`Digest`](quorate_consensus_api::EntryKind::Digest) entry, which reports the digest
//! of a replica's state.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Index, MessageError, Wire};

/// Returns the body of an entry that reports the digest of the state after entry `index`.
pub(crate) fn encode(index: Index, digest: u64) -> Bytes {
    let mut body = BytesMut::with_capacity(16);
    (index, digest).put(&mut body);
    body.freeze()
}

/// Decodes the index and the digest in an entry's body. Later releases may append bytes.
pub(crate) fn decode(mut body: Bytes) -> Result<(Index, u64), MessageError> {
    Wire::take(&mut body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn digest_matches_golden_bytes_and_ignores_further_bytes() {
        assert_eq!(
            encode(Index(5), 7),
            hex("0500000000000000 0700000000000000")
        );
        assert_eq!(
            decode(hex("0500000000000000 0700000000000000 ff")),
            Ok((Index(5), 7))
        );
    }
}
