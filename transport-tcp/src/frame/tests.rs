//! Golden bytes of frame headers, as in `FORMAT.md`. A failure here means that old and
//! new builds are incompatible: give the new layout a new protocol version.

use bytes::Bytes;
use quorate_consensus_api::{Frame, Lane};

use super::*;

fn hex(bytes: &[u8]) -> String {
    format!("{:x}", Bytes::copy_from_slice(bytes))
}

#[test]
fn message_header_matches_golden_bytes() {
    let mut encoder = FrameEncoder {
        version: 1,
        sequence: 7,
    };
    let frame = Frame {
        head: Bytes::from_static(b"head"),
        body: Bytes::from_static(b"body!"),
    };
    let header = encoder.next_header(Kind::Message, Lane::Data, &frame);
    assert_eq!(
        hex(&header),
        "7146010301000100040000000500000000000000070000005bca52c5ee693e13"
    );
    let decoded = Header::decode(&header).unwrap();
    assert_eq!(
        (decoded.head_len, decoded.body_len, decoded.sequence),
        (4, 5, 7)
    );
    assert_eq!(encoder.sequence, 8);
}

#[test]
fn frames_without_payload_match_golden_bytes() {
    let bytes = |kind| {
        hex(&FrameEncoder {
            version: 1,
            sequence: 1,
        }
        .encode_frame(kind, Bytes::new()))
    };
    assert_eq!(
        bytes(Kind::Ping),
        "71460104000000000000000000000000000000000100000000000000219abb99"
    );
    assert_eq!(
        bytes(Kind::Pong),
        "71460105000000000000000000000000000000000100000000000000bc518fb7"
    );
    assert_eq!(
        bytes(Kind::Receiving),
        "7146010700000000000000000000000000000000010000000000000086c6e6eb"
    );
}

#[test]
fn sequence_number_wraps_around() {
    let mut encoder = FrameEncoder {
        version: 1,
        sequence: u32::MAX,
    };
    encoder.encode_frame(Kind::Ping, Bytes::new());
    assert_eq!(encoder.sequence, 0);
}

#[test]
fn reserved_fields_in_use_are_rejected() {
    let good = FrameEncoder {
        version: 1,
        sequence: 0,
    }
    .next_header(Kind::Message, Lane::Data, &Frame::default());
    for (at, value, field) in [
        (7, 1, "reserved"),
        (4, 2, "flags"),
        (5, 1, "flags"),
        (6, 3, "lane"),
    ] {
        let mut bytes = good;
        bytes[at] |= value;
        let checksum = crc32c::crc32c(&bytes[..CHECKSUM_AT]);
        bytes[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
        assert_eq!(Header::decode(&bytes), Err(FrameError::Reserved { field }));
    }
}
