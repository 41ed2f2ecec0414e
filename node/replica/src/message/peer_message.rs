//! [`PeerMessage`]: the messages between nodes, which also carry those of the engines.

mod clocks;
mod verdict;
mod version;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{
    Frame, Generation, Incarnation, Index, Lane, Membership, Message, MessageError, NodeId, PayloadSchema,
    ReadId, SnapshotMark, StoreId,
};

use crate::cluster_version::ClusterVersion;
use crate::message::admin_request::{AdminOutcome, AdminRequest};
use crate::message::attachment::Attachment;
pub(crate) use crate::message::peer_message::clocks::{ClockMessage, ClockReading};
pub(crate) use crate::message::peer_message::verdict::StoreVerdict;
use crate::message::placement::PlacementMessage;
use crate::message::state_checksum::StateChecksum;

/// Flag in the first byte of a frame's head: the head ends with the first entry's header, and the frame's body begins with that entry's
/// body.
const SEPARATE_HEADER: u8 = 0x80;

/// A message between nodes. A frame's head begins with the message kind (1 byte) and the sender's store ID. A member's message is accepted
/// only from the store that the membership records for the member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PeerMessage<M> {
    /// A message of the engine, with or without entries.
    Engine(M),
    /// A proposal that is forwarded to the leader of `generation`. No other node may accept it.
    Forward { generation: Generation },
    /// A forwarded proposal was not accepted, and never will be.
    ForwardRefused { incarnation: Incarnation, sequence: u64, reason: ForwardRefusal },
    /// Requests a read index from the leader. With `lease`, the leader may use its lease.
    Read { incarnation: Incarnation, id: ReadId, lease: bool },
    /// The response to a `Read`. `index` is `None` if the read was rejected.
    ReadResponse { incarnation: Incarnation, id: ReadId, index: Option<Index> },
    /// A clock query or its response.
    Clocks(ClockMessage),
    /// An admin request for the leader of `generation`. No other node may accept it.
    AdminRequest { generation: Generation, incarnation: Incarnation, sequence: u64, request: AdminRequest },
    /// The outcome of an `AdminRequest`.
    AdminRequestEnded { incarnation: Incarnation, sequence: u64, outcome: AdminOutcome },
    /// A chunk of a snapshot of `total` bytes.
    Chunk { mark: SnapshotMark, total: u64, offset: u64 },
    /// Acknowledges the snapshot at `index` up to `offset`. `offset` equals the total length once the snapshot is installed.
    ChunkAck { index: Index, offset: u64 },
    /// The leader asks a follower to send its newest snapshot to `to`, if that snapshot reaches index `least`.
    SnapshotDelegated { to: NodeId, least: Index },
    /// A follower reports the progress of a delegated snapshot transfer to `to`.
    SnapshotProgress { to: NodeId, progress: TransferProgress },
    /// Asks which store the receiver has recorded for the sender. The attachment is a [hello](crate::message::hello).
    StoreQuery,
    /// The response of a node that has no verdict. It carries only a hello. Versions before 0.1.2 drop it.
    Hello,
    /// The response to a [`StoreQuery`](Self::StoreQuery) or to any other message from the store `asked`. The attachment is a hello.
    StoreVerdict { asked: StoreId, verdict: StoreVerdict },
    /// A store that replaces the damaged store `lost` requests readmission.
    Readmit { lost: StoreId },
    /// The sender's version. `asks` requests the receiver's version. `schema` is the digest of the sender's command schema, or 0 if that is
    /// unknown. Release 0.1.0 reads this message as a verdict for another store, and drops it. `supports_placement` says whether the
    /// sender can decode a [`Placement`](Self::Placement), and `supports_health` whether it responds to a [`HealthQuery`](Self::HealthQuery).
    Version {
        version: ClusterVersion,
        asks: bool,
        schema: u32,
        supports_placement: bool,
        supports_health: bool,
    },
    /// The checksum of the sender's initial state. Release 0.1.0 reads this message as a verdict for another store, and drops it.
    StateChecksum(StateChecksum),
    /// Durable states of the store `of`, in the body. For the sender's own store, they are its history. For another store, the body is the
    /// highest state that the sender has seen.
    DurableStates { of: StoreId },
    /// Requests the members' addresses. Release 0.1.0 cannot decode it, so it is sent only to nodes that have reported their version.
    MembersWanted,
    /// The response to `MembersWanted`: the members with their addresses.
    Members(Membership),
    /// The sender's command schema. It is sent to a member that has reported its version and has a different schema.
    PayloadSchema(PayloadSchema),
    /// A learner's applied index, for its leader. It is sent only in a cluster with an ID, because earlier versions cannot decode it.
    Applied(Index),
    /// A message of leader placement.
    Placement(PlacementMessage),
    /// Requests the receiver's report for the health check `survey`.
    HealthQuery { survey: u64 },
    /// The response to a `HealthQuery`. The attachment is a [`MemberReport`](crate::MemberReport).
    HealthReport { survey: u64 },
}

