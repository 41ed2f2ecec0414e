//! [`Succession`]: decides which voter may succeed the leader, and when a leader hands over.
//!
//! Both decisions compare [`Impairment`]s:
//!
//! * **The successor is the least impaired voter.** The leader passes the impairments to its
//!   engine, which chooses the target of every transfer that names none. Placement and a skewed
//!   clock move leadership only to a voter without an impairment.
//! * **A leader with a lasting impairment hands over to a less impaired voter.** So leadership
//!   stays where it is among equally impaired voters, and cannot move in a circle. A follower knows
//!   that it cannot read its snapshot only once it has tried, so a leader that cannot read its own
//!   snapshot delegates the transfer first.
//!
//! An impaired voter reports to the other voters in each round. A healthy voter sends nothing, and
//! is judged by its log. A lag is an impairment after one round, but lasting only after
//! [`LASTING_ROUNDS`]. So a leader has the reports of equally slow voters before it would hand
//! over.
//!
//! Succession sets no timer. Its checks run when heartbeats advance the replica, so a quiescent
//! group has no rounds.

mod leader;
mod reports;

use std::time::Duration;

use quorate_consensus_api::{Error, Generation, Index, Membership, NodeId, Time, WriteSeq};
use quorate_mutation::mutated;
use quorate_retry::Backoff;

use crate::apply::Apply;
use crate::context::rounds::{LASTING_ROUNDS, rounds, timeouts};
use crate::context::{Context, Serving};
use crate::leadership::succession::leader::Handovers;
use crate::leadership::succession::reports::Reports;
use crate::log::LogState;
use crate::log_field::log_field;
use crate::log_time::LogClock;
use crate::message::impairment::Impairment;
use crate::transfer::SnapshotTransfers;

pub(crate) use crate::leadership::succession::reports::REPORT_ROUNDS;

/// Backoff after a failed transfer or a lost leadership, in multiples of `election_timeout_min`.
const BACKOFF: Backoff<u32> = Backoff::new(10, 640);
/// Time without trouble that resets the backoff, in multiples of `election_timeout_min`.
pub(crate) const STABLE_TIMEOUTS: u32 = 60;
/// The error of a request to a node that waits for a snapshot, or restores it.
pub(crate) const RESTORING: Error = Error::Lagging {
    waited: Duration::ZERO,
};

/// The impairments of this member and of the other voters.
#[derive(Default, Debug)]
pub(crate) struct Succession {
    /// The generation and its leader at the last check.
    leadership: (Generation, Option<NodeId>),
    /// The last index of the log when `leadership` began.
    first_last: Index,
    /// The time of the next check.
    check_at: Time,
    /// The time of the next round.
    round_at: Time,
    /// The commit index at the start of each recent round. Item `n` is at least `n` rounds old.
    commits: [Index; LASTING_ROUNDS as usize + 1],
    /// The newest log write at the start of the current round, and of the previous round.
    writes: [WriteSeq; 2],
    /// The time at which a check first saw this member wait for a snapshot, or restore it.
    restoring_since: Option<Time>,
    reports: Reports,
    handovers: Handovers,
}

/// The period in which a member is not chosen as the leader.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LeadershipBackoff {
    pub(crate) until: Time,
    /// The length of the latest period in multiples of `election_timeout_min`, or zero.
    timeouts: u32,
}

impl LeadershipBackoff {
    pub(crate) fn start(&mut self, cx: &Context) {
        self.timeouts = BACKOFF.after(self.timeouts);
        self.until = cx.now + timeouts(self.timeouts, cx);
    }
}

/// Logs a move of leadership. Groups log at debug level, because thousands of them may move at
/// once.
pub(crate) fn log(cx: &Context, message: std::fmt::Arguments<'_>) {
    let node = log_field(cx.identity.node);
    if cx.is_hosted {
        tracing::debug!(node, "{message}");
    } else {
        tracing::info!(node, "{message}");
    }
}

impl Succession {
    /// Returns whether [`check`](Self::check) has work.
    #[inline]
    pub(crate) fn is_check_due(&self, cx: &Context) -> bool {
        cx.now >= self.check_at || self.is_leadership_new(cx)
    }

    /// Makes the next check due at once.
    pub(crate) const fn check_now(&mut self) {
        self.check_at = Time::ZERO;
    }

    fn is_leadership_new(&self, cx: &Context) -> bool {
        self.leadership != (cx.engine_status.generation, cx.engine_status.leader)
    }

    /// Restarts the current round under a new leader, from whom a restarted member has just learned
    /// the commit index.
    fn observe_leader(&mut self, cx: &Context) {
        self.leadership = (cx.engine_status.generation, cx.engine_status.leader);
        self.first_last = cx.engine_status.last;
        self.commits[0] = cx.engine_status.commit;
        self.round_at = cx.now + rounds(1, cx);
        self.handovers.leader_changed();
    }

