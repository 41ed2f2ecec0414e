//! Golden bytes of the client protocol, and the variations of them that the decoders accept.
//!
//! A failure means that clients and members of different releases are incompatible.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Error, GroupId, Index, NodeId, Role, SessionId, SessionOp};
use quorate_node::internal::key_hashes;
use quorate_node::{IdempotencyKey, ReadLevel, SessionAnswer};

use crate::protocol::admin_call::AdminCall;
use crate::protocol::digest::ReplicaDigest;
use crate::protocol::groups::{self, GroupStatus};
use crate::protocol::keyed::KeyedAnswer;
use crate::protocol::message::{Reply, Request};
use crate::protocol::wire::{
    Call, HEADER_BYTES, ReplyFrame, decode_call, decode_reply, encode_call, encode_reply,
};

const SESSION: SessionId = SessionId {
    index: Index(7),
    offset: 3,
};

/// Returns the bytes that `digits` lists in hexadecimal notation, with any whitespace.
pub(super) fn hex(digits: &str) -> Bytes {
    let digits: String = digits.split_whitespace().collect();
    let starts = (0..digits.len()).step_by(2);
    starts
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect()
}

/// Returns the contents of a frame with request number 5.
fn contents(digits: &str) -> Bytes {
    hex(&format!("0500000000000000 {digits}"))
}

fn assert_call(call: Call, digits: &str) {
    assert_eq!(
        encode_call(5, &call).slice(HEADER_BYTES..),
        contents(digits),
        "{call:?}"
    );
    assert_eq!(decode_call(contents(digits)), Ok((5, call)));
}

fn assert_reply(reply: Result<Reply, Error>, digits: &str) {
    for (leader, head) in [(None, "03 00"), (Some(NodeId(4)), "03 01 0400000000000000")] {
        let expected = contents(&format!("{head} {digits}"));
        let result = (leader, reply.clone());
        assert_eq!(
            encode_reply(5, &result, "").slice(HEADER_BYTES..),
            expected,
            "{reply:?}"
        );
        assert_eq!(
            decode_reply(expected),
            Ok(ReplyFrame {
                number: 5,
                result,
                no_leader_reason: None
            })
        );
    }
}

#[test]
fn requests_match_golden_bytes() {
    let op = SessionOp::Command {
        session: SESSION,
        sequence: 2,
        acknowledged: 1,
    };
    assert_call(
        Request::Session {
            op,
            command: "x".into(),
        }
        .into(),
        "01 02 0700000000000000 03000000 0200000000000000 0100000000000000 78",
    );
    for (level, digits) in [
        (ReadLevel::Linearizable, "02 01 0000000000000000 78"),
        (ReadLevel::Lease, "02 02 0000000000000000 78"),
        (ReadLevel::AtLeast(Index(8)), "02 03 0800000000000000 78"),
        (
            ReadLevel::Stale {
                max_lag: Duration::from_millis(9),
            },
            "02 04 0900000000000000 78",
        ),
    ] {
        assert_call(
            Request::Query {
                level,
                query: "x".into(),
            }
            .into(),
            digits,
        );
    }
}

#[test]
fn keyed_messages_match_golden_bytes() {
    let key = key_hashes(&IdempotencyKey::new("abc").unwrap(), b"");
    let command = "x".into();
    assert_call(
        Request::Keyed { key, command }.into(),
        "07 ba7816bf8f01cfea414140de5dae2223 e3b0c44298fc1c149afbf4c8 78",
    );
    for (answer, digits) in [
        (KeyedAnswer::Applied(Some("x".into())), "01 78"),
        (KeyedAnswer::Replayed(Some(Bytes::new())), "02"),
        (KeyedAnswer::Applied(None), "03"),
        (KeyedAnswer::Replayed(None), "04"),
        (KeyedAnswer::KeyReused, "05"),
        (KeyedAnswer::TooManyKeys, "06"),
    ] {
        let digits = format!("07 0900000000000000 {digits}");
        assert_reply(Ok(Reply::Keyed(Index(9), answer)), &digits);
    }
}

