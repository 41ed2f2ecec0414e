//! The [`Engine`] trait, a consensus protocol as a pure state machine, and the types that configure
//! and describe an engine.

pub(crate) mod durable_state;
pub(crate) mod event;
pub(crate) mod field_encoding;
pub(crate) mod invariants;
pub(crate) mod wire;

use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use thiserror::Error;

use crate::{
    DurableState, Effects, EngineName, Event, Generation, Index, Lane, LogSummary, Membership,
    NodeId, StartError, Time,
};

/// A consensus protocol as a pure state machine, which consumes [`Event`]s and produces
/// [`Effects`].
///
/// The node calls [`recover`](Self::recover) once, then [`step`](Self::step) for each event, and
/// executes the effects.
///
/// An engine holds a [summary](LogSummary) of the log, but no payloads. To replicate entries, the
/// engine names an index range ([`Outgoing::entries`](crate::Outgoing::entries)), and the node
/// reports with [`Event::Sent`] how much of the range was sent.
///
/// # Contract
///
/// 1. **Persist before sending.** A message that asserts durable state (a vote, a promise, an
///    append acknowledgement, the node's own vote in a quorum) is sent with
///    [`After::Durable`](crate::After::Durable) of the write that it depends on. A leader
///    replicates entries without waiting for its own disk.
/// 2. **Pure.** The same state, event and seed give the same effects, byte for byte. An engine uses
///    no clock, I/O, threads, unseeded randomness or hash order. [`Hash`] is a fingerprint of the
///    protocol state that excludes time and randomness.
/// 3. **Safe on a bad network.** Messages may be lost, delayed, duplicated and reordered. An engine
///    may rely on FIFO links for performance, but never for correctness.
/// 4. **Every request is answered.** A proposal is accepted or rejected in the same step. An
///    accepted proposal is later committed, or aborted by [`Effects::abort_below`], or declared to
///    have an unknown outcome by [`Effects::forget_below`]. A leaderless engine accepts proposals
///    under generation 0 and completes each entry itself: the entry is committed, covered by a
///    snapshot that the node installs, or rejected because the member was removed. A read gets a
///    read index or is rejected.
/// 5. **Complete.** Membership changes, snapshots, read index and leadership transfer are part of
///    the trait. An engine declares its features in [`CAPABILITIES`](Self::CAPABILITIES), and
///    rejects other requests with [`Refusal::Unsupported`].
/// 6. **Checked.** [`check`](Self::check), [`check_step`](Self::check_step) and
///    [`check_cluster`](Self::check_cluster) assert the protocol's invariants, each with a
///    one-sentence message.
/// 7. **Honest about a lost tail.** While a member has a [lost tail](LogSummary::lost_tail), its
///    votes say so, and count as
///    [`quorum::includes_every_commit`](crate::quorum::includes_every_commit) allows.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a consensus engine",
    note = "enable a feature that brings one (`raft`, `multi-paxos` or `paxos`), or name one with `.engine::<E>()`"
)]
pub trait Engine: Clone + Hash + Debug + Send + 'static {
    /// The engine's name, which is written into log headers and handshakes.
    const NAME: EngineName;
    /// The optional features that this engine supports.
    const CAPABILITIES: Capabilities;
    /// The type of the messages between members.
    type Message: Message;
    /// The engine-specific configuration.
    type Options: Clone + Debug + Default + Send + 'static;

    /// Creates an engine from the summary of its recovered log.
    ///
    /// # Errors
    /// Returns a [`StartError`] if the options are invalid or the engine cannot use the log.
    fn recover(setup: Setup<Self::Options>, summary: &LogSummary) -> Result<Self, StartError>;

    /// Handles an event and appends the results to `effects`. `now` never decreases from call to
    /// call.
    fn step(
        &mut self,
        now: Time,
        event: Event<'_, Self::Message>,
        effects: &mut Effects<Self::Message>,
    );

    /// Returns the time at which the engine needs the next [`Event::Tick`], or [`Time::MAX`] if it
    /// needs no tick.
    fn deadline(&self) -> Time;

    /// Returns whether a message that was held back until its write became durable may still be
    /// sent. Must return `false` if a later write has replaced the state that the message asserts.
    fn still_true(&self, message: &Self::Message) -> bool;

    /// Returns whether the engine can accept another proposal now. While this method returns
    /// `false`, the node batches commands.
    ///
    /// A leaderless engine allows one entry in flight per member, because a later entry could
    /// otherwise be chosen before an earlier entry. The default returns `true`.
    fn takes_proposals(&self) -> bool {
        true
    }

    /// Returns whether the engine has a commit index that it has not sent, and that the next
    /// entries could piggyback. Must be cheap.
    ///
    /// If so, the node first yields to the clients that it has just responded to, because they
    /// often propose again at once. The node then flushes the index with [`Event::FlushCommit`], after
    /// which this method must return `false`.
    fn has_unsent_commit(&self) -> bool {
        false
    }

    /// Returns the engine's status: role, generation, leader and indices. Must be cheap.
    fn standing(&self) -> EngineStatus;

    /// Returns the recovered durable state, by which the node detects a rolled-back disk. Called
    /// once, after [`recover`](Self::recover).
    ///
    /// The result must not be below a state that an earlier incarnation has
    /// [asserted](Message::asserts), nor below that state's generation paired with the index of a
    /// committed entry that was durable. The default returns `None`, which disables the detection.
    fn recovered_state(&self) -> Option<DurableState> {
        None
    }

    /// Returns the active membership. During a change, the membership includes the outgoing voters.
    fn membership(&self) -> &Membership;

    /// Appends the replication progress of each other member to `out`. Only a leader appends
    /// anything.
    fn progress(&self, out: &mut Vec<PeerProgress>);

    /// Returns how many of the current voters must run so that the cluster can both elect a leader
    /// and commit. The default is a majority.
    fn voters_needed(&self) -> usize {
        crate::quorum::majority(self.membership().voters().len())
    }

    /// Returns how many voters must store an entry before it is committed. The default is a
    /// majority. The node uses this number to reject a membership change that would leave too few
    /// reachable voters.
    fn commit_quorum(&self) -> usize {
        crate::quorum::majority(self.membership().voters().len())
    }

    /// Returns whether `member` is reachable: whether it has responded to this leader within the
    /// minimum election timeout. Returns `None` if this node is not the leader, or was elected or
    /// left quiescence more recently than that timeout. In a leaderless engine, every member
    /// counts as a leader.
    ///
    /// The node rejects a membership change that would leave too few reachable voters. A voter
    /// counts as reachable if this method returns `Some(true)`, which is the default, and the voter
    /// responds to the node's own probe.
    fn is_reachable(&self, member: NodeId) -> Option<bool> {
        let _ = member;
        Some(true)
    }

    /// Returns this member's priority, if the engine transfers leadership by priorities of its own.
    /// The node's leader placement never moves leadership to a member with a lower value. The
    /// default is 0.
    fn priority(&self) -> u8 {
        0
    }

    /// Returns whether this replica may quiesce, because heartbeats would change nothing.
    ///
    /// That is the case if the replica is a leader or follows a leader, its whole log is committed,
    /// and no request is in progress. A leader also requires every responsive member to be up to
    /// date. A host may withhold [`Event::Tick`] from a quiescent replica, and call
    /// [`record_host_heartbeat`](Self::record_host_heartbeat) instead. The default returns `false`.
    #[doc(alias = "hibernate")]
    fn may_quiesce(&self) -> bool {
        false
    }

    /// Returns the heartbeat that this leader would send to `member` now. The heartbeat may be
    /// delivered at any later time, and the response is dropped.
    fn heartbeat(&self, member: NodeId) -> Option<Self::Message> {
        let _ = member;
        None
    }

    /// Records a host heartbeat: the host of `member` was alive at time `at`, which is not later
    /// than the next step.
    ///
    /// A follower counts the host heartbeat as leader contact if `member` is its leader. A leader
    /// counts it for check-quorum. A host heartbeat may only delay elections and stepping down; a
    /// lease must never depend on it.
    fn record_host_heartbeat(&mut self, member: NodeId, at: Time) {
        let _ = (member, at);
    }

    /// Reports that bytes from or to `member` are arriving, behind which heartbeats may wait.
    ///
    /// The report counts as contact for the election timer and for check-quorum, unless the last
    /// other contact with `member` is `silence_max` ago. It must never extend a lease or confirm a
    /// read. The default ignores the report.
    fn record_transmission(&mut self, now: Time, member: NodeId, silence_max: Duration) {
        let _ = (now, member, silence_max);
    }

    /// Reports to a leaderless engine the highest index of a large entry that a quorum or this
    /// member still waits for, or 0 once there is none. A competing proposal for that index would
    /// waste the transfer. Safety must not depend on the report. The default ignores it.
    fn record_entry_in_transit(&mut self, index: Index) {
        let _ = index;
    }

    /// Reports that the process of `member` seems to have ended. If `member` is the leader, a
    /// follower may campaign and vote without waiting for the election timeout. The report may be
    /// false, so an engine must ignore it if leases are enabled. The default ignores it.
    fn record_down(&mut self, now: Time, member: NodeId) {
        let _ = (now, member);
    }

    /// Reports to a leader that the state machine of the learner `member` has applied the log up to
    /// `applied`. Once a learner has a report, the leader promotes it only when its state machine
    /// has caught up too. The default ignores the report.
    fn record_applied(&mut self, member: NodeId, applied: Index) {
        let _ = (member, applied);
    }

    /// Reports to a leader how poor a leader the voter `member` would be, for example because its
    /// state machine is behind. A `severity` of 0 stands for no known reason. If the engine chooses
    /// the target of a transfer, it prefers the lowest severity to all its own criteria. The
    /// default ignores the report.
    fn record_impairment(&mut self, member: NodeId, severity: u8) {
        let _ = (member, severity);
    }

    /// Reports that the [lost tail](LogSummary::lost_tail) of the recovered log no longer matters,
    /// so this member's votes count fully again. The default ignores the report.
    fn forget_lost_tail(&mut self) {}

    /// Decides whether this member campaigns early after its start. If `is_first`, the member
    /// campaigns almost immediately; otherwise it waits for a full election timeout. A host uses
    /// this method to spread the leaders of its groups.
    fn campaign_early(&mut self, now: Time, is_first: bool) {
        let _ = (now, is_first);
    }

    /// Asserts the invariants of a single state, and returns the number of invariants checked.
    fn check(&self) -> u64;

    /// Asserts the invariants of the step from `before` to `after`, and returns the number of
    /// invariants checked.
    fn check_step(before: &Self, after: &Self) -> u64;

    /// Asserts the invariants between simultaneous states of a cluster's members, and returns the
    /// number of invariants checked.
    fn check_cluster(members: &[&Self]) -> u64;
}

