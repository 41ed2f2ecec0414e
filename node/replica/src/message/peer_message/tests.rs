//! Golden bytes of the peer messages, and decoding of damaged messages.

use std::time::Duration;

use bytes::BufMut;
use quorate_consensus_api::{
    Entry, EntryKind, Frame, LogTime, PROTOCOL_VERSION, ProposalId, Time, record,
};

use super::encoding::SEPARATE_HEADER;
use super::*;
use crate::fixtures::hex;
use crate::message::attachment::Attachment;
use crate::message::placement::{PlacementReport, Rank};
use crate::placement_status::{LeaderMove, MoveReason, PlacementReason, PlacementStatus};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct TestMessage(u8);

impl Message for TestMessage {
    fn lane(&self) -> Lane {
        Lane::Control
    }
    fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.0);
    }
    fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        bytes
            .first()
            .copied()
            .map(TestMessage)
            .ok_or(MessageError("the message is truncated"))
    }
}

/// The sender's store ID in all test messages. It is encoded after the first byte.
const STORE: StoreId = StoreId(0xa7);
const STORE_BYTES: &str = "a7000000000000000000000000000000";

/// Returns a message of each kind, with its encoding in protocol version 1 without the store ID.
fn golden() -> Vec<(PeerMessage<TestMessage>, &'static str)> {
    let incarnation = Incarnation(8);
    let asked = Time(3);
    let reading = ClockReading {
        wall: LogTime(9),
        log: None,
    };
    let clock_messages = [
        (
            ClockMessage::Query { incarnation, asked },
            "04 0800000000000000 0300000000000080 02",
        ),
        (
            ClockMessage::Reading {
                incarnation,
                asked,
                reading,
            },
            "0f 0800000000000000 0300000000000000 0900000000000000 0000000000000000",
        ),
    ];
    let clock_messages =
        clock_messages.map(|(message, bytes)| (PeerMessage::Clocks(message), bytes));
    let version = ClusterVersion {
        core: 1,
        machine: 2,
    };
    let to_reserved_stores = [
        (
            PeerMessage::ChecksumQuery,
            "0b 737461746573206f662073746f72653a 02 636865636b73756d732077616e746564",
        ),
        (
            PeerMessage::Checksums,
            "0b 737461746573206f662073746f72653a 02 636865636b73756d73206c6973746564",
        ),
        (
            PeerMessage::DurableStates { of: StoreId(7) },
            "0b 737461746573206f662073746f72653a 02 07000000000000000000000000000000",
        ),
        (
            PeerMessage::Version {
                version,
                asks: true,
            },
            "0b 76657273696f6e206f66206e6f64653a 02 01000000 02000000 01010101 00000000",
        ),
        (
            PeerMessage::StateChecksum,
            "0b 7374617465206f6620666f756e646572 02 0000000000000000 0000000000000000",
        ),
    ];
    let member_messages = [
        (PeerMessage::MembersWanted, "10"),
        (
            PeerMessage::HealthQuery { check_id: 7 },
            "17 0700000000000000",
        ),
        (
            PeerMessage::HealthReport { check_id: 7 },
            "18 0700000000000000",
        ),
        (
            PeerMessage::Members(Membership::default()),
            "11 01 00000000 00000000 00000000 00000000",
        ),
        (
            PeerMessage::PayloadSchema(PayloadSchema::decode(&[1, 1, 1, 6])),
            "12 01 01 01 06",
        ),
    ];
    other_messages()
        .into_iter()
        .chain(admin_messages())
        .chain(clock_messages)
        .chain(member_messages)
        .chain(to_reserved_stores)
        .chain(large_frame_messages())
        .chain(decode_messages())
        .chain(impairment_messages())
        .chain(placement_messages())
        .chain(placement_reasons())
        .collect()
}

