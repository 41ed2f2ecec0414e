//! The encoding of a [`PeerMessage`] as a frame. `transport-tcp/FORMAT.md` is the specification.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Encoding, Padded, Rest, Variants, ZeroIsNone, Zeros};
use quorate_consensus_api::{
    Frame, Incarnation, Message, MessageError, ReadId, SnapshotMark, StoreId, Time, Wire, wire,
};

use crate::message::attachment::Attachment;
use crate::message::peer_message::subject::Subject;
use crate::message::peer_message::{
    ClockMessage, ClockReading, ForwardRefusal, PeerMessage, ProbeId, TransferProgress,
};
use crate::message::placement::{self, PlacementMessage};

/// Flag in the first byte of a frame's head: the head ends with the first entry's header, and the
/// frame's body begins with that entry's body.
pub(super) const SEPARATE_HEADER: u8 = 0x80;

// The kinds that have no row in the table.
const READ: u8 = 4;
const VERDICT: u8 = 11;
const CLOCK_READING: u8 = 15;

/// The last byte of a clock query, where a read has its flag `lease`.
const CLOCK_QUERY: u8 = 2;
/// Bit that is set in the time of a clock query, and in no read ID.
const CLOCK_QUERY_BIT: u64 = 1 << 63;

// The messages about checksums have the form of the states of these stores. Release 0.1.3 ignores
// the states of an unknown store, so a node can send them before it knows its peer's version.
const CHECKSUM_QUERY: StoreId = StoreId(u128::from_le_bytes(*b"checksums wanted"));
const CHECKSUMS: StoreId = StoreId(u128::from_le_bytes(*b"checksums listed"));

/// The end of a version. Release 0.1.3 withholds leader placement, health queries and the path for
/// large frames unless the first three bytes are 1. It ignores the other bytes.
const VERSION_END: [u8; 7] = [1, 1, 1, 0, 0, 0, 0];

wire!(enum PeerMessage<M: Message> {
    1 => Engine { 0: message as EngineMessage },
    2 => Forward { generation },
    3 => ForwardRefused { incarnation, sequence, reason },
    5 => ReadResponse { incarnation, id, index as Padded },
    6 => Chunk { total, offset, mark as MarkFields },
    7 => ChunkAck { index, offset },
    8 => AdminRequest { generation, incarnation, sequence, request },
    9 => AdminRequestEnded { incarnation, sequence, outcome },
    10 => StoreQuery {},
    12 => SnapshotDelegated { to, least },
    13 => SnapshotProgress { to, progress },
    14 => Readmit { lost },
    16 => MembersWanted {},
    17 => Members { 0: members as Rest },
    18 => PayloadSchema { 0: schema as Rest },
    // Kind 19 is a bundle between hosts.
    20 => Applied { 0: index },
    23 => HealthQuery { check_id },
    24 => HealthReport { check_id },
    25 => Probe { 0: id },
    26 => ProbeAck { 0: id },
    27 => Impaired { 0: impairment },
    28 => InTransit { 0: index },
    29 => DecodeQuery { 0: id },
    30 => DecodeAnswer { 0: id },
    31 => Outcomes {},
} put(out) {
    Self::Read { incarnation, id, lease } => {
        incarnation.put(out);
        id.put(out);
        lease.put(out);
        READ
    }
    Self::Clocks(ClockMessage::Query { incarnation, asked }) => {
        incarnation.put(out);
        (asked.0 | CLOCK_QUERY_BIT).put(out);
        CLOCK_QUERY.put(out);
        READ
    }
    Self::Clocks(ClockMessage::Reading { incarnation, asked, reading }) => {
        incarnation.put(out);
        asked.put(out);
        reading.put(out);
        CLOCK_READING
    }
    Self::StoreVerdict { asked, verdict } => put_verdict(Subject::Store(*asked), verdict, out),
    Self::Hello => put_verdict(Subject::Hello, &[0_u8; 16], out),
    Self::StateChecksum => put_verdict(Subject::StateChecksum, &[0_u8; 16], out),
    Self::DurableStates { of } => put_verdict(Subject::DurableStates, of, out),
    Self::ChecksumQuery => put_verdict(Subject::DurableStates, &CHECKSUM_QUERY, out),
    Self::Checksums => put_verdict(Subject::DurableStates, &CHECKSUMS, out),
    Self::Version { version, asks } => {
        Subject::Version.put(out);
        version.put(out);
        asks.put(out);
        VERSION_END.put(out);
        VERDICT
    }
    Self::Placement(message) => message.put_fields(out),
} take(from) {
    READ => take_read(from)?,
    CLOCK_READING => Self::Clocks(ClockMessage::Reading {
        incarnation: Wire::take(from)?,
        asked: Wire::take(from)?,
        reading: Wire::take(from)?,
    }),
    VERDICT => take_verdict(from)?,
    kind @ (placement::REPORT | placement::FROM_LEADER) => {
        Self::Placement(PlacementMessage::take_fields(kind, from)?)
    }
});

wire!(enum ForwardRefusal {
    1 => NotLeader {},
    3 => StorageFull {},
    4 => TooLarge { bytes, bytes_max },
});