/// The parameters of [`Engine::recover`], other than the log. `O` is the engine-specific
/// configuration.
#[derive(Clone, Debug)]
pub struct Setup<O> {
    /// The ID of this node.
    pub node: NodeId,
    /// The initial members, which apply while the log holds no membership.
    #[doc(alias = "initial members")]
    pub founders: Membership,
    /// The current time.
    pub now: Time,
    /// The seed of all of the engine's randomness. Must differ between nodes.
    pub seed: u64,
    /// The heartbeat interval and election timeouts.
    pub timing: Timing,
    /// The limits on the entries in flight to each peer.
    pub flow: FlowLimits,
    /// The engine-specific configuration.
    pub options: O,
}

/// The heartbeat interval and election timeouts, for all engines. `heartbeat` <
/// `election_timeout_min` <= `election_timeout_max`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// The interval between a leader's heartbeats. The default is 100 ms. An engine may count an
    /// entry that all peers acknowledge as a heartbeat.
    pub heartbeat: Duration,
    /// The minimum time without leader contact before a follower campaigns. The default is 1 s.
    /// Must be at least twice `heartbeat`, and should be well above a round trip plus a slow fsync.
    pub election_timeout_min: Duration,
    /// The maximum time without leader contact before a follower campaigns. The default is 2 s.
    /// Each timeout is drawn at random from the range.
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
    /// Returns the duration of a leader's lease, measured on the leader's clock, or `None` if
    /// `drift_ppm_max` is `None` (leases are off).
    ///
    /// The duration assumes that followers elect no other leader for the minimum election timeout,
    /// and that clocks drift apart by at most `drift_ppm_max` parts per million.
    pub fn lease(&self, drift_ppm_max: Option<u32>) -> Option<Duration> {
        const MILLION: u32 = 1_000_000;
        drift_ppm_max.map(|drift| self.election_timeout_min / MILLION * (MILLION - drift))
    }

    /// Checks the relations between the fields.
    ///
    /// # Errors
    /// Returns [`StartError::Options`] with the invalid field and the remedy.
    pub fn check(&self) -> Result<(), StartError> {
        let wrong = |field, problem: &'static str| {
            Err(StartError::Options {
                field,
                problem: problem.into(),
            })
        };
        if self.heartbeat.is_zero() {
            return wrong("heartbeat", "must be longer than zero; 100 ms is usual");
        }
        if self.election_timeout_min / 2 < self.heartbeat {
            return wrong(
                "election_timeout_min",
                "must be at least twice the heartbeat; ten times is usual",
            );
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

/// The flow control limits: the data that a leader may have in flight to a peer before it waits for
/// an acknowledgement.
///
/// A few large frames give more throughput than many small frames. While the window is full,
/// entries accumulate for the next frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FlowLimits {
    /// The maximum number of unacknowledged frames with entries. 4,096 by default.
    pub inflight_frames_max: usize,
    /// The maximum size of unacknowledged entries, in bytes. 8 MiB by default.
    pub inflight_bytes_max: usize,
    /// The maximum size of the entries in a frame, in bytes. A larger entry is sent in a frame of
    /// its own. 1 MiB by default.
    pub frame_bytes_max: usize,
}

