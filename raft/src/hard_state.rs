//! [`HardState`]: the persistent term and vote, written as a single record.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::NodeId;

use crate::Term;

/// The current term and the vote cast in it. Both are written atomically, because a member that
/// persisted the term without the vote could vote twice (hashicorp/raft#661).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct HardState {
    pub(crate) term: Term,
    pub(crate) vote: Option<NodeId>,
}

const VERSION: u8 = 1;

impl HardState {
    pub(crate) fn encode(self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u64_le(self.term.0);
        out.put_u8(u8::from(self.vote.is_some()));
        out.put_u64_le(self.vote.unwrap_or_default().0);
        out.freeze()
    }

    /// Decodes a hard state. Returns `None` if the bytes are invalid or have another version.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let from = &mut bytes;
        let version = from.try_get_u8().ok()?;
        let term = Term(from.try_get_u64_le().ok()?);
        let voted = from.try_get_u8().ok()?;
        let vote = NodeId(from.try_get_u64_le().ok()?);
        if version != VERSION || !from.is_empty() {
            return None;
        }
        let vote = match voted {
            0 => None,
            1 => Some(vote),
            _ => return None,
        };
        Some(Self { term, vote })
    }
}
