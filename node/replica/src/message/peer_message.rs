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
use crate::message::given_state::GivenState;
pub(crate) use crate::message::peer_message::clocks::{ClockMessage, ClockReading};
pub(crate) use crate::message::peer_message::verdict::StoreVerdict;

/// Set in the first byte of a head that ends with the header of the first entry. The frame's body begins with that entry's body.
const HEADER_APART: u8 = 0x80;

/// A message between nodes. The first byte of a frame's head is its kind. Then comes the sender's disk, because a member's message counts
/// only if it comes from the disk that the membership records for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PeerMessage<M> {
    /// A message of the engine, with or without entries.
    Engine(M),
    /// An entry for the leader of this generation, and for no other node.
    Forward { generation: Generation },
    /// A forwarded entry was not taken, and never will be.
    ForwardRefused { incarnation: Incarnation, sequence: u64, reason: ForwardRefusal },
    /// Asks the leader for a read index, for a read of this incarnation; from the leader's lease, if `lease` is set.
    Read { incarnation: Incarnation, id: ReadId, lease: bool },
    /// The index for that read of that incarnation; `None` if it was refused.
    ReadAnswer { incarnation: Incarnation, id: ReadId, index: Option<Index> },
    /// A question or an answer about clocks.
    Clocks(ClockMessage),
    /// An operator's admin request, for the leader of this generation, and for no other node.
    AdminRequest { generation: Generation, incarnation: Incarnation, sequence: u64, request: AdminRequest },
    /// The outcome of that admin request of that incarnation.
    AdminRequestEnded { incarnation: Incarnation, sequence: u64, outcome: AdminOutcome },
    /// A piece of a snapshot, which is `total` bytes long.
    Chunk { mark: SnapshotMark, total: u64, offset: u64 },
    /// The receiver of that snapshot has it up to `offset`; `offset == total` once it is installed.
    ChunkTaken { index: Index, offset: u64 },
    /// The leader asks a follower to send its newest snapshot to that member, if it covers the log up to `least`.
    SnapshotDelegated { to: NodeId, least: Index },
    /// The follower reports on the snapshot for that member.
    SnapshotProgress { to: NodeId, progress: TransferProgress },
    /// Asks which disk the receiver has recorded for the sender. Its attachment is a [hello](crate::message::hello).
    StoreQuery,
    /// Only a hello: the answer of a node that has no verdict. Versions before 0.1.2 drop it.
    Hello,
    /// The answer to a [`StoreQuery`](Self::StoreQuery) of that disk, or to any other message from it. Its attachment is a hello.
    StoreVerdict { asked: StoreId, verdict: StoreVerdict },
    /// A disk that replaces that damaged one asks to be readmitted as its member's.
    Readmit { lost: StoreId },
    /// The sender's version, and whether it asks for the receiver's. `form` is the digest of the form of its commands, 0 if that is
    /// unknown. Members of the first release take this for a message to an earlier disk of theirs, and drop it.
    Version { version: ClusterVersion, asks: bool, form: u32 },
    /// The state that this initial member was given. Members of the first release drop it in the same way.
    GivenState(GivenState),
    /// States of that store, in the body: its history if it is the sender's store, else the highest state that the sender has seen of it.
    DurableStates { of: StoreId },
    /// Asks for the members' addresses. Sent only to nodes that have reported their version: the first release could not read it.
    MembersWanted,
    /// The answer: the members, with their addresses.
    Members(Membership),
    /// The form of the sender's commands, for a member whose commands have another, and which has reported its version.
    PayloadSchema(PayloadSchema),
}

/// A message that is not the engine's.
pub(crate) type NodeMessage = PeerMessage<NoMessage>;

/// There is none.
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
        Err(MessageError("it is the engine's"))
    }
}

/// The progress of a snapshot that a follower sends on behalf of a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TransferProgress {
    /// It is being sent.
    UnderWay,
    /// It has arrived, and covers the log up to here.
    Sent(Index),
    /// It will not arrive.
    Failed,
}

