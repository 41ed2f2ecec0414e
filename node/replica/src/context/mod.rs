//! [`Context`]: the state that all parts of a replica share: identity, options, engine status,
//! time, and the output queues. This module is below all parts.

pub(crate) mod large_paths;
pub(crate) mod outputs;
pub(crate) mod retry_timer;
pub(crate) mod rounds;
pub(crate) mod stored_origin;
pub(crate) mod warnings;

use std::mem;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_consensus_api::{
    Capabilities, EngineStatus, Generation, Identity, Lane, LogTime, Membership, Message, NodeId,
    Outgoing, ProposalId, Role, Time,
};

use crate::config::NodeConfig;
use crate::context::large_paths::LargePaths;
use crate::context::outputs::{Action, OutgoingFrame};
use crate::message::attachment::Attachment;
use crate::message::peer_message::{NodeMessage, PeerMessage};

use crate::context::stored_origin::StoredOrigin;
use crate::context::warnings::{Topic, Warnings};

/// The shared state that a replica passes to each of its parts.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) identity: Identity,
    /// The cluster ID and the digest of the cluster's initial state, once they are known.
    pub(crate) origin: StoredOrigin,
    pub(crate) config: Arc<NodeConfig>,
    /// Whether the replica does background work, or is quiescent.
    pub(crate) activity: Activity,
    /// Whether the comparisons of replicas let this replica respond from its state.
    pub(crate) serving: Serving,
    /// Whether the replica belongs to a host, in a group other than 0.
    pub(crate) is_hosted: bool,
    /// The time at which the driver enabled health checks.
    pub(crate) health_enabled_at: Option<Time>,
    /// The engine's capabilities.
    pub(crate) capabilities: Capabilities,
    /// The monotonic time at the start of the current call.
    pub(crate) now: Time,
    /// The wall-clock time at the start of the current call.
    pub(crate) wall: LogTime,
    /// The engine's status after its last step. It is cached because it is read more often than it
    /// changes.
    pub(crate) engine_status: EngineStatus,
    /// The first generation (term or ballot) that this incarnation of the node led.
    pub(crate) led: Option<Generation>,
    /// Keeps its default unless the engine is leaderless.
    pub(crate) contacts: Contacts,
    pub(crate) warnings: Warnings,
    /// The frames that the driver has not collected yet.
    pub(crate) frames: Vec<OutgoingFrame>,
    /// Chooses the path of each frame of the data lane.
    pub(crate) large_paths: LargePaths,
    /// The actions that the driver has not collected yet.
    pub(crate) actions: Vec<Action>,
    /// The buffer that frame heads are split from, so that a head needs no allocation of its own.
    pub(crate) scratch: BytesMut,
}

/// The background work that a replica does without a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Activity {
    /// The replica does all background work.
    Awake,
    /// The replica has just restarted, and its group may be quiescent. It does not query members
    /// for clocks, versions or addresses yet.
    Passive,
    /// The replica does no background work, and its engine gets no ticks.
    Quiescent,
}

/// Whether a replica responds from its state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Serving {
    Yes,
    /// The state has differed from that of other replicas, which serve in its place.
    Withdrawn,
    /// No majority of the replicas agrees, so none of them serves.
    Disputed,
}

/// Size in bytes of each allocation for frame heads.
const HEADS_BYTES: usize = 4 << 10;
/// Size in bytes of a typical frame head.
const HEAD_BYTES: usize = 160;

/// What a member of a leaderless engine concludes from the voters that it hears.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Contacts {
    /// Whether this member reaches no quorum.
    pub(crate) is_cut_off: bool,
    /// Whether this member hears a voter that it has no connection to.
    pub(crate) hears_unreachable_voter: bool,
    /// The voter that does a leader's upkeep, as this member sees it.
    pub(crate) coordinator: Option<NodeId>,
    /// Whether this member is the coordinator, and the members have agreed on membership changes.
    pub(crate) maintains_members: bool,
}

impl Context {
    pub(crate) fn new(
        identity: Identity,
        origin: StoredOrigin,
        config: Arc<NodeConfig>,
        capabilities: Capabilities,
        engine_status: EngineStatus,
        now: Time,
    ) -> Self {
        Self {
            identity,
            origin,
            config,
            activity: Activity::Awake,
            serving: Serving::Yes,
            is_hosted: false,
            health_enabled_at: None,
            capabilities,
            now,
            wall: LogTime::ZERO,
            engine_status,
            led: None,
            contacts: Contacts::default(),
            warnings: Warnings::default(),
            frames: Vec::new(),
            large_paths: LargePaths::default(),
            actions: Vec::new(),
            scratch: BytesMut::new(),
        }
    }

    /// Records the engine's status after a step.
    pub(crate) fn set_engine_status(&mut self, engine_status: EngineStatus) {
        self.engine_status = engine_status;
        if self.led.is_none() && self.leads() {
            self.led = Some(engine_status.generation);
        }
    }

    pub(crate) fn leads(&self) -> bool {
        self.engine_status.role == Role::Leader
    }

    /// Returns whether this node knows a leader or, with a leaderless engine, reaches a quorum.
    pub(crate) const fn has_leader(&self) -> bool {
        self.engine_status.leader.is_some() && !self.contacts.is_cut_off
    }

    /// Returns whether this node records addresses and readmits quarantined members.
    pub(crate) fn coordinates(&self) -> bool {
        self.leads() || self.contacts.maintains_members
    }

