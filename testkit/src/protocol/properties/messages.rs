//! Shared tests of message encoding: golden bytes, and corrupted input.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Message, MessageError, PROTOCOL_VERSION};

/// Returns the encoding of a message.
pub fn encode(message: &impl Message) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.freeze()
}

/// Asserts that `messages`, one of each kind, encode to the hexadecimal `golden` bytes of protocol
/// version 1. An encoding consists of the kind, the subject of the message, and the fields in
/// order, little-endian.
///
/// A failure means that old and new builds can no longer communicate. Raise `PROTOCOL_VERSION`, and
/// add the new bytes beside the old bytes.
pub fn assert_golden_bytes<M: Message + PartialEq + Debug>(messages: &[M], golden: &[&str]) {
    assert_eq!(PROTOCOL_VERSION, 1, "these bytes are those of version 1");
    let bytes: Vec<_> = messages
        .iter()
        .map(|message| format!("{:x}", encode(message)))
        .collect();
    let golden: Vec<String> = golden
        .iter()
        .map(|bytes| bytes.split_whitespace().collect())
        .collect();
    assert_eq!(bytes, golden);
    // Every kind that the decoder knows must have golden bytes.
    for kind in 0..=u8::MAX {
        let noise = Bytes::from([&[kind][..], &[0; 100]].concat());
        let is_known = M::decode(noise) != Err(MessageError("its kind is unknown"));
        assert_eq!(
            is_known,
            golden
                .iter()
                .any(|bytes| bytes.starts_with(&format!("{kind:02x}"))),
            "{kind}"
        );
    }
}

/// Asserts that each message round-trips, and that truncated input and trailing bytes are rejected.
/// Input with a single changed byte must be rejected, or decode to a message that encodes to the
/// same input.
pub fn assert_strict_decoding<M: Message + PartialEq + Debug>(messages: &[M]) {
    for message in messages {
        let bytes = encode(message);
        assert_eq!(M::decode(bytes.clone()).as_ref(), Ok(message));
        for cut in 0..bytes.len() {
            assert!(
                M::decode(bytes.slice(..cut)).is_err(),
                "{message:?} cut at {cut}"
            );
        }
        assert!(M::decode([&bytes[..], &[0]].concat().into()).is_err());
        for at in 0..bytes.len() {
            for value in 0..=u8::MAX {
                let mut damaged = BytesMut::from(&bytes[..]);
                damaged[at] = value;
                let damaged = damaged.freeze();
                if let Ok(decoded) = M::decode(damaged.clone()) {
                    assert_eq!(encode(&decoded), damaged);
                }
            }
        }
    }
}