/// Why a forwarded entry was not taken.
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
            | Self::ReadAnswer { .. }
            | Self::Clocks(_)
            | Self::ChunkTaken { .. }
            | Self::SnapshotDelegated { .. }
            | Self::SnapshotProgress { .. }
            | Self::StoreQuery
            | Self::Hello
            | Self::StoreVerdict { .. }
            | Self::Readmit { .. }
            | Self::MembersWanted
            | Self::Members(_)
            | Self::PayloadSchema(_)
            | Self::GivenState(_)
            | Self::DurableStates { .. }
            | Self::Version { .. } => Lane::Control,
        }
    }

    /// Whether it only tells of versions or addresses, and so may be taken before the handshake.
    pub(crate) const fn is_discovery(&self) -> bool {
        matches!(self, Self::Version { .. } | Self::PayloadSchema(_) | Self::MembersWanted | Self::Members(_))
    }

    const fn kind(&self) -> u8 {
        match self {
            Self::Engine(_) => 1,
            Self::Forward { .. } => 2,
            Self::ForwardRefused { .. } => 3,
            Self::Read { .. } => 4,
            Self::ReadAnswer { .. } => 5,
            Self::Chunk { .. } => 6,
            Self::ChunkTaken { .. } => 7,
            Self::Clocks(message) => message.kind(),
            Self::AdminRequest { .. } => 8,
            Self::AdminRequestEnded { .. } => 9,
            Self::StoreQuery => 10,
            Self::StoreVerdict { .. }
            | Self::Version { .. }
            | Self::GivenState(_)
            | Self::Hello
            | Self::DurableStates { .. } => 11,
            Self::SnapshotDelegated { .. } => 12,
            Self::SnapshotProgress { .. } => 13,
            Self::Readmit { .. } => 14,
            Self::MembersWanted => 16,
            Self::Members(_) => 17,
            Self::PayloadSchema(_) => 18,
        }
    }

    /// The frame with this message and its attachment, from the disk `store`. `out` is a scratch buffer.
    pub(crate) fn seal(&self, store: StoreId, attachment: Attachment, out: &mut BytesMut) -> Frame {
        out.put_u8(self.kind() | if attachment.has_header() { HEADER_APART } else { 0 });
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
            Self::ReadAnswer { incarnation, id, index } => {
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
            Self::ChunkTaken { index, offset } => {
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
            Self::PayloadSchema(form) => out.put_slice(&form.encode()),
            Self::Clocks(message) => message.encode(out),
            Self::Readmit { lost } => out.put_u128_le(lost.0),
            Self::StoreVerdict { asked, verdict } => {
                out.put_u128_le(asked.0);
                verdict::put(out, *verdict);
            }
            Self::Hello => version::put_hello(out),
            Self::GivenState(state) => version::put_state(out, *state),
            Self::DurableStates { of } => version::put_store(out, *of),
            Self::Version { version, asks, form } => version::put(out, *version, *asks, *form),
        }
    }

    /// Reads a frame: the sender's disk, the message, and its attachment.
    pub(crate) fn open(Frame { mut head, body }: Frame) -> Result<(StoreId, Self, Attachment), MessageError> {
        let kind = head.try_get_u8()?;
        let store = StoreId(head.try_get_u128_le()?);
        if kind & HEADER_APART == 0 {
            return Ok((store, Self::decode(kind, head)?, body.into()));
        }
        let header = *head.last_chunk().ok_or(MessageError("the header of its entry is cut short"))?;
        head.truncate(head.len() - header.len());
        match Self::decode(kind & !HEADER_APART, head)? {
            message @ (Self::Engine(_) | Self::Forward { .. }) => {
                Ok((store, message, Attachment::behind(header, body)))
            }
            _ => Err(MessageError("no entries go with it")),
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
                reason: match from.try_get_u8()? {
                    1 => ForwardRefusal::NotLeader,
                    2 => ForwardRefusal::ClockAhead,
                    3 => ForwardRefusal::StorageFull,
                    _ => return Err(MessageError("unknown reason")),
                },
            },
            4 => clocks::get_read(from)?,
            5 => clocks::get_read_answer(from)?,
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
            7 => Self::ChunkTaken { index: Index(from.try_get_u64_le()?), offset: from.try_get_u64_le()? },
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
                version::GIVEN_STATE_MARK => version::get_state(from)?,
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
            _ => return Err(MessageError("unknown kind")),
        };
        if from.has_remaining() { Err(MessageError("bytes are left over")) } else { Ok(message) }
    }
}

fn put_progress(out: &mut BytesMut, progress: TransferProgress) {
    let (kind, upto) = match progress {
        TransferProgress::UnderWay => (1, Index::ZERO),
        TransferProgress::Sent(upto) => (2, upto),
        TransferProgress::Failed => (3, Index::ZERO),
    };
    out.put_u8(kind);
    out.put_u64_le(upto.0);
}

fn get_progress(from: &mut Bytes) -> Result<TransferProgress, MessageError> {
    match (from.try_get_u8()?, Index(from.try_get_u64_le()?)) {
        (1, Index::ZERO) => Ok(TransferProgress::UnderWay),
        (2, upto) => Ok(TransferProgress::Sent(upto)),
        (3, Index::ZERO) => Ok(TransferProgress::Failed),
        _ => Err(MessageError("an unknown report on a snapshot")),
    }
}

#[cfg(test)]
mod tests;