impl FlowLimits {
    /// Checks that the limits allow at least one frame.
    ///
    /// # Errors
    /// Returns [`StartError::Options`] if a limit on the frames or bytes in flight is 0.
    pub fn check(&self) -> Result<(), StartError> {
        if self.inflight_frames_max == 0 || self.inflight_bytes_max == 0 {
            let problem = "must be greater than zero, or nothing is ever sent";
            return Err(StartError::Options {
                field: "flow",
                problem: problem.into(),
            });
        }
        Ok(())
    }
}

impl Default for FlowLimits {
    fn default() -> Self {
        Self {
            inflight_frames_max: 4096,
            inflight_bytes_max: 8 << 20,
            frame_bytes_max: 1 << 20,
        }
    }
}

/// The optional features of an engine. An engine rejects requests for other features with
/// [`Refusal::Unsupported`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub struct Capabilities {
    /// Whether a leader receives all proposals and reads. In a leaderless engine, every member
    /// proposes for itself.
    pub leader: bool,
    /// Whether leadership can be transferred.
    pub leadership_transfer: bool,
    /// Whether the membership can change at run time.
    pub membership_change: bool,
    /// Whether the log may have holes: missing entries below its last index.
    pub holes: bool,
}

/// A member's role in the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, serde::Serialize, serde::Deserialize)]
pub enum Role {
    /// The member that decides the order of entries.
    Leader,
    /// A voter that follows a leader, or waits for an election.
    Follower,
    /// A member that requests votes to become the leader.
    Candidate,
    /// A member that receives the log but does not vote.
    Learner,
    /// A voter in a leaderless engine, which proposes for itself.
    Peer,
}