fn decode_messages() -> [(PeerMessage<TestMessage>, &'static str); 3] {
    let id = ProbeId {
        incarnation: Incarnation(8),
        number: 3,
    };
    [
        (
            PeerMessage::DecodeQuery(id),
            "1d 0800000000000000 0300000000000000",
        ),
        (
            PeerMessage::DecodeAnswer(id),
            "1e 0800000000000000 0300000000000000",
        ),
        (PeerMessage::Outcomes, "1f"),
    ]
}

fn large_frame_messages() -> [(PeerMessage<TestMessage>, &'static str); 5] {
    let incarnation = Incarnation(8);
    let id = ProbeId {
        incarnation,
        number: 3,
    };
    let version = PeerMessage::Version {
        version: ClusterVersion {
            core: 1,
            machine: 2,
        },
        asks: false,
    };
    let refusal = PeerMessage::ForwardRefused {
        incarnation,
        sequence: 4,
        reason: ForwardRefusal::TooLarge {
            bytes: 6,
            bytes_max: 5,
        },
    };
    [
        (
            PeerMessage::Probe(id),
            "19 0800000000000000 0300000000000000",
        ),
        (
            PeerMessage::ProbeAck(id),
            "1a 0800000000000000 0300000000000000",
        ),
        (PeerMessage::InTransit(Index(7)), "1c 0700000000000000"),
        (
            version,
            "0b 76657273696f6e206f66206e6f64653a 02 01000000 02000000 00010101 00000000",
        ),
        (
            refusal,
            "03 0800000000000000 0400000000000000 04 0600000000000000 0500000000000000",
        ),
    ]
}

fn impairment_messages() -> [(PeerMessage<TestMessage>, &'static str); 7] {
    let reports = [
        (Impairment::ClockSkew, "1b 01"),
        (Impairment::SlowDisk, "1b 02"),
        (Impairment::SnapshotUnavailable, "1b 03"),
        (Impairment::ApplyLag, "1b 04"),
        (Impairment::Restoring, "1b 05"),
        (Impairment::LogLag, "1b 06"),
        (Impairment::DiskFull, "1b 07"),
    ];
    reports.map(|(impairment, bytes)| (PeerMessage::Impaired(impairment), bytes))
}

fn placement_messages() -> [(PeerMessage<TestMessage>, &'static str); 3] {
    let generation = Generation::new(7, NodeId(2));
    let nanos = Duration::from_nanos;
    let rank = Rank {
        engine_priority: 4,
        is_in_preferred_zone: true,
        priority: 9,
    };
    let report = PlacementReport {
        rank,
        can_lead: true,
        round_trips: [(NodeId(3), nanos(6))].into(),
    };
    let reason = MoveReason::Latency {
        before: nanos(9),
        after: nanos(5),
    };
    let last_move = Some(LeaderMove {
        from: NodeId(1),
        to: NodeId(2),
        generation,
        reason,
    });
    let status = PlacementStatus {
        reason: Some(PlacementReason::Waiting { node: NodeId(3) }),
        last_move,
    };
    [
        (
            PlacementMessage::Report { generation, report, last_move: None },
            "15 0700000000000000 0200000000000000 04 01 09 01 00 01000000 0300000000000000 0600000000000000",
        ),
        (
            PlacementMessage::Status { generation, status },
            "16 0700000000000000 0200000000000000 01 06 0300000000000000
             01 0100000000000000 0200000000000000 0700000000000000 0200000000000000 04 0900000000000000 0500000000000000",
        ),
        (
            PlacementMessage::Transfer { generation, to: Some(NodeId(3)), reason: MoveReason::Operator },
            "16 0700000000000000 0200000000000000 02 01 0300000000000000 05",
        ),
    ]
    .map(|(message, bytes)| (PeerMessage::Placement(message), bytes))
}

/// Returns placement messages with the reasons and optional fields that [`placement_messages`]
/// lacks.
fn placement_reasons() -> Vec<(PeerMessage<TestMessage>, &'static str)> {
    let generation = Generation::new(7, NodeId(2));
    let status = |reason| PlacementMessage::Status {
        generation,
        status: PlacementStatus {
            reason,
            last_move: None,
        },
    };
    let latency = PlacementReason::Latency {
        estimate: Duration::from_nanos(9),
    };
    let last_move = Some(LeaderMove {
        from: NodeId(1),
        to: NodeId(2),
        generation,
        reason: MoveReason::Zone,
    });
    let messages = [
        (
            status(None),
            "16 0700000000000000 0200000000000000 01 00 00",
        ),
        (
            status(Some(PlacementReason::Elected)),
            "16 0700000000000000 0200000000000000 01 01 00",
        ),
        (
            status(Some(PlacementReason::Zone)),
            "16 0700000000000000 0200000000000000 01 02 00",
        ),
        (
            status(Some(PlacementReason::Priority)),
            "16 0700000000000000 0200000000000000 01 03 00",
        ),
        (
            status(Some(latency)),
            "16 0700000000000000 0200000000000000 01 04 0900000000000000 00",
        ),
        (
            status(Some(PlacementReason::Operator)),
            "16 0700000000000000 0200000000000000 01 05 00",
        ),
        (
            PlacementMessage::Transfer {
                generation,
                to: None,
                reason: MoveReason::Priority,
            },
            "16 0700000000000000 0200000000000000 02 00 0000000000000000 03",
        ),
        (
            PlacementMessage::Report {
                generation,
                report: PlacementReport::default(),
                last_move,
            },
            "15 0700000000000000 0200000000000000 00 00 00 00
             01 0100000000000000 0200000000000000 0700000000000000 0200000000000000 02 00000000",
        ),
    ];
    messages
        .into_iter()
        .map(|(message, bytes)| (PeerMessage::Placement(message), bytes))
        .collect()
}

fn admin_messages() -> Vec<(PeerMessage<TestMessage>, &'static str)> {
    let generation = Generation::new(7, NodeId(2));
    let incarnation = Incarnation(8);
    let sequence = 4;
    let membership = Membership::of_voters([NodeId(1), NodeId(2)]).expect("a few members");
    let node = NodeId(5);
    let address = "b:7".to_owned();
    let request = |request| PeerMessage::AdminRequest {
        generation,
        incarnation,
        sequence,
        request,
    };
    let ended = |outcome| PeerMessage::AdminRequestEnded {
        incarnation,
        sequence,
        outcome,
    };
    let members = "01 02000000 0100000000000000 0200000000000000 00000000 00000000 00000000";
    vec![
        (
            request(AdminRequest::AddLearner {
                node,
                address: address.clone(),
            }),
            "01 0500000000000000 623a37",
        ),
        (
            request(AdminRequest::Promote { node }),
            "02 0500000000000000",
        ),
        (
            request(AdminRequest::Remove { node }),
            "03 0500000000000000",
        ),
        (
            request(AdminRequest::SetAddress { node, address }),
            "04 0500000000000000 623a37",
        ),
        (
            request(AdminRequest::Readmit {
                node,
                lost: StoreId(7),
                store: StoreId(8),
            }),
            "07 0500000000000000 07000000000000000000000000000000 08000000000000000000000000000000",
        ),
        (request(AdminRequest::Replace { membership }), members),
        (
            request(AdminRequest::Transfer { to: Some(node) }),
            "06 0500000000000000 31",
        ),
        (
            request(AdminRequest::Transfer { to: None }),
            "06 0000000000000000",
        ),
        (
            ended(AdminOutcome::Done),
            "09 0800000000000000 0400000000000000 01",
        ),
        (
            ended(AdminOutcome::NotTaken),
            "09 0800000000000000 0400000000000000 02",
        ),
        (
            ended(AdminOutcome::Refused("no".to_owned().into())),
            "09 0800000000000000 0400000000000000 03 6e6f",
        ),
        (
            ended(AdminOutcome::Unknown),
            "09 0800000000000000 0400000000000000 04",
        ),
    ]
}

fn other_messages() -> Vec<(PeerMessage<TestMessage>, &'static str)> {
    let generation = Generation::new(7, NodeId(2));
    let membership = Membership::of_voters([NodeId(1), NodeId(2)]).expect("a few members");
    let mark = SnapshotMark {
        index: Index(9),
        generation,
        membership: membership.clone(),
    };
    let incarnation = Incarnation(8);
    let sequence = 4;
    let id = ReadId(3);
    let index = Index(5);
    let refused = |reason| PeerMessage::ForwardRefused {
        incarnation,
        sequence,
        reason,
    };
    let verdict = |verdict| PeerMessage::StoreVerdict {
        asked: StoreId(8),
        verdict,
    };
    let node = NodeId(5);
    let progress = |progress| PeerMessage::SnapshotProgress { to: node, progress };
    vec![
        (PeerMessage::Engine(TestMessage(5)), "01 05"),
        (PeerMessage::Forward { generation }, "02 0700000000000000 0200000000000000"),
        (refused(ForwardRefusal::NotLeader), "03 0800000000000000 0400000000000000 01"),
        (refused(ForwardRefusal::StorageFull), "03 0800000000000000 0400000000000000 03"),
        (PeerMessage::Read { incarnation, id, lease: true }, "04 0800000000000000 0300000000000000 01"),
        (
            PeerMessage::ReadResponse { incarnation, id, index: Some(index) },
            "05 0800000000000000 0300000000000000 01 0500000000000000",
        ),
        (
            PeerMessage::ReadResponse { incarnation, id, index: None },
            "05 0800000000000000 0300000000000000 00 0000000000000000",
        ),
        (
            PeerMessage::Chunk { mark, total: 10, offset: 5 },
            "06 0a00000000000000 0500000000000000 0900000000000000 0700000000000000 0200000000000000
             01 02000000 0100000000000000 0200000000000000 00000000 00000000 00000000",
        ),
        (PeerMessage::ChunkAck { index, offset: 6 }, "07 0500000000000000 0600000000000000"),
        (PeerMessage::StoreQuery, "0a"),
        (PeerMessage::Applied(index), "14 0500000000000000"),
        (PeerMessage::Hello, "0b 68656c6c6f206f6620636c7573746572 02 00000000000000000000000000000000"),
        (PeerMessage::Readmit { lost: StoreId(9) }, "0e 09000000000000000000000000000000"),
        (PeerMessage::SnapshotDelegated { to: node, least: index }, "0c 0500000000000000 0500000000000000"),
        (progress(TransferProgress::InProgress), "0d 0500000000000000 01 0000000000000000"),
        (progress(TransferProgress::Sent(index)), "0d 0500000000000000 02 0500000000000000"),
        (progress(TransferProgress::Failed), "0d 0500000000000000 03 0000000000000000"),
        (
            verdict(StoreVerdict::Bootstrapping),
            "0b 08000000000000000000000000000000 01 00000000000000000000000000000000",
        ),
        (
            verdict(StoreVerdict::KnownBy(StoreId(9))),
            "0b 08000000000000000000000000000000 02 09000000000000000000000000000000",
        ),
        (
            verdict(StoreVerdict::Awaited),
            "0b 08000000000000000000000000000000 03 00000000000000000000000000000000",
        ),
        (
            verdict(StoreVerdict::Unknown { as_of: index }),
            "0b 08000000000000000000000000000000 04 05000000000000000000000000000000",
        ),
        (
            verdict(StoreVerdict::KnownSince { as_of: index }),
            "0b 08000000000000000000000000000000 05 05000000000000000000000000000000",
        ),
    ]
}

/// The prefix of every admin request: the kind, the generation, the incarnation and the sequence
/// number.
const ADMIN: &str = "08 0700000000000000 0200000000000000 0800000000000000 0400000000000000";

/// A failure means that old and new builds are incompatible. Raise `PROTOCOL_VERSION`, and add the
/// new bytes beside the old bytes.
#[test]
fn encoding_protocol_version_1_matches_golden_bytes() {
    assert_eq!(
        PROTOCOL_VERSION, 1,
        "the bytes above are those of version 1"
    );
    for (message, golden) in golden() {
        let golden = match &message {
            PeerMessage::AdminRequest {
                request: AdminRequest::Replace { .. },
                ..
            } => {
                format!("{ADMIN} 05 0000000000000000 {golden}")
            }
            PeerMessage::AdminRequest { .. } => format!("{ADMIN} {golden}"),
            _ => golden.to_owned(),
        };
        let golden: String = golden.split_whitespace().collect();
        let golden = format!("{}{STORE_BYTES}{}", &golden[..2], &golden[2..]);
        let head = encode_head(&message);
        assert_eq!(format!("{head:x}"), golden, "{message:?}");
        assert_eq!(decode_head(head), Ok((STORE, message)));
    }
    // Every kind that the decoder knows has golden bytes.
    for kind in 0..SEPARATE_HEADER {
        let noise = Bytes::from([&[kind][..], &[0; 100]].concat());
        let is_known = decode_head(noise) != Err(MessageError("unknown kind of PeerMessage"));
        let has_golden_bytes = golden()
            .iter()
            .any(|(message, _)| encode_head(message)[0] == kind);
        assert_eq!(is_known, has_golden_bytes, "kind {kind}");
        assert!(!is_known || kind != 19, "kind 19 is a bundle between hosts");
    }
}

/// Returns the frame head of a message without an attachment.
fn encode_head(message: &PeerMessage<TestMessage>) -> Bytes {
    message
        .to_frame(STORE, Attachment::default(), &mut BytesMut::new())
        .head
}

fn decode_head(head: Bytes) -> Result<(StoreId, PeerMessage<TestMessage>), MessageError> {
    PeerMessage::from_frame(Frame {
        head,
        body: Bytes::new(),
    })
    .map(|(store, message, _)| (store, message))
}

/// Decodes a head that is given in hexadecimal digits, without the store ID.
fn decode_digits(digits: &str) -> Result<PeerMessage<TestMessage>, MessageError> {
    let (kind, fields) = digits.split_at(2);
    let (_, message) = decode_head(hex(&format!("{kind} {STORE_BYTES} {fields}")))?;
    Ok(message)
}

#[test]
fn further_byte_is_rejected_unless_last_field_is_open_ended() {
    for (message, _) in golden() {
        let is_open_ended = matches!(
            message,
            PeerMessage::Engine(_)
                | PeerMessage::PayloadSchema(_)
                | PeerMessage::AdminRequestEnded {
                    outcome: AdminOutcome::Refused(_),
                    ..
                }
                | PeerMessage::AdminRequest {
                    request: AdminRequest::AddLearner { .. } | AdminRequest::SetAddress { .. },
                    ..
                }
        );
        let longer = [&encode_head(&message)[..], b"x"].concat();
        assert_eq!(
            decode_head(longer.into()).is_ok(),
            is_open_ended,
            "{message:?}"
        );
    }
}

#[test]
fn unusual_flags_and_unused_fields_are_accepted() {
    let version = "0b 76657273696f6e206f66206e6f64653a 02 01000000 02000000";
    let members = "01 00000000 00000000 00000000 00000000";
    let read = "0800000000000000 0300000000000000";
    let checksum = "0b 7374617465206f6620666f756e646572 02";
    for (unusual, usual) in [
        (format!("04 {read} 03"), format!("04 {read} 01")),
        (
            format!("05 {read} 03 0500000000000000"),
            format!("05 {read} 01 0500000000000000"),
        ),
        (
            format!("05 {read} 00 0500000000000000"),
            format!("05 {read} 00 0000000000000000"),
        ),
        (
            format!("{version} 030200ff 04000000"),
            format!("{version} 01010101 00000000"),
        ),
        (
            format!("{checksum} 0500000000000000 0600000000000000"),
            format!("{checksum} 0000000000000000 0000000000000000"),
        ),
        (
            format!("{ADMIN} 06 0500000000000000"),
            format!("{ADMIN} 06 0000000000000000"),
        ),
        (
            format!("{ADMIN} 05 0500000000000000 {members}"),
            format!("{ADMIN} 05 0000000000000000 {members}"),
        ),
    ] {
        assert_eq!(
            decode_digits(&unusual).unwrap(),
            decode_digits(&usual).unwrap(),
            "{unusual}"
        );
    }
}

#[test]
fn invalid_fields_are_rejected() {
    for digits in [
        "0d 0500000000000000 01 0500000000000000",
        "0b 08000000000000000000000000000000 01 09000000000000000000000000000000",
        "0b 08000000000000000000000000000000 04 05000000000000000100000000000000",
        "0b 68656c6c6f206f6620636c7573746572 02 01000000000000000000000000000000",
        "0b 737461746573206f662073746f72653a 01 00000000000000000000000000000000",
        &format!("{ADMIN} 01 0500000000000000 ff"),
        &format!("{ADMIN} 06 0500000000000000 32"),
    ] {
        assert!(decode_digits(digits).is_err(), "{digits}");
    }
}

#[test]
fn unsupported_release_is_recognized_by_three_messages_only() {
    let is_unsupported = |message: &PeerMessage<TestMessage>, body: &'static [u8]| {
        message.is_of_unsupported_release(&Bytes::from_static(body).into())
    };
    for (message, _) in golden() {
        let needs_body = matches!(
            message,
            PeerMessage::Version { .. } | PeerMessage::StoreVerdict { .. }
        );
        assert_eq!(is_unsupported(&message, b""), needs_body, "{message:?}");
        assert!(!is_unsupported(&message, b"x"), "{message:?}");
    }
    let response_to_clock_query =
        decode_digits("05 0800000000000000 0300000000000080 00 0000000000000000");
    assert!(is_unsupported(&response_to_clock_query.unwrap(), b""));
}

#[test]
fn seal_single_entry_does_not_copy_body() {
    let body = Bytes::from_static(b"a command");
    let mut entry = Entry::new(
        EntryKind::Commands,
        1,
        ProposalId::default(),
        LogTime(9),
        body.clone(),
    );
    entry.index = Index(5);
    for message in [
        PeerMessage::Engine(TestMessage(5)),
        PeerMessage::Forward {
            generation: Generation::ZERO,
        },
    ] {
        let frame = message.to_frame(STORE, Attachment::of(&entry), &mut BytesMut::new());
        let mut head = encode_head(&message).to_vec();
        head[0] |= 0x80;
        head.extend(record::header(&entry));
        assert_eq!(
            (&frame.head[..], frame.body.as_ptr()),
            (&head[..], body.as_ptr())
        );
        let (store, read, attachment) = PeerMessage::from_frame(frame).unwrap();
        let mut entries = Vec::new();
        attachment.entries(&mut entries).unwrap();
        assert_eq!(
            (store, read, &entries[..]),
            (STORE, message, &[entry.clone()][..])
        );
        assert_eq!(entries[0].body.as_ptr(), body.as_ptr());
    }
    let damaged = Attachment::with_header(record::header(&entry), Bytes::from_static(b"a c0mmand"));
    assert!(damaged.entries(&mut Vec::new()).is_err());
    let short = Attachment::with_header(record::header(&entry), Bytes::from_static(b"a comman"));
    assert!(short.entries(&mut Vec::new()).is_err());
    let chunk = PeerMessage::<TestMessage>::ChunkAck {
        index: Index(1),
        offset: 1,
    };
    let frame = chunk.to_frame(STORE, Attachment::of(&entry), &mut BytesMut::new());
    assert_eq!(
        PeerMessage::<TestMessage>::from_frame(frame),
        Err(MessageError("this kind of message has no entries"))
    );
}

#[test]
fn open_truncated_head_never_yields_original_message() {
    for (message, _) in golden() {
        let head = encode_head(&message);
        for cut in 0..head.len() {
            // A truncated string still decodes, as a different message.
            let read = decode_head(head.slice(..cut)).map(|(_, read)| read);
            assert_ne!(read.as_ref(), Ok(&message), "cut at {cut}");
        }
    }
}

/// No corrupted byte causes a panic, or a message that is much larger than its frame.
#[test]
fn open_corrupted_byte_yields_error_or_bounded_message() {
    for (message, _) in golden() {
        let head = encode_head(&message);
        for at in 0..head.len() {
            for value in 0..=u8::MAX {
                let mut damaged = BytesMut::from(&head[..]);
                damaged[at] = value;
                if let Ok((_, read)) = decode_head(damaged.freeze()) {
                    // Invalid text grows by its replacement characters.
                    assert!(encode_head(&read).len() <= 3 * head.len());
                }
            }
        }
    }
}

#[test]
fn open_arbitrary_bytes_never_panics() {
    for kind in 0..=255_u8 {
        for len in 0..64 {
            let mut bytes = vec![0xff; len];
            bytes.insert(0, kind);
            let _ = decode_head(bytes.into());
        }
    }
}