/// A peer message that does not come from the engine.
pub(crate) type NodeMessage = PeerMessage<NoMessage>;

/// The uninhabited engine message type of a [`NodeMessage`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum NoMessage {}

impl Message for NoMessage {
    fn lane(&self) -> Lane {
        match *self {}
    }

    fn encode(&self, _: &mut BytesMut) {
        match *self {}
    }

    fn decode(_: Bytes) -> Result<Self, MessageError> {
        Err(MessageError("an engine message was not expected"))
    }
}

/// The progress of a snapshot that a follower sends on behalf of a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TransferProgress {
    /// The snapshot is being sent.
    InProgress,
    /// The snapshot has arrived, and covers the log up to this index.
    Sent(Index),
    /// The transfer has failed.
    Failed,
}

/// The reason why a forwarded proposal was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum ForwardRefusal {
    NotLeader = 1,
    ClockAhead = 2,
    StorageFull = 3,
}

impl<M: Message> PeerMessage<M> {
    pub(crate) fn lane(&self) -> Lane {
        match self {
            Self::Engine(message) => message.lane(),
            Self::Forward { .. } => Lane::Data,
            Self::Chunk { .. } => Lane::Bulk,
            Self::ForwardRefused { .. }
            | Self::AdminRequest { .. }
            | Self::AdminRequestEnded { .. }
            | Self::Read { .. }
            | Self::ReadResponse { .. }
            | Self::Clocks(_)
            | Self::ChunkAck { .. }
            | Self::SnapshotDelegated { .. }
            | Self::SnapshotProgress { .. }
            | Self::StoreQuery
            | Self::Hello
            | Self::StoreVerdict { .. }
            | Self::Readmit { .. }
            | Self::MembersWanted
            | Self::Applied(_)
            | Self::Placement(_)
            | Self::HealthQuery { .. }
            | Self::HealthReport { .. }
            | Self::Members(_)
            | Self::PayloadSchema(_)
            | Self::StateChecksum(_)
            | Self::DurableStates { .. }
            | Self::Version { .. } => Lane::Control,
        }
    }

    /// Returns whether the message concerns only versions or addresses. Such messages are accepted before the handshake.
    pub(crate) const fn is_discovery(&self) -> bool {
        matches!(self, Self::Version { .. } | Self::PayloadSchema(_) | Self::MembersWanted | Self::Members(_))
    }

    /// Returns the first byte of the encoding. Messages that are encoded as a verdict share kind 11.
    const fn kind(&self) -> u8 {
        match self {
            Self::Engine(_) => 1,
            Self::Forward { .. } => 2,
            Self::ForwardRefused { .. } => 3,
            Self::Read { .. } => 4,
            Self::ReadResponse { .. } => 5,
            Self::Chunk { .. } => 6,
            Self::ChunkAck { .. } => 7,
            Self::Clocks(message) => message.kind(),
            Self::AdminRequest { .. } => 8,
            Self::AdminRequestEnded { .. } => 9,
            Self::StoreQuery => 10,
            Self::StoreVerdict { .. }
            | Self::Version { .. }
            | Self::StateChecksum(_)
            | Self::Hello
            | Self::DurableStates { .. } => 11,
            Self::SnapshotDelegated { .. } => 12,
            Self::SnapshotProgress { .. } => 13,
            Self::Readmit { .. } => 14,
            Self::MembersWanted => 16,
            Self::Members(_) => 17,
            Self::PayloadSchema(_) => 18,
            // 19 is a bundle between hosts.
            Self::Applied(_) => 20,
            Self::Placement(message) => message.kind(),
            Self::HealthQuery { .. } => 23,
            Self::HealthReport { .. } => 24,
        }
    }