    /// Returns whether this node is the leader of `generation`.
    pub(crate) fn leads_in(&self, generation: Generation) -> bool {
        self.leads() && self.engine_status.generation == generation
    }

    /// Returns whether this incarnation of the node is or was the leader of `generation`.
    pub(crate) fn has_led(&self, generation: Generation) -> bool {
        self.led.is_some_and(|first| first <= generation) && generation.node == self.identity.node
    }

    /// Returns whether `members` records this node with its current store.
    pub(crate) fn is_listed_in(&self, members: &Membership) -> bool {
        members.store(self.identity.node) == Some(self.identity.store)
    }

    /// Returns the ID of a proposal or admin request of this incarnation.
    pub(crate) const fn proposal(&self, sequence: u64) -> ProposalId {
        ProposalId {
            node: self.identity.node,
            incarnation: self.identity.incarnation,
            sequence,
        }
    }

    /// Sends a message that does not come from the engine.
    pub(crate) fn send(&mut self, to: NodeId, message: NodeMessage) {
        self.send_with(to, &message, Attachment::default(), None);
    }

    /// Sends an engine message without entries.
    pub(crate) fn send_engine_message<M: Message>(
        &mut self,
        Outgoing { to, message, .. }: Outgoing<M>,
    ) {
        self.send_with(
            to,
            &PeerMessage::Engine(message),
            Attachment::default(),
            None,
        );
    }

    /// Sends a message with its attachment. `forwards` is the sequence number of the proposal that
    /// the message forwards, if any.
    pub(crate) fn send_with<M: Message>(
        &mut self,
        to: NodeId,
        message: &PeerMessage<M>,
        attachment: Attachment,
        forwards: Option<u64>,
    ) {
        let frame = self.encode(to, message, attachment, forwards);
        if frame.lane == Lane::Data && self.large_paths.is_needed_for(&frame.frame) {
            self.large_paths
                .route(self.now, &self.config, frame, &mut self.frames);
        } else {
            self.frames.push(frame);
        }
    }

    /// Returns the frame of a message, for the message's lane.
    #[inline]
    pub(crate) fn encode<M: Message>(
        &mut self,
        to: NodeId,
        message: &PeerMessage<M>,
        attachment: Attachment,
        forwards: Option<u64>,
    ) -> OutgoingFrame {
        if self.scratch.capacity() < HEAD_BYTES {
            self.scratch.reserve(HEADS_BYTES);
        }
        let frame = message.to_frame(self.identity.store, attachment, &mut self.scratch);
        OutgoingFrame {
            to,
            lane: message.lane(),
            frame,
            forwards,
            uses_large_path: false,
            is_chunk: matches!(message, PeerMessage::Chunk { .. }),
        }
    }

    /// Logs each of `warnings` like [`warn`](Self::warn).
    pub(crate) fn warn_of_all(&mut self, warnings: Vec<String>) {
        for warning in warnings {
            self.warn(warning);
        }
    }

    /// Logs a warning for the operator, and keeps it for the node's status.
    #[allow(
        clippy::needless_pass_by_value,
        reason = "nearly all callers pass a new string"
    )]
    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.now = self.now;
        self.warnings.warn(self.identity.node, &warning);
    }

    /// Logs a warning for the operator, and keeps it until its `topic` is cleared.
    pub(crate) fn warn_about(&mut self, topic: Topic, warning: &str) {
        self.warnings.now = self.now;
        self.warnings.warn_about(self.identity.node, topic, warning);
    }
}

/// Moves all items of `from` to the end of `to`. If `to` is empty, which is usual, the vectors are
/// swapped.
pub(crate) fn move_all<T>(from: &mut Vec<T>, to: &mut Vec<T>) {
    match (from.is_empty(), to.is_empty()) {
        (true, _) => {}
        (false, true) => mem::swap(from, to),
        (false, false) => to.append(from),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use quorate_consensus_api::Index;

    use super::*;
    use crate::fixtures::identity;

    const CAPABILITIES: Capabilities = Capabilities {
        leader: true,
        leadership_transfer: true,
        membership_change: true,
        holes: false,
    };

    /// Returns the context of node 1 in a cluster that node `leader` leads.
    pub(crate) fn context(leader: u64) -> Context {
        Context::new(
            identity(),
            StoredOrigin::default(),
            Arc::default(),
            CAPABILITIES,
            led_by(leader, 1),
            Time::ZERO,
        )
    }

    fn led_by(leader: u64, term: u64) -> EngineStatus {
        let role = if leader == 1 {
            Role::Leader
        } else {
            Role::Follower
        };
        let generation = Generation::new(term, NodeId(leader));
        let leader = Some(NodeId(leader));
        EngineStatus {
            role,
            generation,
            leader,
            commit: Index::ZERO,
            last: Index::ZERO,
        }
    }

    #[test]
    fn has_led_after_losing_leadership_stays_true() {
        let mut cx = context(2);
        let of_node_1 = |term| Generation::new(term, NodeId(1));
        cx.set_engine_status(led_by(1, 3));
        assert!(cx.leads_in(of_node_1(3)) && cx.has_led(of_node_1(3)));
        cx.set_engine_status(led_by(2, 4));
        assert!(!cx.leads_in(of_node_1(3)) && cx.has_led(of_node_1(3)));
        assert!(
            !cx.has_led(of_node_1(2)),
            "an earlier incarnation may have led term 2"
        );
    }
}