impl Role {
    /// Returns the role as a lower-case word.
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

/// A summary of an engine's state, as returned by [`Engine::standing`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[doc(alias("status", "state"))]
pub struct EngineStatus {
    /// The member's role.
    pub role: Role,
    /// The highest generation that the engine knows. While a leader is known, this is the leader's
    /// generation. Zero for a leaderless engine.
    pub generation: Generation,
    /// The leader of `generation`, if known. A leaderless engine reports the node itself, while
    /// that node is a member.
    pub leader: Option<NodeId>,
    /// The commit index.
    pub commit: Index,
    /// The last index of the log.
    pub last: Index,
}

/// A leader's view of a peer's replication progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerProgress {
    /// The ID of the peer.
    pub peer: NodeId,
    /// The match index: the peer has durably stored the leader's log up to this index.
    pub matched: Index,
    /// The index of the next entry to send.
    pub next: Index,
    /// The size of the entries that the peer has not acknowledged, in bytes.
    pub inflight_bytes: usize,
    /// Whether the peer needs a snapshot, because the entries that it lacks were compacted.
    pub needs_snapshot: bool,
}

/// The reason why an engine rejected a request. A rejected request has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// This node is not the leader.
    #[error("this node does not lead")]
    NotLeader,
    /// The engine does not support the request.
    #[error("this engine does not support {0}")]
    Unsupported(&'static str),
    /// The request is invalid, for the given reason.
    #[error("{0}")]
    Invalid(&'static str),
    /// The engine cannot accept the request yet, but will soon. The node retries the request.
    #[error("{0}")]
    NotYet(&'static str),
    /// A new voter did not catch up in time. The voters are unchanged.
    #[error(
        "node {0} did not catch up with the log in time, so it did not become a voter; see that node {0} runs, that the leader reaches it at its address, and what node {0} logs; then ask again"
    )]
    NotCaughtUp(NodeId),
}

/// A protocol message between members. A message has only a few fixed fields; entries are sent
/// alongside it.
pub trait Message: Clone + Debug + Hash + Eq + Send + 'static {
    /// Returns the message's priority class.
    fn lane(&self) -> Lane;

    /// Returns the state that the sender has persisted when this message is sent, if the message
    /// implies such a state. See [`Engine::recovered_state`].
    fn asserts(&self) -> Option<DurableState> {
        None
    }

    /// Appends the encoded message to `out`.
    fn encode(&self, out: &mut BytesMut);

    /// Decodes a message that takes up all of `bytes`. Must not panic, because the bytes come from
    /// the network.
    ///
    /// # Errors
    /// Returns a [`MessageError`] for any input that [`encode`](Self::encode) does not produce.
    fn decode(bytes: Bytes) -> Result<Self, MessageError>;
}

/// The error for bytes that are not a valid message of the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("not a message: {0}")]
pub struct MessageError(pub &'static str);

impl From<bytes::TryGetError> for MessageError {
    fn from(_: bytes::TryGetError) -> Self {
        Self("it is cut short")
    }
}