    fn begin_round(&mut self, newest_write: WriteSeq, cx: &Context) {
        self.commits.rotate_right(1);
        self.commits[0] = cx.engine_status.commit;
        self.writes = [newest_write, self.writes[0]];
        self.round_at = cx.now + rounds(1, cx);
    }

    /// Returns the index that the log of a voter must have reached.
    fn caught_up_index(&self, cx: &Context) -> Index {
        // The commit index of a new leader may be far behind its log.
        if self.is_leadership_new(cx) {
            cx.engine_status.last
        } else {
            self.commits[1].max(self.first_last)
        }
    }

    /// Follows changes of leadership, and begins a round if it is due. `is_restoring` says whether
    /// the state machine waits for a snapshot.
    #[cold]
    pub(crate) fn check(
        &mut self,
        is_restoring: bool,
        newest_write: WriteSeq,
        effective: &Membership,
        cx: &Context,
    ) {
        self.check_at = cx.now + cx.config.heartbeat / 2;
        if self.is_leadership_new(cx) {
            self.observe_leader(cx);
        } else if cx.now >= self.round_at {
            self.begin_round(newest_write, cx);
            self.reports.begin_round(effective);
        }
        self.restoring_since = is_restoring.then_some(self.restoring_since.unwrap_or(cx.now));
    }

    /// Returns whether `member` has recently reported that its disk is full.
    pub(crate) fn has_reported_full_disk(&self, member: NodeId) -> bool {
        self.reports.of(member) == Some(Impairment::DiskFull)
    }

    /// Records the impairment that `from` reports.
    pub(crate) fn report_received(&mut self, from: NodeId, impairment: Impairment) {
        self.reports.record(from, impairment);
    }

    /// Sends this voter's impairment to the other voters, unless it was sent in this round.
    pub(crate) fn report(
        &mut self,
        impairment: Impairment,
        effective: &Membership,
        cx: &mut Context,
    ) {
        self.reports.send(impairment, effective, cx);
    }

    /// Returns whether `voter` is known to be unable to write: it restores a snapshot, its log is
    /// behind, or its disk is full. `own` returns this member's impairment.
    pub(crate) fn cannot_write(
        &self,
        voter: NodeId,
        own: impl Fn() -> Option<Impairment>,
        cx: &Context,
    ) -> bool {
        let impairment = if voter == cx.identity.node {
            own()
        } else {
            self.reports.of(voter)
        };
        impairment >= Some(Impairment::Restoring)
    }

    /// Returns the most severe impairment of this member.
    pub(crate) fn impairment<M>(
        &self,
        log: &LogState<M>,
        apply: &Apply,
        transfers: &SnapshotTransfers,
        log_clock: &LogClock,
        cx: &Context,
    ) -> Option<Impairment> {
        // A match index does not prove that the disk works: in Multi-Paxos it includes the chosen
        // entries that a member holds in memory.
        let is_log_late = !log.writes.is_durable(self.writes[1]);
        let is_disk_slow = log.is_disk_silent(cx.now, rounds(1, cx) / 2);
        let has_no_snapshot = transfers.failures.are_impairment(cx);
        let impairments = [
            log_clock.is_skewed().then_some(Impairment::ClockSkew),
            is_disk_slow.then_some(Impairment::SlowDisk),
            has_no_snapshot.then_some(Impairment::SnapshotUnavailable),
            self.is_apply_late(1, apply).then_some(Impairment::ApplyLag),
            self.handovers.former_impairment(cx),
            (transfers.lacks_snapshot(log.commit(), apply) || cx.serving == Serving::Withdrawn)
                .then_some(Impairment::Restoring),
            is_log_late.then_some(Impairment::LogLag),
            log.disk_space.is_full().then_some(Impairment::DiskFull),
        ];
        impairments.into_iter().max().flatten()
    }

    /// Returns whether an entry has waited for the state machine for at least `count` rounds.
    fn is_apply_late(&self, count: u32, apply: &Apply) -> bool {
        apply.queue.applied() < self.commits[count as usize]
    }

    /// Returns whether this node refuses new requests with [`RESTORING`], so that the callers can
    /// ask another member. A transfer and a restore that end within a round fail no request.
    #[inline]
    pub(crate) fn is_in_long_restore(
        &self,
        now: Time,
        commit: Index,
        apply: &Apply,
        transfers: &SnapshotTransfers,
        cx: &Context,
    ) -> bool {
        if mutated("node/restoring-member-holds-requests") {
            return false;
        }
        self.restoring_since.is_some_and(|since| {
            // A node that fetches its state needs a round for each request, and a peer may first
            // have to take a snapshot.
            let count = if transfers.is_fetching() {
                LASTING_ROUNDS
            } else {
                1
            };
            transfers.lacks_snapshot(commit, apply) && now.since(since) >= rounds(count, cx)
        })
    }
}