#[test]
fn admin_calls_match_golden_bytes() {
    let node = NodeId(7);
    for (call, digits) in [
        (AdminCall::Status, "01 00 0000000000000000"),
        (AdminCall::Members, "02 00 0000000000000000"),
        (
            AdminCall::AddLearner {
                node,
                address: "b:7".into(),
            },
            "03 01 0700000000000000 623a37",
        ),
        (AdminCall::Promote { node }, "04 01 0700000000000000"),
        (
            AdminCall::Remove {
                node,
                forced: false,
            },
            "05 01 0700000000000000",
        ),
        (
            AdminCall::Remove { node, forced: true },
            "06 01 0700000000000000",
        ),
        (
            AdminCall::SetAddress {
                node,
                address: "b:7".into(),
            },
            "07 01 0700000000000000 623a37",
        ),
        (
            AdminCall::TransferLeadership { to: None },
            "08 00 0000000000000000",
        ),
        (
            AdminCall::TransferLeadership { to: Some(node) },
            "08 01 0700000000000000",
        ),
        (AdminCall::TakeSnapshot, "09 00 0000000000000000"),
        (
            AdminCall::Backup { is_local: false },
            "0a 00 0000000000000000",
        ),
        (
            AdminCall::Backup { is_local: true },
            "0b 00 0000000000000000",
        ),
        (AdminCall::Restore, "0c 00 0000000000000000"),
        (AdminCall::AwaitsBackup, "0d 00 0000000000000000"),
        (AdminCall::Groups, "0e 00 0000000000000000"),
        (
            AdminCall::NoopWrite {
                padding: hex("00ff"),
            },
            "0f 00 0000000000000000 00ff",
        ),
        (AdminCall::NoopRead, "10 00 0000000000000000"),
        (AdminCall::Health, "11 00 0000000000000000"),
        (AdminCall::RecentHealth, "11 00 0000000000000000 01"),
        (AdminCall::Extensions, "12 00 0000000000000000"),
        (
            AdminCall::Digest { marker: [7; 16] },
            "13 00 0000000000000000 07070707070707070707070707070707",
        ),
    ] {
        assert_call(Call::Admin(call), &format!("04 {digits}"));
    }
}

#[test]
fn admin_call_ignores_unused_node_and_further_bytes() {
    for (call, digits) in [
        (AdminCall::Status, "04 01 01 0700000000000000 ff"),
        (
            AdminCall::Promote { node: NodeId(7) },
            "04 04 02 0700000000000000 ff",
        ),
        (
            AdminCall::TransferLeadership { to: None },
            "04 08 00 0700000000000000",
        ),
    ] {
        assert_eq!(decode_call(contents(digits)), Ok((5, Call::Admin(call))));
    }
}

#[test]
fn invalid_call_is_rejected() {
    for (fault, digits) in [
        ("the unused node is cut short", "04 01 00 00000000000000"),
        ("the node is missing", "04 04 00 0700000000000000"),
        ("the address is not UTF-8", "04 03 01 0700000000000000 ff"),
        (
            "the marker is too long",
            "04 13 00 0000000000000000 07070707070707070707070707070707 07",
        ),
        ("the admin call is unknown", "04 00 00 0000000000000000"),
        ("the read level is unknown", "02 05 0000000000000000"),
        ("a reply is no call", "03 00 05"),
    ] {
        assert!(decode_call(contents(digits)).is_err(), "{fault}");
    }
}

#[test]
fn decoded_command_shares_buffer_of_frame() {
    let frame = contents("01 03 0700000000000000 03000000 7878");
    let Ok((_, Call::Request(Request::Session { command, .. }))) = decode_call(frame.clone())
    else {
        panic!("expected a request in a session")
    };
    assert_eq!(command.as_ptr(), frame[frame.len() - 2..].as_ptr());
}

