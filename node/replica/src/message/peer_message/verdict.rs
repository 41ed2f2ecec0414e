//! [`StoreVerdict`]: a node's response to a store that sends as a member. A *store* is a node's disk, identified by a random ID.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::mutation::mutated;
use consensus_api::{Index, MessageError, StoreId};

/// The sender's record of the receiver's store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StoreVerdict {
    /// The sender is also bootstrapping the cluster, and the receiver is among its initial members.
    Bootstrapping,
    /// The sender is a member, and has recorded this store for the receiver. Zero accepts any store.
    KnownBy(StoreId),
    /// The sender is a member. The receiver was added to the cluster, and its store is not recorded yet.
    Awaited,
    /// The receiver lags behind: the membership records the sender's store as of the committed entry `as_of`.
    KnownSince { as_of: Index },
    /// The receiver is not a member as of `as_of`, the last committed entry that the sender has reached.
    Unknown { as_of: Index },
}

impl StoreVerdict {
    /// Returns whether the sender accepts `store` as the receiver's store.
    pub(crate) fn accepts(self, store: StoreId) -> bool {
        let Self::KnownBy(known) = self else { return false };
        let mut is_known = known == store || known == StoreId::default();
        is_known |= mutated("node/another-disk-takes-part");
        is_known
    }
}

/// Encodes a verdict: 1 byte for the kind, and 16 bytes for a store ID or an index.
pub(super) fn put(out: &mut BytesMut, verdict: StoreVerdict) {
    let (kind, store) = match verdict {
        StoreVerdict::Bootstrapping => (1, StoreId::default()),
        StoreVerdict::KnownBy(store) => (2, store),
        StoreVerdict::Awaited => (3, StoreId::default()),
        StoreVerdict::Unknown { as_of } => (4, StoreId(u128::from(as_of.0))),
        StoreVerdict::KnownSince { as_of } => (5, StoreId(u128::from(as_of.0))),
    };
    out.put_u8(kind);
    out.put_u128_le(store.0);
}

/// Decodes a verdict.
pub(super) fn get(from: &mut Bytes) -> Result<StoreVerdict, MessageError> {
    match (from.try_get_u8()?, StoreId(from.try_get_u128_le()?)) {
        (2, store) => Ok(StoreVerdict::KnownBy(store)),
        (1, StoreId(0)) => Ok(StoreVerdict::Bootstrapping),
        (3, StoreId(0)) => Ok(StoreVerdict::Awaited),
        (kind @ (4 | 5), StoreId(index)) => match (kind, u64::try_from(index).map(Index)) {
            (4, Ok(as_of)) => Ok(StoreVerdict::Unknown { as_of }),
            (_, Ok(as_of)) => Ok(StoreVerdict::KnownSince { as_of }),
            (_, Err(_)) => Err(MessageError("an entry index is out of range")),
        },
        _ => Err(MessageError("an unknown verdict")),
    }
}
