//! [`ReplicaDigest`], and its encoding: `u64` node, `u64` index, `u128` digest.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{Index, NodeId};

use crate::protocol::wire::WireError;

/// The digest of a member's state. Returned by [`AdminClient::digests`](crate::AdminClient::digests).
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

impl ReplicaDigest {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u64_le(self.node.0);
        out.put_u64_le(self.index.0);
        out.put_u128_le(self.digest);
        out.freeze()
    }

    pub(crate) fn decode(mut from: Bytes) -> Result<Self, WireError> {
        let (node, index) = (NodeId(from.try_get_u64_le()?), Index(from.try_get_u64_le()?));
        Ok(Self { node, index, digest: from.try_get_u128_le()? })
    }
}
