//! [`Engine`]: a consensus protocol as a pure state machine.

use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use thiserror::Error;

use crate::{
    DurableState, Effects, EngineName, Event, Generation, Index, Lane, LogSummary, Membership, NodeId,
    StartError, Time,
};

/// A consensus protocol: events in, effects out, nothing else.
///
/// What an engine promises:
/// 1. **Durable before speech.** A message that asserts durability (a vote, a promise, an append acknowledgement, the node's own vote in
///    a quorum) is sent [`AfterDurable`](crate::After::Durable) the write it rests on. A leader's replication does not wait for its own
///    disk.
/// 2. **Pure.** The same state, event and seed give the same effects, byte for byte. No clock, no I/O, no threads, no randomness of its
///    own, no hash order. [`Hash`] is a fingerprint of the protocol state without time and randomness.
/// 3. **Safe on a bad network.** Messages may be lost, delayed, duplicated and reordered. An engine may need FIFO links for speed, never
///    for correctness.
/// 4. **Every request is answered.** A proposal is accepted or refused in the same step. A proposal accepted under a generation is
///    committed later, or [`Effects::abort_below`] says that it never will be, or [`Effects::forget_below`] says that its outcome is
///    unknown. An engine without leaders accepts under generation zero and finishes each entry itself: it is committed, or covered by a
///    snapshot that the node installs. A read is answered or refused.
/// 5. **Complete.** Membership change, snapshots, read index and leadership transfer are part of the trait. An engine declares in
///    [`CAPABILITIES`](Self::CAPABILITIES) what it lacks, and refuses it with [`Refusal::Unsupported`].
/// 6. **Checked.** The protocol's invariants are asserts, one sentence each, in [`check`](Self::check), [`check_step`](Self::check_step)
///    and [`check_cluster`](Self::check_cluster). Each returns how many it evaluated.
///
/// An engine holds the shape of the log, not its payloads. To send entries it names a range
/// ([`Outgoing::entries`](crate::Outgoing::entries)). [`Event::Sent`] tells it how much of the range went out.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a consensus engine",
    note = "enable a feature that brings one (`raft`, `multi-paxos` or `paxos`), or name one with `.engine::<E>()`"
)]
pub trait Engine: Clone + Hash + Debug + Send + 'static {
    /// Written into log headers and handshakes.
    const NAME: EngineName;
    /// What this engine can do.
    const CAPABILITIES: Capabilities;
    /// The messages between members.
    type Message: Message;
    /// Options of this engine alone.
    type Options: Clone + Debug + Default + Send + 'static;

    /// Makes an engine from what its storage holds.
    ///
    /// # Errors
    /// [`StartError`] when options or log do not fit.
    fn recover(setup: Setup<Self::Options>, outline: &LogSummary) -> Result<Self, StartError>;

    /// Handles one event and appends the results to `effects`. `now` never goes back.
    fn step(&mut self, now: Time, event: Event<'_, Self::Message>, effects: &mut Effects<Self::Message>);

    /// When the engine next wants [`Event::Tick`]; [`Time::MAX`] for never.
    fn deadline(&self) -> Time;

    /// Whether a message that waited for its write may still be sent. `false` when a later write has replaced the state that it asserts.
    fn still_true(&self, message: &Self::Message) -> bool;

    /// Whether the engine would accept a proposal now, rather than refuse it because another is under way. Until it would, the node
    /// gathers commands and proposes them together. An engine in which every member proposes for itself has one entry under way per
    /// member: otherwise a later one could be chosen before an earlier one.
    fn takes_proposals(&self) -> bool {
        true
    }

    /// Whether the engine has news, such as a higher commit index, that the next entries would carry for free. The node first yields to
    /// the clients it has just answered, because they often propose again at once. Then it sends [`Event::Lull`], after which the engine
    /// has no news. Cheap.
    #[doc(alias = "commit index")]
    fn has_news(&self) -> bool {
        false
    }

    /// The engine's role, generation and indices. Cheap.
    fn standing(&self) -> EngineStatus;

    /// The state of the disk, asked once after [`recover`](Self::recover). It is never below a state that an earlier incarnation has
    /// [asserted](Message::asserts), nor below the generation of that state with a committed entry that was durable. `None` by default: then
    /// the node detects no disk that was rolled back.
    fn recovered_state(&self) -> Option<DurableState> {
        None
    }

    /// The membership in force; during a change, including the outgoing voters.
    fn membership(&self) -> &Membership;

    /// Appends to `out` what a leader knows of each other member. A follower appends nothing.
    fn progress(&self, out: &mut Vec<PeerProgress>);

    #[doc(hidden)]
    #[deprecated(note = "has no effect; it is never called")]
    fn prefetch_parts(&self) {}

    /// Returns how many voters must store an entry before it is committed. The default is a majority. The node uses this number to reject a
    /// membership change that would leave too few reachable voters.
    fn commit_quorum(&self) -> usize {
        crate::quorum::majority(self.membership().voters().len())
    }

    /// Whether `member` has answered this leader within the shortest election timeout. `None` if this node does not lead, or has not led
    /// or been awake for that long. The node refuses a change of members that would leave too few reachable ones. A voter is reachable if
    /// this is `Some(true)`, which is the default, and the voter responds to a probe of the node.
    fn hears(&self, member: NodeId) -> Option<bool> {
        let _ = member;
        Some(true)
    }

    /// Whether heartbeats would change nothing now: this member leads or follows, all it holds is committed, and nothing is under way. A
    /// leader also needs every member that answers to be up to date. Then a host may withhold [`Event::Tick`], and call
    /// [`hear_pulse`](Self::hear_pulse) instead. By default an engine never rests.
    #[doc(alias("quiesce", "hibernate"))]
    fn may_rest(&self) -> bool {
        false
    }

    /// The heartbeat that this leader would send to `member` now. The member may get it at any later time, and its answer is dropped.
    fn heartbeat(&self, member: NodeId) -> Option<Self::Message> {
        let _ = member;
        None
    }

    /// The host of `member` was alive at that time, which is not later than the next step. A follower counts that as contact with its leader,
    /// if `member` is that; a leader as contact for its quorum. It may only delay elections and stepping down: no lease may rest on it.
    fn hear_pulse(&mut self, member: NodeId, at: Time) {
        let _ = (member, at);
    }

    /// After a start, whether this member is the `first` to ask for votes, which it then does in a moment; the others wait for a whole
    /// timeout. A host decides that, so that its groups have different leaders.
    fn hasten_election(&mut self, now: Time, is_first: bool) {
        let _ = (now, is_first);
    }

    /// Panics unless this state is sound by itself.
    fn check(&self) -> u64;

    /// Panics unless `after` may follow `before` in one step.
    fn check_step(before: &Self, after: &Self) -> u64;

    /// Panics unless these states of one cluster's members may exist at the same time.
    fn check_cluster(members: &[&Self]) -> u64;
}

