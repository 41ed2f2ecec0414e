//! [`Subject`]: the longer tag of the peer messages of kind 11.
//!
//! A store verdict begins with the ID of the store that it is for. The other messages of this kind
//! have 16 ASCII characters in that place, and then the byte 2. Store IDs are random, and do not
//! collide with these tags.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{MessageError, StoreId, Wire};

const HELLO: StoreId = StoreId(u128::from_le_bytes(*b"hello of cluster"));
const VERSION: StoreId = StoreId(u128::from_le_bytes(*b"version of node:"));
const STATE_CHECKSUM: StoreId = StoreId(u128::from_le_bytes(*b"state of founder"));
const DURABLE_STATES: StoreId = StoreId(u128::from_le_bytes(*b"states of store:"));

/// The last byte of each tag.
const TAG_END: u8 = 2;

/// The start of a peer message of kind 11, which says what the message is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Subject {
    /// A verdict for this store follows.
    Store(StoreId),
    /// The message only carries a hello as its attachment. Sixteen zeros follow.
    Hello,
    /// The sender's version follows, in 16 bytes.
    Version,
    /// Sixteen bytes without meaning follow.
    StateChecksum,
    /// The attachment holds durable states. The ID of their store follows.
    DurableStates,
}

impl Wire for Subject {
    fn put(&self, out: &mut BytesMut) {
        let reserved = match self {
            Self::Store(store) => return store.put(out),
            Self::Hello => HELLO,
            Self::Version => VERSION,
            Self::StateChecksum => STATE_CHECKSUM,
            Self::DurableStates => DURABLE_STATES,
        };
        reserved.put(out);
        TAG_END.put(out);
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        let subject = match StoreId::take(from)? {
            HELLO => Self::Hello,
            VERSION => Self::Version,
            STATE_CHECKSUM => Self::StateChecksum,
            DURABLE_STATES => Self::DurableStates,
            store => return Ok(Self::Store(store)),
        };
        if u8::take(from)? != TAG_END {
            return Err(MessageError("an unknown message for a reserved store"));
        }
        Ok(subject)
    }
}
