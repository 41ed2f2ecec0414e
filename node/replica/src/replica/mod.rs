//! [`Replica`]: a consensus engine and all engine-independent logic, as one synchronous state
//! machine.
//!
//! The replica owns the engine, the entry cache, the pending requests and the order of log writes.
//! Its inputs are method calls, and its results are [`Outputs`]. It has no clock, no I/O and no
//! tasks, so a simulator runs the same code as the driver.
//!
//! The *driver* is the task that runs a node's replica and does its I/O. *Log time* is the
//! timestamp of entries, which is equal on all nodes. The members are *steady* while their upkeep
//! has no work and no timer.

mod accessors;
mod attach;
mod effects;
mod proposing;
pub(crate) mod quiescence;
mod recovery;
mod timers;
mod transport_events;

use bytes::Bytes;
use quorate_consensus_api::{
    DiskSpace, Effects, Engine, Entry, Error, Event, Index, LogTime, Sent, SessionOp, StopCause,
    Time, WriteSeq,
};
use quorate_mutation::mutated;

pub use recovery::ReplicaSetup;

use crate::apply::Apply;
use crate::context::Activity;
use crate::context::outputs::{OutgoingFrame, Outputs};
use crate::context::{Context, move_all};
use crate::format::request_header::RequestHeader;
use crate::frame_limit::FrameLimit;
use crate::health_checks::HealthChecks;
use crate::health_checks::commit_watch::CommitWatch;
use crate::large_frames::PendingProbe;
use crate::large_frames::transit::EntriesInTransit;
use crate::leadership::placement::PlacementState;
use crate::leadership::succession::{RESTORING, Succession};
use crate::log::LogState;
use crate::log_time::LogClock;
use crate::members::steady::WatchedMembers;
use crate::members::unsupported_peers::UnsupportedPeers;
use crate::message::digest;
use crate::read_level::ReadLevel;
use crate::requests::Requests;
use crate::requests::proposals::InternalProposal;
use crate::requests::queue::QueuedCommand;
use crate::rollback::RollbackGuard;
use crate::scheduled::Scheduled;
use crate::transfer::SnapshotTransfers;

/// Buffers that are reused between steps.
#[derive(Debug)]
struct Buffers<M> {
    /// The decoded entries of the frame that is being handled.
    entries: Vec<Entry>,
    /// The entries that were sent and are not reported to the engine yet.
    sent: Vec<Sent>,
    /// The messages that the engine has sent to itself and has not received yet.
    own_entries: Vec<effects::OwnEntries<M>>,
}

impl<M> Default for Buffers<M> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            sent: Vec::new(),
            own_entries: Vec::new(),
        }
    }
}

/// One member of a cluster, as a synchronous state machine without I/O. This is a low-level
/// interface for drivers and simulators.
///
/// A driver reports any number of inputs, calls [`advance`](Self::advance), and then executes the
/// [`Outputs`]. Nothing is sent or written before that, so the inputs are batched. `P` and `R` are
/// the driver's *tickets* for proposals and reads: values, such as response channels, that the
/// replica returns with the result of the request.
#[derive(Debug)]
pub struct Replica<E: Engine, P, R> {
    /// The state that all parts share.
    cx: Context,
    engine: E,
    /// The effects of the engine's current step.
    effects: Effects<E::Message>,
    log: LogState<E::Message>,
    apply: Apply,
    requests: Requests<P, R>,
    /// Set while the state machine has a timer, or this node has to announce its labels.
    scheduled: Option<Box<Scheduled>>,
    /// Set if this node has options of leader placement, or leads a member that has them.
    placement: Option<Box<PlacementState>>,
    /// Decides which voter may succeed the leader, and when a leader hands over.
    succession: Succession,
    /// Set once this node has taken part in a health check.
    health: Option<Box<HealthChecks>>,
    log_clock: LogClock,
    /// The snapshots that are being sent to peers, or fetched from a peer.
    transfers: SnapshotTransfers,
    members: WatchedMembers<E::Options>,
    unsupported_peers: UnsupportedPeers,
    /// Detects a member that runs on an older state of its disk.
    rollback: RollbackGuard,
    /// The probes of peers whose acknowledgements wait for a write, oldest first.
    pending_probes: Vec<PendingProbe>,
    /// The large entries that the members of a leaderless engine are sending.
    transit: EntriesInTransit,
    frame_limit: FrameLimit,
    commit_watch: CommitWatch,
    /// The earliest time at which this node, as a learner, reports its applied index again.
    report_applied_at: Time,
    /// Whether an unsent commit index waits for the next entries.
    defers_commit_notice: bool,
    /// The cause of the stop. `None` while the replica runs.
    stopped: Option<StopCause>,
    buffers: Buffers<E::Message>,
    out: Outputs<P, R>,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Queues an encoded command for proposal.
    pub fn propose(&mut self, now: Time, command: Bytes, ticket: P) {
        self.requests
            .proposals
            .push(now, QueuedCommand::Command(command), ticket);
    }