#[test]
fn replies_match_golden_bytes() {
    for (answer, digits) in [
        (
            SessionAnswer::Opened(SESSION),
            "01 0900000000000000 0700000000000000 03000000",
        ),
        (
            SessionAnswer::Answered("x".into()),
            "02 0900000000000000 78",
        ),
        (SessionAnswer::CarriedOut, "03 0900000000000000"),
        (SessionAnswer::Closed, "04 0900000000000000"),
    ] {
        assert_reply(Ok(Reply::Session(Index(9), answer)), digits);
    }
    assert_reply(Ok(Reply::Query("x".into())), "05 78");
}

#[test]
fn errors_match_golden_bytes() {
    let waited = Duration::from_millis(6);
    let lagging = Bytes::from("the member's state machine is behind its log");
    let unknown = Error::outcome_unknown("the member that was asked does not know the outcome");
    for (error, digits) in [
        (
            Error::NoLeader {
                waited,
                removed: None,
            },
            "01 0600000000000000 0000000000000000",
        ),
        (
            Error::NoLeader {
                waited,
                removed: Some(Index(9)),
            },
            "01 0600000000000000 0900000000000000",
        ),
        (
            Error::Busy { bytes_max: 6 },
            "02 0600000000000000 0000000000000000",
        ),
        (
            Error::TooLarge {
                bytes: 2,
                bytes_max: 1,
            },
            "03 0200000000000000 0100000000000000",
        ),
        (
            Error::Refused {
                reason: "no".into(),
            },
            "04 0000000000000000 0000000000000000 6e6f",
        ),
        (unknown, "05 0000000000000000 0000000000000000"),
        (Error::StorageFull, "06 0000000000000000 0000000000000000"),
        (
            Error::Stopped { cause: "no".into() },
            "07 0000000000000000 0000000000000000 6e6f",
        ),
        (
            Error::SessionExpired { session: SESSION },
            "08 0700000000000000 0300000000000000",
        ),
    ] {
        assert_reply(Err(error), &format!("06 {digits}"));
    }
    let digits = format!("06 01 0600000000000000 0000000000000000 {lagging:x}");
    assert_reply(Err(Error::Lagging { waited }), &digits);
}

#[test]
fn no_leader_reply_ends_with_reason() {
    let result = (
        None,
        Err(Error::NoLeader {
            waited: Duration::ZERO,
            removed: None,
        }),
    );
    let expected = contents("03 00 06 01 0000000000000000 0000000000000000 6e6f");
    assert_eq!(
        encode_reply(5, &result, "no").slice(HEADER_BYTES..),
        expected
    );
    assert_eq!(
        decode_reply(expected),
        Ok(ReplyFrame {
            number: 5,
            result,
            no_leader_reason: Some("no".to_owned())
        })
    );
}

#[test]
fn reply_ignores_further_bytes() {
    let result = (None, Ok(Reply::Session(Index(9), SessionAnswer::Closed)));
    assert_eq!(
        decode_reply(contents("03 00 04 0900000000000000 ff")),
        Ok(ReplyFrame {
            number: 5,
            result,
            no_leader_reason: None
        })
    );
}

#[test]
fn group_list_matches_golden_bytes_and_ignores_further_bytes() {
    let served = GroupStatus {
        group: GroupId(8),
        role: Some(Role::Peer),
        leader: Some(NodeId(3)),
        term: 4,
        applied: Index(9),
        has_stopped: true,
    };
    let list = vec![GroupStatus::unserved(GroupId(7)), served];
    let digits = "02000000
        07000000 00000000 00 0000000000000000 0000000000000000 00
        08000000 04000000 70656572 01 0300000000000000 0400000000000000 0900000000000000 01";
    assert_eq!(groups::encode(&list), hex(digits));
    assert_eq!(groups::decode(hex(&format!("{digits} ff"))), Ok(list));
}

#[test]
fn digest_matches_golden_bytes_and_ignores_further_bytes() {
    let digest = ReplicaDigest {
        node: NodeId(1),
        index: Index(2),
        digest: 3,
    };
    let digits = "0100000000000000 0200000000000000 03000000000000000000000000000000";
    assert_eq!(digest.encode(), hex(digits));
    assert_eq!(
        ReplicaDigest::decode(hex(&format!("{digits} ff"))),
        Ok(digest)
    );
}
