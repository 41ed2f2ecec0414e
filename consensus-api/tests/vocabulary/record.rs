//! Tests of the record encoding: entries round-trip, and corruption is always detected.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use quorate_consensus_api::record::{self, BODY_BYTES_MAX, HEADER_BYTES};
use quorate_consensus_api::{
    Entry, EntryKind, Generation, Incarnation, Index, LogTime, NodeId, ProposalId, RecordError,
};

use crate::strategies::entries;

/// The offset at which the checksummed part of a record begins.
const CHECKED_FROM: usize = 32;

fn encoded(entry: &Entry) -> BytesMut {
    let mut out = BytesMut::new();
    record::encode(entry, &mut out);
    out
}

fn flipped(bytes: &[u8], bit: usize) -> Bytes {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes.into()
}

proptest! {
    #[test]
    fn consecutive_records_round_trip(entries in prop::collection::vec(entries(), 0..5)) {
        let mut out = BytesMut::new();
        for entry in &entries {
            record::encode(entry, &mut out);
        }
        prop_assert_eq!(out.len(), entries.iter().map(Entry::record_len).sum::<usize>());
        let mut bytes = out.freeze();
        for entry in &entries {
            prop_assert_eq!(&record::decode(&mut bytes).expect("an encoded record decodes"), entry);
        }
        prop_assert!(bytes.is_empty());
    }

    #[test]
    fn decode_truncated_record_fails_and_consumes_nothing(entry in entries()) {
        let whole = encoded(&entry).freeze();
        for have in 0..whole.len() {
            let need = if have < HEADER_BYTES { HEADER_BYTES } else { whole.len() };
            let mut cut = whole.slice(..have);
            prop_assert_eq!(record::decode(&mut cut), Err(RecordError::Short { have, need }));
            prop_assert_eq!(cut.len(), have);
        }
    }

    #[test]
    fn bit_flip_in_checksummed_bytes_is_detected(entry in entries()) {
        let whole = encoded(&entry);
        for bit in CHECKED_FROM * 8..whole.len() * 8 {
            let mut bytes = flipped(&whole, bit);
            prop_assert!(record::decode(&mut bytes).is_err(), "bit {} flipped without detection", bit);
            prop_assert_eq!(bytes.len(), whole.len());
        }
    }

    #[test]
    fn bit_flip_in_length_or_checksum_is_detected(entry in entries()) {
        let whole = encoded(&entry);
        for bit in 0..8 * 8 {
            let mut bytes = flipped(&whole.repeat(3), bit);
            prop_assert!(record::decode(&mut bytes).is_err(), "bit {} flipped without detection", bit);
        }
    }

    #[test]
    fn new_generation_and_index_keep_checksum_valid(entry in entries(), round in any::<u64>(), index in any::<u64>()) {
        let generation = Generation::new(round, entry.generation.node);
        let stamped = Entry { generation, index: Index(index), ..entry.clone() };
        prop_assert_eq!(record::checksum(&stamped), entry.checksum);
        prop_assert_eq!(record::decode(&mut encoded(&stamped).freeze()), Ok(stamped));
    }

    #[test]
    fn decode_random_bytes_never_panics_and_is_canonical(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        decode_and_compare(&bytes.into())?;
    }

    /// Random bytes almost never have a valid checksum, so this test computes the checksum to reach
    /// the later checks.
    #[test]
    fn decode_random_header_with_valid_checksum_never_panics(
        header in any::<[u8; HEADER_BYTES - CHECKED_FROM]>(),
        kind in 0..8_u8,
        body in prop::collection::vec(any::<u8>(), 0..40),
    ) {
        let mut bytes = vec![0; CHECKED_FROM];
        bytes[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&header);
        bytes.extend_from_slice(&body);
        bytes[CHECKED_FROM] = kind;
        let checksum = crc32c_by_hand(&bytes[CHECKED_FROM..]);
        bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
        decode_and_compare(&bytes.into())?;
    }
}

/// Asserts that, if `bytes` decodes, encoding the entry again gives exactly the consumed bytes.
fn decode_and_compare(bytes: &Bytes) -> Result<(), TestCaseError> {
    let mut rest = bytes.clone();
    if let Ok(entry) = record::decode(&mut rest) {
        prop_assert_eq!(&encoded(&entry)[..], &bytes[..bytes.len() - rest.len()]);
        for command in entry.commands().take(100) {
            drop(command);
        }
    }
    Ok(())
}

