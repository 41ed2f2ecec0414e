//! [`Hello`]: the handshake data that identifies a node's cluster.

use bytes::BytesMut;
use quorate_consensus_api::internal::{Encoding, Optional};
use quorate_consensus_api::{MessageError, Wire};

use crate::message::attachment::Attachment;
use crate::origin::Origin;
use crate::origin::age::ClusterAge;
use crate::origin::initial_state::InitialState;

/// The bit of [`Hello::is_empty`] in the flags.
const IS_EMPTY: u8 = 1;
/// The bit of [`Hello::is_ready`] in the flags.
const IS_READY: u8 = 2;
/// The position of the two bits of [`Hello::age`] in the flags.
const AGE_SHIFT: u8 = 2;

/// The sender's cluster identity. It is attached to the messages about stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    /// The sender's cluster ID and the digest of that cluster's initial state, if it knows them.
    pub(crate) origin: Option<Origin>,
    /// The state that the sender is about to bootstrap a cluster with.
    pub(crate) initial: Option<InitialState>,
    /// Whether the sender holds no data of any cluster.
    pub(crate) is_empty: bool,
    /// Whether all other initial members have responded to the sender with a hello and with the
    /// same initial state.
    pub(crate) is_ready: bool,
    /// The age of the cluster that the sender belongs to, or is about to bootstrap.
    pub(crate) age: ClusterAge,
}

impl Hello {
    /// Encodes the hello: 1 byte of flags, the optional origin, and the optional initial state.
    pub(crate) fn attachment(&self) -> Attachment {
        let mut flags = (self.age as u8) << AGE_SHIFT;
        if self.is_empty {
            flags |= IS_EMPTY;
        }
        if self.is_ready {
            flags |= IS_READY;
        }
        let mut out = BytesMut::new();
        flags.put(&mut out);
        <Optional>::put(&self.origin, &mut out);
        <Optional>::put(&self.initial, &mut out);
        out.freeze().into()
    }

    /// Decodes a hello, or returns `None` for an empty attachment. Later releases may append bytes.
    pub(crate) fn decode(attachment: Attachment) -> Result<Option<Self>, MessageError> {
        let from = &mut attachment.into_bytes();
        let Ok(flags) = u8::take(from) else {
            return Ok(None);
        };
        Ok(Some(Self {
            origin: <Optional>::take(from)?,
            initial: <Optional>::take(from)?,
            is_empty: flags & IS_EMPTY != 0,
            is_ready: flags & IS_READY != 0,
            age: ClusterAge::from_code((flags >> AGE_SHIFT) & 3),
        }))
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{ClusterId, Index};

    use super::*;

    #[test]
    fn hello_encoding_matches_spec_and_rejects_truncation() {
        let initial = InitialState {
            index: Index(9),
            content: [2; 16],
            stored: [3; 16],
        };
        let origin = Origin {
            id: ClusterId([1; 16]),
            initial: None,
        };
        let hello = Hello {
            origin: Some(origin),
            initial: Some(initial),
            is_empty: false,
            is_ready: true,
            age: ClusterAge::New,
        };
        let bytes = hello.attachment().into_bytes();
        assert_eq!(
            bytes,
            [
                &[10, 1][..],
                &[1; 16],
                &[0, 1],
                &9_u64.to_le_bytes(),
                &[2; 16],
                &[3; 16]
            ]
            .concat()
        );
        assert_eq!(Hello::decode(bytes.clone().into()), Ok(Some(hello)));
        assert_eq!(Hello::decode(Attachment::default()), Ok(None));
        let longer = bytes::Bytes::from([&bytes[..], b"x"].concat());
        assert_eq!(Hello::decode(longer.into()), Ok(Some(hello)));
        assert!((1..bytes.len()).all(|len| Hello::decode(bytes.slice(..len).into()).is_err()));
    }
}
