//! Tests of the encoding of `SessionOp`, the header of a command in a client session.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use quorate_consensus_api::{
    Commands, Entry, EntryKind, Index, LogTime, PROTOCOL_VERSION, ProposalId, SessionId, SessionOp,
};

fn op() -> impl Strategy<Value = SessionOp> {
    let session = (any::<u64>(), any::<u32>()).prop_map(|(index, offset)| SessionId {
        index: Index(index),
        offset,
    });
    prop_oneof![
        any::<u64>().prop_map(|idle_max_ms| SessionOp::Open { idle_max_ms }),
        (session.clone(), any::<u64>(), any::<u64>()).prop_map(
            |(session, sequence, acknowledged)| {
                SessionOp::Command {
                    session,
                    sequence,
                    acknowledged,
                }
            }
        ),
        session.prop_map(|session| SessionOp::Close { session }),
    ]
}

proptest! {
    #[test]
    fn session_commands_round_trip_through_entry(
        commands in prop::collection::vec((op(), prop::collection::vec(any::<u8>(), 0..40)), 0..20),
    ) {
        let mut body = BytesMut::new();
        for (op, command) in &commands {
            Commands::push_in_session(&mut body, op, command).unwrap();
        }
        let kind = EntryKind::Sessions;
        let count = commands.len() as u32;
        let entry = Entry::new(kind, count, ProposalId::default(), LogTime::ZERO, body.freeze());
        let found = entry.commands().map(|command| {
            let mut command = command.unwrap();
            (SessionOp::decode(&mut command).unwrap(), command.to_vec())
        });
        prop_assert_eq!(found.collect::<Vec<_>>(), commands);
    }

    #[test]
    fn decode_rejects_truncated_input_and_never_panics(op in op(), cut in 0..SessionOp::BYTES_MAX, noise: Vec<u8>) {
        let mut bytes = BytesMut::new();
        op.encode(&mut bytes);
        prop_assert!(bytes.len() <= SessionOp::BYTES_MAX);
        let cut = cut.min(bytes.len() - 1);
        prop_assert!(SessionOp::decode(&mut bytes.freeze().slice(..cut)).is_err());
        let _ = SessionOp::decode(&mut Bytes::from(noise));
    }
}

/// The encoding is on disk and on the wire. If this test fails, raise the format versions instead
/// of updating the expected bytes.
#[test]
fn session_op_encoding_matches_golden_bytes() {
    assert_eq!(
        PROTOCOL_VERSION, 1,
        "the bytes below are those of version 1"
    );
    let session = SessionId {
        index: Index(0x11),
        offset: 0x22,
    };
    let ops = [
        SessionOp::Open { idle_max_ms: 0x33 },
        SessionOp::Command {
            session,
            sequence: 0x44,
            acknowledged: 0x55,
        },
        SessionOp::Close { session },
    ];
    let bytes = ops.map(|op| {
        let mut out = BytesMut::new();
        op.encode(&mut out);
        format!("{out:x}")
    });
    let expected = [
        "013300000000000000",
        "0211000000000000002200000044000000000000005500000000000000",
        "03110000000000000022000000",
    ];
    assert_eq!(bytes, expected);
    assert!(
        (4..=255_u8)
            .chain([0])
            .all(|kind| SessionOp::decode(&mut vec![kind; 99].into()).is_err())
    );
}