/// What an engine needs besides its log.
#[derive(Clone, Debug)]
pub struct Setup<O> {
    /// This node.
    pub node: NodeId,
    /// The initial members: used while the log holds no membership.
    #[doc(alias = "initial members")]
    pub founders: Membership,
    /// The time of the start.
    pub now: Time,
    /// The seed of all randomness. It must differ between nodes.
    pub seed: u64,
    /// Heartbeats and election timeouts.
    pub timing: Timing,
    /// How many entries may be under way to a peer.
    pub flow: FlowLimits,
    /// The engine's own options.
    pub options: O,
}

/// The timeouts that all engines share. `heartbeat` < `election_timeout_min` <= `election_timeout_max`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// How often a leader sends heartbeats. 100 ms by default.
    pub heartbeat: Duration,
    /// The shortest time without a leader after which a follower becomes a candidate. 1 s by default; at least twice the heartbeat, and
    /// well above a round trip plus a slow sync.
    pub election_timeout_min: Duration,
    /// The longest such time; each timeout is drawn between the two. 2 s by default.
    pub election_timeout_max: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_timeout_min: Duration::from_secs(1),
            election_timeout_max: Duration::from_secs(2),
        }
    }
}

impl Timing {
    /// Checks the relations between the fields.
    ///
    /// # Errors
    /// [`StartError::Options`] names the field and the remedy.
    pub fn check(&self) -> Result<(), StartError> {
        let wrong = |field, problem| Err(StartError::Options { field, problem });
        if self.heartbeat.is_zero() {
            return wrong("heartbeat", "must be longer than zero; 100 ms is usual");
        }
        if self.election_timeout_min / 2 < self.heartbeat {
            return wrong("election_timeout_min", "must be at least twice the heartbeat; ten times is usual");
        }
        if self.election_timeout_max < self.election_timeout_min {
            return wrong(
                "election_timeout_max",
                "must not be shorter than election_timeout_min; twice is usual",
            );
        }
        Ok(())
    }
}

