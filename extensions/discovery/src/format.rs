//! The encoding of the state file: `QDISC`, the version byte 1, a CRC32C of the body, and the body,
//! which is a [`State`] in postcard.
//!
//! The body that 0.1.1 writes ends before `origin`. Its fixture is
//! `tests/released/data/0896e3d/discovery.tar.xz`.

use crate::state_file::State;

const HEADER: &[u8; 6] = b"QDISC\x01";

pub(crate) fn encode(state: &State) -> postcard::Result<Vec<u8>> {
    postcard::to_stdvec(state).map(|body| with_header(&body))
}

fn with_header(body: &[u8]) -> Vec<u8> {
    [HEADER, &crc32c::crc32c(body).to_le_bytes()[..], body].concat()
}

/// Returns `None` if the file is damaged, or of a newer version.
pub(crate) fn decode(bytes: &[u8]) -> Option<State> {
    let (checksum, body) = bytes.strip_prefix(HEADER)?.split_first_chunk::<4>()?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
        return None;
    }
    postcard::from_bytes(body).ok()
}

/// The serde encoding of an optional last field of the state file or of a datagram. The field has no
/// tag: without a value, the encoding ends before the field.
pub(crate) mod appended {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[allow(clippy::ref_option, reason = "serde passes the field by reference")]
    pub(crate) fn serialize<T: Serialize, S: Serializer>(
        field: &Option<T>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match field {
            Some(value) => value.serialize(serializer),
            None => serializer.serialize_unit(),
        }
    }

    #[allow(clippy::unnecessary_wraps, reason = "serde requires a result")]
    pub(crate) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<T>, D::Error> {
        Ok(T::deserialize(deserializer).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datagram::JoinRequest;
    use crate::gossip::GossipMessage;
    use crate::machine::MachineId;
    use crate::profile::Origin;

    fn state(origin: Option<Origin>) -> State {
        State {
            machine: MachineId(7),
            peers: vec![(1, "a:1".to_owned())],
            origin,
            ..State::default()
        }
    }

    #[test]
    fn appended_field_has_no_tag() {
        let origin = Origin {
            id: None,
            began_at: Some(9),
        };
        for (origin, end) in [(None, &b"a:1"[..]), (Some(origin), b"a:1\0\x01\x09")] {
            let file = encode(&state(origin)).unwrap();
            assert!(file.ends_with(end), "{file:?}");
            assert_eq!(decode(&file), Some(state(origin)));
        }
        let digest = GossipMessage::Digest(5, None);
        assert_eq!(postcard::to_stdvec(&digest).unwrap(), [1, 5]);
        assert_eq!(postcard::from_bytes(&[1, 5]), Ok(digest));
    }

    #[test]
    fn join_request_begins_with_that_of_last_release() {
        for (rejoins, bytes) in [
            (None, &b"\x07\0\x01a\x05"[..]),
            (Some(true), b"\x07\0\x01a\x05\x01"),
        ] {
            let request = JoinRequest {
                machine: MachineId(7),
                node: None,
                address: "a".to_owned(),
                last_node: 5,
                rejoins,
            };
            assert_eq!(postcard::to_stdvec(&request).unwrap(), bytes);
            assert_eq!(postcard::from_bytes(bytes), Ok(request));
        }
    }

    #[test]
    fn damaged_file_does_not_decode() {
        let whole = encode(&state(None)).unwrap();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            assert_eq!(decode(&flipped), None, "byte {at}");
            assert_eq!(decode(&whole[..at]), None, "{at} bytes");
        }
        // Corruption with a valid checksum must not cause a panic.
        let body = &whole[HEADER.len() + 4..];
        for at in 0..body.len() {
            for byte in 0..=u8::MAX {
                let mut body = body.to_vec();
                body[at] = byte;
                let _ = decode(&with_header(&body));
            }
        }
    }
}