    /// Queues `count` commands, encoded as in an entry, for proposal in the same entry.
    pub fn propose_batch(&mut self, now: Time, count: u32, commands: Bytes, ticket: P) {
        self.requests
            .proposals
            .push(now, QueuedCommand::Batch(count, commands), ticket);
    }

    /// Queues a session request for proposal.
    pub fn propose_in_session(&mut self, now: Time, op: SessionOp, command: Bytes, ticket: P) {
        self.propose_with_header(now, Box::new(RequestHeader::Session(op)), command, ticket);
    }

    /// Queues a session request, or a command with an idempotency key, for proposal.
    pub fn propose_with_header(
        &mut self,
        now: Time,
        header: Box<RequestHeader>,
        command: Bytes,
        ticket: P,
    ) {
        self.requests
            .proposals
            .push(now, QueuedCommand::InSession(header, command), ticket);
    }

    /// Queues a command of quorate's own work, with its session operation if it has one. Such
    /// commands take turns with the commands of clients, instead of waiting behind them.
    pub fn propose_internal(
        &mut self,
        now: Time,
        op: Option<SessionOp>,
        command: Bytes,
        ticket: P,
    ) {
        let command = match op {
            Some(op) => QueuedCommand::InSession(Box::new(RequestHeader::Session(op)), command),
            None => QueuedCommand::Command(command),
        };
        self.requests
            .proposals
            .push_internal_command(now, command, ticket);
    }

    /// Proposes the digest of this replica's state after entry `index`, so that the other replicas
    /// can compare it.
    pub fn report_digest(&mut self, now: Time, index: Index, digest: u64) {
        self.requests.proposals.push_internal(
            now,
            InternalProposal::Digest,
            digest::encode(index, digest),
        );
    }

    /// Queues a linearizable read.
    pub fn read(&mut self, now: Time, ticket: R) {
        self.read_at(now, ReadLevel::Linearizable, ticket);
    }

    /// Queues a read at `level`.
    pub fn read_at(&mut self, now: Time, level: ReadLevel, ticket: R) {
        match level {
            _ if self.is_in_long_restore(now) && !self.admits_while_lagging(now, level) => {
                self.out.failed_reads.push((ticket, RESTORING));
            }
            // This read is ready at once, so it does not wake a quiescent group.
            ReadLevel::AtLeast(index) if index <= self.apply.queue.applied() => {
                self.out.reads.push(ticket);
            }
            _ => self
                .requests
                .reads
                .push(now, level, ticket, &mut self.out.reads),
        }
    }

    /// Returns whether a node that waits for a snapshot accepts a read at `level`.
    #[cold]
    fn admits_while_lagging(&self, now: Time, level: ReadLevel) -> bool {
        match level {
            // The caller of such a read wants this node's state, and would not ask another member.
            ReadLevel::AtLeast(Index::ZERO) => true,
            _ if self.apply.queue.is_restoring() => false,
            // The old state remains readable during a transfer.
            ReadLevel::AtLeast(index) => index <= self.apply.queue.applied(),
            ReadLevel::Stale { max_lag } => {
                let age = self.requests.reads.freshness.age(now);
                age.is_some_and(|age| age <= max_lag)
            }
            ReadLevel::Linearizable | ReadLevel::Lease => false,
        }
    }