/// How much a leader may have under way to one peer before it waits for an acknowledgement. Few large frames are faster than many small
/// ones: while the window is full, entries gather, and the next frame takes them all.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FlowLimits {
    /// Frames with entries that the peer has not acknowledged. 4 by default.
    pub inflight_frames_max: usize,
    /// Bytes of entries that the peer has not acknowledged. 8 MiB by default.
    pub inflight_bytes_max: usize,
    /// Bytes of entries in one frame; a single larger entry is sent alone. 1 MiB by default.
    pub frame_bytes_max: usize,
}

impl Default for FlowLimits {
    fn default() -> Self {
        Self { inflight_frames_max: 4, inflight_bytes_max: 8 << 20, frame_bytes_max: 1 << 20 }
    }
}

/// What an engine supports. It refuses the rest with [`Refusal::Unsupported`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools)] // a list of yes and no is what it is
pub struct Capabilities {
    /// One member leads, and receives all proposals and reads. Without this, every member proposes for itself.
    pub leader: bool,
    /// Leadership can be transferred.
    pub leadership_transfer: bool,
    /// The membership can change while running.
    pub membership_change: bool,
    /// A log may have holes.
    pub holes: bool,
}

/// A member's role in the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Role {
    /// Decides the order of entries.
    Leader,
    /// Follows a leader, or waits for an election.
    Follower,
    /// Asks for votes, to become the leader.
    Candidate,
    /// Receives the log but does not vote.
    Learner,
    /// Proposes for itself, like every voter of an engine without leaders.
    Peer,
}

impl Role {
    /// The role as a lower-case word.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Peer => "peer",
        }
    }
}

/// An engine's state in brief.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[doc(alias("status", "state"))]
pub struct EngineStatus {
    /// The member's role.
    pub role: Role,
    /// The highest generation that the engine knows. While a leader is known, that leader's own. Zero for an engine without leaders.
    pub generation: Generation,
    /// The leader of that generation, where known. Always the node itself for an engine without leaders.
    pub leader: Option<NodeId>,
    /// The commit index.
    pub commit: Index,
    /// The last entry of the log.
    pub last: Index,
}

/// What a leader knows of one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerProgress {
    /// The peer.
    pub peer: NodeId,
    /// The peer's log matches the leader's up to here, durably.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    /// Bytes of entries that the peer has not acknowledged.
    pub inflight_bytes: usize,
    /// The peer needs a snapshot, because the log no longer holds the entries that it lacks.
    pub needs_snapshot: bool,
}

/// Why an engine did not accept a request. The request did not happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// Another node leads, or none.
    #[error("this node does not lead")]
    NotLeader,
    /// The engine does not support the request.
    #[error("this engine does not support {0}")]
    Unsupported(&'static str),
    /// The request breaks a rule.
    #[error("{0}")]
    Invalid(&'static str),
    /// The request comes too early. The engine will accept it soon, so the node retries.
    #[error("{0}")]
    NotYet(&'static str),
    /// A new voter did not catch up in time. The voters are unchanged.
    #[error(
        "node {0} did not catch up with the log in time, so it did not become a voter; see that node {0} runs, that the leader reaches it at its address, and what node {0} logs; then ask again"
    )]
    NotCaughtUp(NodeId),
}

/// A message between members: a few fixed fields. Entries travel beside it.
pub trait Message: Clone + Debug + Hash + Eq + Send + 'static {
    /// The lane, which is the message's priority.
    fn lane(&self) -> Lane;

    /// The state that the sender's disk has reached when this message is sent, if the message tells. See [`Engine::recovered_state`].
    fn asserts(&self) -> Option<DurableState> {
        None
    }

    /// Appends the byte form.
    fn encode(&self, out: &mut BytesMut);

    /// Reads the byte form from exactly these bytes.
    ///
    /// # Errors
    /// [`MessageError`] on anything that [`encode`](Self::encode) does not produce. Never panics: the bytes come from
    /// the network.
    fn decode(bytes: Bytes) -> Result<Self, MessageError>;
}

/// The bytes are no message of this engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("not a message: {0}")]
pub struct MessageError(pub &'static str);

impl From<bytes::TryGetError> for MessageError {
    fn from(_: bytes::TryGetError) -> Self {
        Self("it is cut short")
    }
}