/// Computes CRC32C bit by bit, so that the golden bytes do not depend on the library under test.
fn crc32c_by_hand(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| {
            (crc >> 1) ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 }
        })
    })
}

fn golden_entry() -> Entry {
    let proposal = ProposalId {
        node: NodeId(0x21),
        incarnation: Incarnation(0x22),
        sequence: 0x23,
    };
    let body = Bytes::from_static(b"\x03\0\0\0add\x01\0\0\0x");
    Entry {
        generation: Generation::new(0x11, NodeId(0x12)),
        index: Index(0x13),
        ..Entry::new(EntryKind::Commands, 2, proposal, LogTime(0x24), body)
    }
}

/// The encoding is on disk and on the wire. If this test fails, old logs are unreadable: raise the
/// format version instead of updating the expected bytes.
#[test]
fn record_encoding_matches_golden_bytes() {
    let golden: [&[u8]; 12] = [
        b"\x0c\0\0\0",               // length of the body
        b"\x1b\x6c\x60\x73",         // checksum
        b"\x11\0\0\0\0\0\0\0",       // generation, round
        b"\x12\0\0\0\0\0\0\0",       // generation, node
        b"\x13\0\0\0\0\0\0\0",       // index
        b"\x01\0\0\0",               // kind, flags, reserved
        b"\x02\0\0\0",               // number of commands
        b"\x21\0\0\0\0\0\0\0",       // proposal, node
        b"\x22\0\0\0\0\0\0\0",       // proposal, incarnation
        b"\x23\0\0\0\0\0\0\0",       // proposal, sequence
        b"\x24\0\0\0\0\0\0\0",       // log time
        b"\x03\0\0\0add\x01\0\0\0x", // body
    ];
    let golden = golden.concat();
    assert_eq!(encoded(&golden_entry())[..], golden[..]);
    assert_eq!(
        golden[4..8],
        crc32c_by_hand(&golden[CHECKED_FROM..]).to_le_bytes()
    );
    assert_eq!(record::decode(&mut golden.into()), Ok(golden_entry()));
}

#[test]
fn decode_unknown_kind_reports_kind() {
    for kind in [0, 6, 255] {
        let mut bytes = encoded(&golden_entry());
        bytes[CHECKED_FROM] = kind;
        assert_eq!(
            record::decode(&mut bytes.freeze()),
            Err(RecordError::Kind { kind })
        );
    }
}

#[test]
fn decode_nonzero_reserved_field_fails() {
    for at in [CHECKED_FROM + 1, CHECKED_FROM + 2, CHECKED_FROM + 3] {
        let mut bytes = encoded(&golden_entry());
        bytes[at] = 1;
        let checksum = crc32c_by_hand(&bytes[CHECKED_FROM..]);
        bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
        assert_eq!(
            record::decode(&mut bytes.freeze()),
            Err(RecordError::Reserved),
            "byte {at}"
        );
    }
}

/// A reader that trusted the length in the header would allocate, or wait for, up to 4 GiB.
#[test]
fn decode_header_with_excessive_length_fails() {
    for bytes_stated in [BODY_BYTES_MAX + 1, u32::MAX as usize] {
        let mut bytes = encoded(&golden_entry());
        bytes[..4].copy_from_slice(&(bytes_stated as u32).to_le_bytes());
        let refused = RecordError::TooLarge {
            bytes: bytes_stated,
            bytes_max: BODY_BYTES_MAX,
        };
        assert_eq!(record::decode_header(&bytes[..HEADER_BYTES]), Err(refused));
        assert_eq!(record::decode(&mut bytes.freeze()), Err(refused));
    }
}

#[test]
fn decode_with_maximum_length_reports_short() {
    let mut bytes = encoded(&golden_entry());
    bytes[..4].copy_from_slice(&(BODY_BYTES_MAX as u32).to_le_bytes());
    let have = bytes.len();
    let need = HEADER_BYTES + BODY_BYTES_MAX;
    assert_eq!(
        record::decode(&mut bytes.freeze()),
        Err(RecordError::Short { have, need })
    );
}

#[test]
fn decode_does_not_copy_body() {
    let mut bytes = encoded(&golden_entry()).freeze();
    let body_at = bytes[HEADER_BYTES..].as_ptr();
    let entry = record::decode(&mut bytes).expect("the record is complete");
    assert_eq!(entry.body.as_ptr(), body_at);
}