    /// Reports that all log writes up to `seq` are durable.
    pub fn durable(&mut self, now: Time, seq: WriteSeq) {
        self.cx.now = now;
        self.log.writes.durable(seq);
        self.log
            .slow_syncs
            .record(now, now.since(self.log.last_disk_progress), &self.cx.config);
        self.log.last_disk_progress = now;
        self.release_held();
        self.transfers
            .mark_durable(seq, self.log.commit, &mut self.cx);
        self.step(Event::Durable(seq));
    }

    /// Reports the log's free space. Unless it is ample, proposals that are not in the log yet fail
    /// with [`Error::StorageFull`], and do not take effect.
    pub fn set_room(&mut self, room: DiskSpace) {
        if self.log.disk_space.set_disk_space(room, &mut self.cx) {
            self.succession.check_now();
            if room != DiskSpace::Enough {
                self.free_history();
            }
        }
    }

    /// Does all pending work: timers, queued proposals and reads, the next log write, and the
    /// dispatch of committed entries. `wall` is this node's wall clock, which is one input to log
    /// time.
    pub fn advance(&mut self, now: Time, wall: LogTime) {
        if self.stopped.is_some() {
            return;
        }
        self.cx.now = now;
        self.cx.wall = wall;
        debug_assert!(
            !self.members.is_steady()
                || self.members.has_no_work(self.engine.membership(), &self.cx),
            "steady members have no work"
        );
        self.maintain_members(Self::continue_bootstrap);
        if now >= self.tick_at() {
            // The state machine may have restored a newer snapshot than the engine knows of.
            let known = self.apply.queue.applied().min(self.cx.engine_status.commit);
            self.step(Event::Applied(known));
            self.step(Event::Tick);
            self.watch_commit();
            self.review_contacts();
        }
        self.maintain_members(Self::review_contacts);
        self.requests.forwarding.backoff.clear_if_over(now);
        if self.cx.activity == Activity::Awake {
            self.maintain_members(Self::exchange_versions);
        }
        if !self.members.is_bootstrapping() {
            self.advance_as_member(now);
        }
        self.maintain_members(Self::run_admin_requests);
        if self.requests.proposals.has_expired(now) {
            self.requests.proposals.expire(now);
        }
        if !self.requests.reads.has_no_work() {
            self.end_reads();
        }
        if self.out.write.is_none() {
            if !self.log.writes.is_writing() {
                self.log.last_disk_progress = now;
            }
            if !self.log.writes.is_idle() {
                self.out.write = self.log.writes.next_write();
            }
            self.release_held();
        }
        self.maintain_members(Self::review_members);
        self.advance_large_frames();
        self.log.shrink_cache(self.apply.queue.is_restoring());
    }

    /// The part of [`advance`](Self::advance) that runs only after the bootstrap.
    #[inline]
    fn advance_as_member(&mut self, now: Time) {
        if self.log.disk_space.is_full() {
            self.requests.proposals.fail_queued(&Error::StorageFull);
        }
        if self.succession.is_check_due(&self.cx) {
            self.check_succession();
        }
        if self.is_in_long_restore(now) {
            self.requests.proposals.fail_unproposed(&RESTORING);
        }
        self.maintain_members(Self::check_removal);
        if self.requests.proposals.has_expired(now) {
            self.requests.proposals.is_apply_behind = self.is_apply_behind();
            self.requests.proposals.expire_unproposed(now);
        }
        if self.scheduled.is_some() {
            self.propose_scheduled();
        }
        if self.cx.activity == Activity::Awake {
            self.maintain_members(Self::maintain_addresses);
            self.exchange_clocks();
            if !self.members.is_steady() || !self.requests.proposals.is_idle() {
                self.propose_queued();
            }
        }
        if self.placement.is_some() {
            self.advance_placement();
        }
        if !self.requests.reads.has_no_work() {
            self.begin_reads();
        }
        if !self.transfers.is_empty() {
            self.retry_transfers();
        }
        if self.apply.retention.retained_behind.is_some() {
            self.trim_log(None);
        }
        self.apply.complete_snapshot_waiters(&mut self.cx);
        self.apply_committed();
        if self.requests.proposals.awaits_events() {
            self.update_stages();
        }
        if !self.defers_commit_notice && self.has_unsent_commit() {
            // No entry has carried the commit index, so the engine sends it alone.
            self.step(Event::FlushCommit);
        }
    }

