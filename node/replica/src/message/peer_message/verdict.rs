//! [`StoreVerdict`]: a node's response to a store that sends as a member.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Encoding, Zeros};
use quorate_consensus_api::{Index, MessageError, StoreId, Wire, wire};
use quorate_mutation::mutated;

/// A *verdict*: which store the sender has recorded for the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StoreVerdict {
    /// The sender is also bootstrapping the cluster, and the receiver is among its initial members.
    Bootstrapping,
    /// The sender is a member, and has recorded this store for the receiver. Zero accepts any
    /// store.
    KnownBy(StoreId),
    /// The sender is a member. The receiver was added to the cluster, and its store is not recorded
    /// yet.
    Awaited,
    /// The receiver lags behind: the membership records the sender's store as of the committed
    /// entry `as_of`.
    KnownSince { as_of: Index },
    /// The receiver is not a member as of `as_of`, the last committed entry that the sender has
    /// reached.
    Unknown { as_of: Index },
}

impl StoreVerdict {
    /// Returns whether the sender accepts `store` as the receiver's store.
    pub(crate) fn accepts(self, store: StoreId) -> bool {
        let Self::KnownBy(known) = self else {
            return false;
        };
        let mut is_known = known == store || known == StoreId::default();
        is_known |= mutated("node/another-disk-takes-part");
        is_known
    }
}

wire!(enum StoreVerdict {
    1 + Zeros<16> => Bootstrapping {},
    2 => KnownBy { 0: store },
    3 + Zeros<16> => Awaited {},
    4 => Unknown { as_of as WideIndex },
    5 => KnownSince { as_of as WideIndex },
});

/// An index as a `u128`, so that all verdicts have the same size.
struct WideIndex;

impl Encoding<Index> for WideIndex {
    fn put(index: &Index, out: &mut BytesMut) {
        u128::from(index.0).put(out);
    }

    fn take(from: &mut Bytes) -> Result<Index, MessageError> {
        match u64::try_from(u128::take(from)?) {
            Ok(index) => Ok(Index(index)),
            Err(_) => Err(MessageError("an entry index is out of range")),
        }
    }
}
