//! [`PeerMessage`]: the messages between nodes, which also carry those of the engines.

mod clocks;
mod encoding;
mod subject;
mod verdict;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    Generation, Incarnation, Index, Lane, Membership, Message, MessageError, NodeId, ReadId,
    SnapshotMark, StoreId,
};
use quorate_serde_check::PayloadSchema;

use crate::cluster_version::ClusterVersion;
use crate::message::admin_request::{AdminOutcome, AdminRequest};
use crate::message::impairment::Impairment;
pub(crate) use crate::message::peer_message::clocks::{ClockMessage, ClockReading};
pub(crate) use crate::message::peer_message::verdict::StoreVerdict;
use crate::message::placement::PlacementMessage;

/// A message between nodes. A frame's head begins with the message kind (1 byte) and the sender's
/// store ID. A member's message is accepted only from the store that the membership records for the
/// member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PeerMessage<M> {
    /// A message of the engine, with or without entries.
    Engine(M),
    /// A proposal that is forwarded to the leader of `generation`. No other node may accept it.
    Forward { generation: Generation },
    /// A forwarded proposal was not accepted, and never will be.
    ForwardRefused {
        incarnation: Incarnation,
        sequence: u64,
        reason: ForwardRefusal,
    },
    /// Requests a read index from the leader. With `lease`, the leader may use its lease.
    Read {
        incarnation: Incarnation,
        id: ReadId,
        lease: bool,
    },
    /// The response to a `Read`. `index` is `None` if the read was rejected.
    ReadResponse {
        incarnation: Incarnation,
        id: ReadId,
        index: Option<Index>,
    },
    /// A clock query or its response.
    Clocks(ClockMessage),
    /// An admin request for the leader of `generation`. No other node may accept it.
    AdminRequest {
        generation: Generation,
        incarnation: Incarnation,
        sequence: u64,
        request: AdminRequest,
    },
    /// The outcome of an `AdminRequest`.
    AdminRequestEnded {
        incarnation: Incarnation,
        sequence: u64,
        outcome: AdminOutcome,
    },
    /// A chunk of a snapshot of `total` bytes.
    Chunk {
        mark: SnapshotMark,
        total: u64,
        offset: u64,
    },
    /// Acknowledges the snapshot at `index` up to `offset`. `offset` equals the total length once
    /// the snapshot is installed.
    ChunkAck { index: Index, offset: u64 },
    /// The leader asks a follower to send its newest snapshot to `to`, if that snapshot reaches
    /// index `least`.
    SnapshotDelegated { to: NodeId, least: Index },
    /// A follower reports the progress of a delegated snapshot transfer to `to`.
    SnapshotProgress {
        to: NodeId,
        progress: TransferProgress,
    },
    /// Asks which store the receiver has recorded for the sender. The attachment is a
    /// [hello](crate::message::hello), except in the query of a node that checks for its removal.
    StoreQuery,
    /// The response of a node that has no verdict. It carries only a hello.
    Hello,
    /// The response to a [`StoreQuery`](Self::StoreQuery) or to any other message from the store
    /// `asked`. The attachment is a hello.
    StoreVerdict {
        asked: StoreId,
        verdict: StoreVerdict,
    },
    /// A store that replaces the damaged store `lost` requests readmission.
    Readmit { lost: StoreId },
    /// The version that the sender offers for an agreement. The attachment is the
    /// [version that it runs](crate::message::running_version).
    /// `asks` requests the receiver's version.
    Version { version: ClusterVersion, asks: bool },
    /// A checksum that release 0.1.3 sends in a cluster without an ID. The receiver drops it.
    StateChecksum,
    /// Durable states of the store `of`, in the body. For the sender's own store, they are its
    /// history. For another store, the body is the highest state that the sender has seen.
    DurableStates { of: StoreId },
    /// Requests the checksums of the receiver's last committed entries, up to the index in the
    /// attachment.
    ChecksumQuery,
    /// The response to a `ChecksumQuery`. The attachment holds the
    /// [checksums](crate::message::checksums).
    Checksums,
    /// Requests the members' addresses.
    MembersWanted,
    /// The response to `MembersWanted`: the members with their addresses.
    Members(Membership),
    /// The sender's command schema. It is sent to a member that has reported its version and has a
    /// different schema.
    PayloadSchema(PayloadSchema),
    /// Asks whether the receiver can decode the commands in the attachment, which is a list. It is
    /// sent only to a member that has reported the digests of its program.
    DecodeQuery(ProbeId),
    /// The response to a `DecodeQuery`. The attachment lists the commands that the sender cannot
    /// decode, or encodes differently.
    DecodeAnswer(ProbeId),
    /// A learner's applied index, for its leader. It is sent only in a cluster with an ID.
    Applied(Index),
    /// A message of leader placement.
    Placement(PlacementMessage),
    /// Requests the receiver's report for the health check `check_id`.
    HealthQuery { check_id: u64 },
    /// The response to a `HealthQuery`. The attachment is a [`MemberReport`](crate::MemberReport).
    HealthReport { check_id: u64 },
    /// The reason why the sender would be a poor leader.
    Impaired(Impairment),
    /// Follows frames with entries on their path, and requests a `ProbeAck`.
    Probe(ProbeId),
    /// The response to a `Probe`: the frames before the probe are lost, or have been handled and
    /// their writes are durable.
    ProbeAck(ProbeId),
    /// The highest index of the large entries that the sender is sending, or 0 once there are none.
    /// Only the members of a leaderless engine send it.
    InTransit(Index),
    /// The outcomes of the entries that the sender has applied, in the attachment. Only a member
    /// with strict checks sends it.
    Outcomes,
}

/// The ID of a [`PeerMessage::Probe`], or of a [`PeerMessage::DecodeQuery`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ProbeId {
    /// The incarnation of the node that sent the probe.
    pub(crate) incarnation: Incarnation,
    /// A number that increases with each probe of that incarnation.
    pub(crate) number: u64,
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
pub(crate) enum ForwardRefusal {
    /// The receiver cannot accept the proposal now. The sender retries after a backoff.
    NotLeader,
    /// The leader's disk is full.
    StorageFull,
    /// The entry needs frames of `bytes` bytes, and the leader's transport sends at most
    /// `bytes_max` bytes.
    TooLarge { bytes: u64, bytes_max: u64 },
}

impl<M: Message> PeerMessage<M> {
    pub(crate) fn lane(&self) -> Lane {
        match self {
            Self::Engine(message) => message.lane(),
            Self::Forward { .. }
            | Self::Probe(_)
            | Self::DecodeQuery(_)
            | Self::DecodeAnswer(_) => Lane::Data,
            Self::Chunk { .. } | Self::Outcomes => Lane::Bulk,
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
            | Self::Impaired(_)
            | Self::HealthQuery { .. }
            | Self::HealthReport { .. }
            | Self::ProbeAck(_)
            | Self::InTransit(_)
            | Self::Members(_)
            | Self::PayloadSchema(_)
            | Self::StateChecksum
            | Self::DurableStates { .. }
            | Self::ChecksumQuery
            | Self::Checksums
            | Self::Version { .. } => Lane::Control,
        }
    }

    /// Returns whether the message concerns only versions or addresses. Such messages are accepted
    /// before the handshake.
    pub(crate) const fn is_discovery(&self) -> bool {
        matches!(
            self,
            Self::Version { .. } | Self::PayloadSchema(_) | Self::MembersWanted | Self::Members(_)
        )
    }
}

#[cfg(test)]
mod tests;