    /// Encodes this message and its attachment as a frame from `store`. `out` is a scratch buffer.
    pub(crate) fn to_frame(&self, store: StoreId, attachment: Attachment, out: &mut BytesMut) -> Frame {
        out.put_u8(self.kind() | if attachment.has_header() { SEPARATE_HEADER } else { 0 });
        out.put_u128_le(store.0);
        self.encode(out);
        let body = attachment.split(out);
        Frame { head: out.split().freeze(), body }
    }

    fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Engine(message) => message.encode(out),
            Self::Forward { generation } => {
                generation.encode(out);
            }
            Self::ForwardRefused { incarnation, sequence, reason } => {
                out.put_u64_le(incarnation.0);
                out.put_u64_le(*sequence);
                out.put_u8(*reason as u8);
            }
            Self::Read { incarnation, id, lease } => {
                out.put_u64_le(incarnation.0);
                out.put_u64_le(id.0);
                out.put_u8(u8::from(*lease));
            }
            Self::ReadResponse { incarnation, id, index } => {
                out.put_u64_le(incarnation.0);
                out.put_u64_le(id.0);
                out.put_u8(u8::from(index.is_some()));
                out.put_u64_le(index.unwrap_or_default().0);
            }
            Self::Chunk { mark, total, offset } => {
                out.put_u64_le(*total);
                out.put_u64_le(*offset);
                out.put_u64_le(mark.index.0);
                mark.generation.encode(out);
                out.put_slice(&mark.membership.encode());
            }
            Self::ChunkAck { index, offset } => {
                out.put_u64_le(index.0);
                out.put_u64_le(*offset);
            }
            Self::AdminRequest { generation, incarnation, sequence, request } => {
                generation.encode(out);
                out.put_u64_le(incarnation.0);
                out.put_u64_le(*sequence);
                request.encode(out);
            }
            Self::AdminRequestEnded { incarnation, sequence, outcome } => {
                out.put_u64_le(incarnation.0);
                out.put_u64_le(*sequence);
                outcome.encode(out);
            }
            Self::SnapshotDelegated { to, least } => {
                out.put_u64_le(to.0);
                out.put_u64_le(least.0);
            }
            Self::SnapshotProgress { to, progress } => {
                out.put_u64_le(to.0);
                put_progress(out, *progress);
            }
            Self::StoreQuery | Self::MembersWanted => {}
            Self::Members(members) => out.put_slice(&members.encode()),
            Self::PayloadSchema(schema) => out.put_slice(&schema.encode()),
            Self::Applied(index) => out.put_u64_le(index.0),
            Self::HealthQuery { survey } | Self::HealthReport { survey } => out.put_u64_le(*survey),
            Self::Clocks(message) => message.encode(out),
            Self::Placement(message) => message.encode(out),
            Self::Readmit { lost } => out.put_u128_le(lost.0),
            Self::StoreVerdict { asked, verdict } => {
                out.put_u128_le(asked.0);
                verdict::put(out, *verdict);
            }
            Self::Hello => version::put_hello(out),
            Self::StateChecksum(state) => version::put_state(out, *state),
            Self::DurableStates { of } => version::put_store(out, *of),
            Self::Version { version, asks, schema, supports_placement, supports_health } => {
                version::put(out, *version, [*asks, *supports_placement, *supports_health], *schema);
            }
        }
    }

    /// Decodes a frame into the sender's store ID, the message and its attachment.
    pub(crate) fn from_frame(
        Frame { mut head, body }: Frame,
    ) -> Result<(StoreId, Self, Attachment), MessageError> {
        let kind = head.try_get_u8()?;
        let store = StoreId(head.try_get_u128_le()?);
        if kind & SEPARATE_HEADER == 0 {
            return Ok((store, Self::decode(kind, head)?, body.into()));
        }
        let header = *head.last_chunk().ok_or(MessageError("the header of its entry is cut short"))?;
        head.truncate(head.len() - header.len());
        match Self::decode(kind & !SEPARATE_HEADER, head)? {
            message @ (Self::Engine(_) | Self::Forward { .. }) => {
                Ok((store, message, Attachment::with_header(header, body)))
            }
            _ => Err(MessageError("this kind of message has no entries")),
        }
    }

    fn decode(kind: u8, mut head: Bytes) -> Result<Self, MessageError> {
        let from = &mut head;
        let message = match kind {
            1 => return Ok(Self::Engine(M::decode(head)?)),
            2 => Self::Forward { generation: Generation::decode(from)? },
            3 => Self::ForwardRefused {
                incarnation: Incarnation(from.try_get_u64_le()?),
                sequence: from.try_get_u64_le()?,
                reason: get_refusal(from)?,
            },
            4 => clocks::get_read(from)?,
            5 => clocks::get_read_response(from)?,
            6 => {
                let (total, offset) = (from.try_get_u64_le()?, from.try_get_u64_le()?);
                let (index, generation) = (Index(from.try_get_u64_le()?), Generation::decode(from)?);
                let membership = Membership::decode(from).map_err(|_| MessageError("not a membership"))?;
                return Ok(Self::Chunk {
                    mark: SnapshotMark { index, generation, membership },
                    total,
                    offset,
                });
            }
            7 => Self::ChunkAck { index: Index(from.try_get_u64_le()?), offset: from.try_get_u64_le()? },
            8 => {
                let (generation, incarnation) =
                    (Generation::decode(from)?, Incarnation(from.try_get_u64_le()?));
                let sequence = from.try_get_u64_le()?;
                let request = AdminRequest::decode(head)?;
                return Ok(Self::AdminRequest { generation, incarnation, sequence, request });
            }
            9 => {
                let (incarnation, sequence) = (Incarnation(from.try_get_u64_le()?), from.try_get_u64_le()?);
                return Ok(Self::AdminRequestEnded {
                    incarnation,
                    sequence,
                    outcome: AdminOutcome::decode(head)?,
                });
            }
            10 => Self::StoreQuery,
            11 => match StoreId(from.try_get_u128_le()?) {
                version::VERSION_MARK => version::get(from)?,
                version::STATE_CHECKSUM_MARK => version::get_state(from)?,
                version::DURABLE_STATES_MARK => version::get_store(from)?,
                version::HELLO_MARK => version::get_hello(from)?,
                asked => Self::StoreVerdict { asked, verdict: verdict::get(from)? },
            },
            12 => Self::SnapshotDelegated {
                to: NodeId(from.try_get_u64_le()?),
                least: Index(from.try_get_u64_le()?),
            },
            13 => {
                Self::SnapshotProgress { to: NodeId(from.try_get_u64_le()?), progress: get_progress(from)? }
            }
            14 => Self::Readmit { lost: StoreId(from.try_get_u128_le()?) },
            15 => clocks::get_reading(from)?,
            16 => Self::MembersWanted,
            17 => {
                let members = Membership::decode(from).map_err(|_| MessageError("not a membership"))?;
                return Ok(Self::Members(members));
            }
            18 => return Ok(Self::PayloadSchema(PayloadSchema::decode(from))),
            20 => Self::Applied(Index(from.try_get_u64_le()?)),
            21 => Self::Placement(PlacementMessage::decode_report(from)?),
            22 => Self::Placement(PlacementMessage::decode_from_leader(from)?),
            23 => Self::HealthQuery { survey: from.try_get_u64_le()? },
            24 => Self::HealthReport { survey: from.try_get_u64_le()? },
            _ => return Err(MessageError("unknown kind")),
        };
        if from.has_remaining() { Err(MessageError("bytes are left over")) } else { Ok(message) }
    }
}

fn get_refusal(from: &mut Bytes) -> Result<ForwardRefusal, MessageError> {
    match from.try_get_u8()? {
        1 => Ok(ForwardRefusal::NotLeader),
        2 => Ok(ForwardRefusal::ClockAhead),
        3 => Ok(ForwardRefusal::StorageFull),
        _ => Err(MessageError("unknown reason")),
    }
}

fn put_progress(out: &mut BytesMut, progress: TransferProgress) {
    let (kind, upto) = match progress {
        TransferProgress::InProgress => (1, Index::ZERO),
        TransferProgress::Sent(upto) => (2, upto),
        TransferProgress::Failed => (3, Index::ZERO),
    };
    out.put_u8(kind);
    out.put_u64_le(upto.0);
}

fn get_progress(from: &mut Bytes) -> Result<TransferProgress, MessageError> {
    match (from.try_get_u8()?, Index(from.try_get_u64_le()?)) {
        (1, Index::ZERO) => Ok(TransferProgress::InProgress),
        (2, upto) => Ok(TransferProgress::Sent(upto)),
        (3, Index::ZERO) => Ok(TransferProgress::Failed),
        _ => Err(MessageError("an unknown report on a snapshot")),
    }
}

#[cfg(test)]
mod tests;
