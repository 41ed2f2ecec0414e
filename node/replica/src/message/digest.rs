//! The encoding of a [`Digest`](consensus_api::EntryKind::Digest) entry, which reports the digest of a replica's state.

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use consensus_api::Index;

/// Returns the body of an entry that reports the digest of the state after entry `index`.
pub(crate) fn encode(index: Index, digest: u64) -> Bytes {
    let mut body = BytesMut::with_capacity(16);
    body.put_u64_le(index.0);
    body.put_u64_le(digest);
    body.freeze()
}

pub(crate) fn decode(mut body: Bytes) -> Result<(Index, u64), TryGetError> {
    Ok((Index(body.try_get_u64_le()?), body.try_get_u64_le()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn digest_matches_golden_bytes_and_ignores_further_bytes() {
        assert_eq!(encode(Index(5), 7), hex("0500000000000000 0700000000000000"));
        assert_eq!(decode(hex("0500000000000000 0700000000000000 ff")), Ok((Index(5), 7)));
    }
}
