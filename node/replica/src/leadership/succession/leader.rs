//! The leader's side of succession: it enters the voters' impairments into the [`Ranking`], and
//! hands over if it has a lasting impairment itself.

use quorate_consensus_api::{Engine, PeerProgress, Time};
use quorate_mutation::mutated;

use crate::apply::Apply;
use crate::context::rounds::{LASTING_ROUNDS, timeouts};
use crate::context::{Context, Serving};
use crate::leadership::ranking::{Ranking, own_rank};
use crate::leadership::succession::{LeadershipBackoff, STABLE_TIMEOUTS, Succession, log};
use crate::log::LogState;
use crate::message::impairment::Impairment;
use crate::transfer::SnapshotTransfers;

/// The transfers that this member has begun because of its impairments.
#[derive(Default, Debug)]
pub(super) struct Handovers {
    /// The cause of the last transfer.
    cause: Option<Impairment>,
    /// The earliest time of another transfer for that cause, under the same leader.
    retry_at: Time,
    backoff: LeadershipBackoff,
}

impl Handovers {
    fn is_due(&self, cause: Impairment, now: Time) -> bool {
        now >= self.retry_at || Some(cause) > self.cause
    }

    /// Records the start of a transfer. Writes wait during a transfer, so retries back off. A
    /// leader with a full disk refuses all writes anyway.
    fn record(&mut self, cause: Impairment, cx: &Context) {
        self.cause = Some(cause);
        if cause == Impairment::DiskFull {
            self.retry_at = cx.now + cx.config.election_timeout_max;
            return;
        }
        if cx.now >= self.backoff.until + timeouts(STABLE_TIMEOUTS, cx) {
            self.backoff = LeadershipBackoff::default();
        }
        self.backoff.start(cx);
        self.retry_at = self.backoff.until;
    }

    pub(super) const fn leader_changed(&mut self) {
        self.retry_at = Time::ZERO;
    }

    /// Returns the impairment that still counts after a handover. A slow state machine may catch up
    /// as soon as its member no longer leads, and leadership must not return because of that.
    pub(super) fn former_impairment(&self, cx: &Context) -> Option<Impairment> {
        let cause = self.cause.filter(|_| cx.now < self.backoff.until)?;
        Some(cause.min(Impairment::ApplyLag))
    }
}

impl Succession {
    /// Returns the ranking of the other voters that this leader reaches, with their impairments.
    /// `peers` is their replication progress.
    pub(crate) fn ranking(
        &self,
        mut peers: Vec<PeerProgress>,
        engine: &impl Engine,
        cx: &Context,
    ) -> Ranking {
        let caught_up = self.caught_up_index(cx);
        peers.retain(|peer| {
            engine.membership().is_voter(peer.peer) && engine.is_reachable(peer.peer) != Some(false)
        });
        let successors = peers.iter().map(|peer| {
            // `needs_snapshot` does not count: in Multi-Paxos it holds for healthy voters too, from
            // a compaction until they next report their commit index.
            let is_behind = peer.matched < caught_up;
            let seen = is_behind.then_some(Impairment::LogLag);
            (peer.peer, seen.max(self.reports.of(peer.peer)))
        });
        Ranking::new(cx.identity.node, own_rank(engine, cx), successors)
    }

    /// Returns the reason why this leader cannot do its job, once that reason has lasted.
    pub(crate) fn lasting_impairment<M>(
        &self,
        log: &LogState<M>,
        apply: &Apply,
        transfers: &SnapshotTransfers,
        cx: &Context,
    ) -> Option<Impairment> {
        if mutated("node/impaired-leader-stays") {
            return None;
        }
        let is_stuck = self.is_apply_late(LASTING_ROUNDS, apply);
        if log.disk_space.is_full() {
            Some(Impairment::DiskFull)
        } else if is_stuck && apply.queue.is_restoring() || cx.serving == Serving::Withdrawn {
            Some(Impairment::Restoring)
        } else if is_stuck {
            Some(Impairment::ApplyLag)
        } else if transfers.failures.block_member(cx) {
            Some(Impairment::SnapshotUnavailable)
        } else {
            None
        }
    }

    /// Returns whether this leader should hand over because of `cause`: its backoff has passed, and
    /// a voter is less impaired.
    pub(crate) fn is_handover_due(
        &self,
        cause: Impairment,
        ranking: &Ranking,
        transfers: &SnapshotTransfers,
        cx: &Context,
    ) -> bool {
        let is_known = |voter| {
            cause != Impairment::SnapshotUnavailable || transfers.failures.has_tried(voter, cx)
        };
        self.handovers.is_due(cause, cx.now) && ranking.less_impaired_than(cause).any(is_known)
    }

    /// Records that this leader has begun a transfer because of `cause`.
    pub(crate) fn record_handover(&mut self, cause: Impairment, cx: &Context) {
        log(
            cx,
            format_args!("this node transfers leadership, because {cause}"),
        );
        self.handovers.record(cause, cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::tests::context;

    #[test]
    fn failed_handover_backs_off_unless_disk_is_full() {
        let mut cx = context(1);
        let mut handovers = Handovers::default();
        for (cause, seconds) in [
            (Impairment::ApplyLag, 10),
            (Impairment::ApplyLag, 20),
            (Impairment::DiskFull, 2),
            (Impairment::DiskFull, 2),
        ] {
            assert!(handovers.is_due(cause, cx.now));
            handovers.record(cause, &cx);
            assert!(!handovers.is_due(cause, cx.now));
            assert_eq!(
                handovers.is_due(Impairment::DiskFull, cx.now),
                cause != Impairment::DiskFull
            );
            assert_eq!(handovers.retry_at.since(cx.now).as_secs(), seconds);
            cx.now = handovers.retry_at;
        }
    }
}