wire!(ProbeId {
    incarnation,
    number
});

wire!(enum TransferProgress {
    1 + Zeros<8> => InProgress {},
    2 => Sent { 0: upto },
    3 + Zeros<8> => Failed {},
});

wire!(ClockReading { wall, log as ZeroIsNone });

/// The encoding of a [`SnapshotMark`] at the end of a message.
struct MarkFields;

wire!(MarkFields for SnapshotMark { index, generation, membership as Rest });

/// The engine's own encoding of its message, which takes up the rest of the head.
struct EngineMessage;

impl<M: Message> Encoding<M> for EngineMessage {
    fn put(message: &M, out: &mut BytesMut) {
        message.encode(out);
    }

    fn take(from: &mut Bytes) -> Result<M, MessageError> {
        M::decode(std::mem::take(from))
    }
}

impl<M: Message> PeerMessage<M> {
    /// Encodes this message and its attachment as a frame from `store`. `out` is a scratch buffer.
    pub(crate) fn to_frame(
        &self,
        store: StoreId,
        attachment: Attachment,
        out: &mut BytesMut,
    ) -> Frame {
        let kind_at = out.len();
        0_u8.put(out);
        store.put(out);
        let mut kind = self.put_fields(out);
        if attachment.has_header() {
            kind |= SEPARATE_HEADER;
        }
        out[kind_at] = kind;
        let body = attachment.split(out);
        Frame {
            head: out.split().freeze(),
            body,
        }
    }

    /// Decodes a frame into the sender's store ID, the message and its attachment.
    pub(crate) fn from_frame(
        Frame { mut head, body }: Frame,
    ) -> Result<(StoreId, Self, Attachment), MessageError> {
        let kind = u8::take(&mut head)?;
        let store = StoreId::take(&mut head)?;
        if kind & SEPARATE_HEADER == 0 {
            return Ok((store, Self::decode(kind, head)?, body.into()));
        }
        let header = *head
            .last_chunk()
            .ok_or(MessageError("the header of its entry is cut short"))?;
        head.truncate(head.len() - header.len());
        match Self::decode(kind & !SEPARATE_HEADER, head)? {
            message @ (Self::Engine(_) | Self::Forward { .. }) => {
                Ok((store, message, Attachment::with_header(header, body)))
            }
            _ => Err(MessageError("this kind of message has no entries")),
        }
    }

    /// Returns whether only a release before 0.1.3 sends this message with `attachment`.
    pub(crate) fn is_of_unsupported_release(&self, attachment: &Attachment) -> bool {
        match self {
            // Not a `StoreQuery`, which supported releases also send without a hello.
            Self::Version { .. } | Self::StoreVerdict { .. } => attachment.len() == 0,
            // Release 0.1.0 sends no version, but responds to a clock query as to a read.
            Self::ReadResponse { id, .. } => id.0 & CLOCK_QUERY_BIT != 0,
            _ => false,
        }
    }

    /// Decodes the message of `kind`, which must take up all of `fields`.
    fn decode(kind: u8, mut fields: Bytes) -> Result<Self, MessageError> {
        let message = Self::take_fields(kind, &mut fields)?;
        if fields.is_empty() {
            Ok(message)
        } else {
            Err(MessageError("bytes are left over"))
        }
    }
}

/// Decodes a read or a clock query.
fn take_read<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    let incarnation = Incarnation::take(from)?;
    let id = ReadId::take(from)?;
    Ok(match u8::take(from)? {
        CLOCK_QUERY => PeerMessage::Clocks(ClockMessage::Query {
            incarnation,
            asked: Time(id.0 & !CLOCK_QUERY_BIT),
        }),
        lease => PeerMessage::Read {
            incarnation,
            id,
            lease: lease != 0,
        },
    })
}

/// Appends the fields of a message that has the kind of a store verdict, and returns that kind.
fn put_verdict(subject: Subject, fields: &impl Wire, out: &mut BytesMut) -> u8 {
    subject.put(out);
    fields.put(out);
    VERDICT
}

/// Decodes a message that has the kind of a store verdict.
fn take_verdict<M>(from: &mut Bytes) -> Result<PeerMessage<M>, MessageError> {
    Ok(match Subject::take(from)? {
        Subject::Store(asked) => PeerMessage::StoreVerdict {
            asked,
            verdict: Wire::take(from)?,
        },
        Subject::Hello => {
            Zeros::<16>::take(from)?;
            PeerMessage::Hello
        }
        Subject::StateChecksum => {
            <[u8; 16]>::take(from)?;
            PeerMessage::StateChecksum
        }
        Subject::DurableStates => match StoreId::take(from)? {
            CHECKSUM_QUERY => PeerMessage::ChecksumQuery,
            CHECKSUMS => PeerMessage::Checksums,
            of => PeerMessage::DurableStates { of },
        },
        Subject::Version => {
            let version = Wire::take(from)?;
            let asks = u8::take(from)? & 1 != 0;
            <[u8; VERSION_END.len()]>::take(from)?;
            PeerMessage::Version { version, asks }
        }
    })
}