    /// Returns whether this node has a leader, and committed entries wait because the state machine
    /// has a backlog.
    fn is_apply_behind(&self) -> bool {
        let queue = &self.apply.queue;
        self.cx.engine_status.leader.is_some()
            && queue.next() <= self.log.commit
            && !queue.has_capacity()
    }

    /// Runs membership upkeep, unless the members are steady, which is the common case.
    #[inline]
    fn maintain_members(&mut self, work: fn(&mut Self)) {
        if !self.members.is_steady() {
            work(self);
        }
    }

    /// Fails the reads that have timed out, and outputs the reads that the state machine can serve.
    fn end_reads(&mut self) {
        self.requests.reads.expire(self.cx.now, self.log.commit);
        let mut applied = self.apply.queue.applied();
        if mutated("node/read-before-applied") {
            applied = Index(u64::MAX);
        }
        self.requests.reads.take_ready(applied, &mut self.out.reads);
    }

    /// Sets whether [`advance`](Self::advance) holds back an [unsent commit index](Self::has_unsent_commit),
    /// so that the next entries can carry it. The default is `false`.
    pub const fn defer_commit_notice(&mut self, defers: bool) {
        self.defers_commit_notice = defers;
    }

    /// Returns the pending outputs. The driver executes and clears them.
    #[inline]
    pub fn outputs(&mut self) -> &mut Outputs<P, R> {
        move_all(&mut self.cx.frames, &mut self.out.frames);
        self.failures_and_actions()
    }

    /// Returns the outputs with the failures and the actions collected, but not the frames.
    pub fn failures_and_actions(&mut self) -> &mut Outputs<P, R> {
        move_all(&mut self.cx.actions, &mut self.out.actions);
        move_all(&mut self.requests.proposals.failed, &mut self.out.failed);
        move_all(&mut self.requests.reads.failed, &mut self.out.failed_reads);
        &mut self.out
    }

    /// Returns the outputs without collecting anything. The next write, the apply work and the
    /// reads are always complete in them.
    pub const fn direct_outputs(&mut self) -> &mut Outputs<P, R> {
        &mut self.out
    }

    /// Returns the frames to send. Use either this method or [`outputs`](Self::outputs) to get
    /// frames.
    #[inline]
    pub fn frames(&mut self) -> &mut Vec<OutgoingFrame> {
        debug_assert!(
            self.out.frames.is_empty(),
            "frames are taken from one place"
        );
        &mut self.cx.frames
    }

    /// Returns whether any failures or actions are pending.
    #[inline]
    pub fn has_failures_or_actions(&self) -> bool {
        let Self {
            cx, requests, out, ..
        } = self;
        let uncollected =
            cx.actions.len() + requests.proposals.failed.len() + requests.reads.failed.len();
        uncollected + out.actions.len() + out.failed.len() + out.failed_reads.len() > 0
    }

    /// Stops the replica. It accepts, writes and sends nothing more, and fails all pending
    /// requests.
    pub fn stop(&mut self, cause: impl Into<StopCause>) {
        if self.stopped.is_none() {
            let cause = cause.into();
            let error = Error::Stopped {
                cause: cause.clone(),
            };
            self.requests.fail_queued(&error);
            self.requests.proposals.fail_waiting();
            self.members.admin.fail(&error, &mut self.cx);
            self.apply.fail_snapshot_waiters(&error, &mut self.cx);
            self.stopped = Some(cause);
        }
    }

    /// Fails all reads and all commands that are not proposed yet, before a graceful stop.
    /// Proposals in flight continue.
    pub fn refuse_queued(&mut self, cause: StopCause) {
        self.requests.fail_queued(&Error::Stopped { cause });
    }

    /// Logs a warning for the operator, and keeps it for the node's status.
    pub fn warn(&mut self, warning: String) {
        self.cx.warn(warning);
    }
}
