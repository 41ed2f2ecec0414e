//! [`ReplicaDigest`], and its encoding.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Index, NodeId, Wire, wire};

use crate::protocol::wire::WireError;

/// The digest of a member's state. Returned by
/// [`AdminClient::digests`](crate::AdminClient::digests).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ReplicaDigest {
    /// The member.
    pub node: NodeId,
    /// The index of the last entry in the state.
    pub index: Index,
    /// The digest, which is equal for equal states in members that run the same program.
    pub digest: u128,
}

wire!(ReplicaDigest {
    node,
    index,
    digest
});

impl ReplicaDigest {
    /// Returns the response to a request for the digest.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.put(&mut out);
        out.freeze()
    }

    /// Decodes the response to a request for the digest. Ignores further bytes.
    pub(crate) fn decode(mut from: Bytes) -> Result<Self, WireError> {
        Self::take(&mut from)
    }
}
