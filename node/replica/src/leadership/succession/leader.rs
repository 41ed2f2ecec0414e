//! The leader's side of succession: it orders the voters by their impairments, and hands over if it
//! has a lasting impairment itself.
//!
//! An *impairment* is a reason why a voter would be a poor leader.

use quorate_consensus_api::{Engine, NodeId, Time};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::context::rounds::{LASTING_ROUNDS, timeouts};
use crate::leadership::succession::{LeadershipBackoff, STABLE_TIMEOUTS, log};
use crate::message::impairment::Impairment;
use crate::replica::Replica;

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

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns the other voters that this leader reaches, with their impairments.
    fn successors(&self) -> Vec<(NodeId, Option<Impairment>)> {
        let caught_up = self.succession.caught_up_index(&self.cx);
        let mut peers = Vec::new();
        self.progress(&mut peers);
        peers.retain(|peer| {
            self.engine.membership().is_voter(peer.peer)
                && self.engine.is_reachable(peer.peer) != Some(false)
        });
        let successors = peers.iter().map(|peer| {
            // `needs_snapshot` does not count: in Multi-Paxos it holds for healthy voters too, from
            // a compaction until they next report their commit index.
            let is_behind = peer.matched < caught_up;
            let seen = is_behind.then_some(Impairment::LogLag);
            (peer.peer, seen.max(self.succession.reports.of(peer.peer)))
        });
        successors.collect()
    }

    /// Returns whether this node leads, and `node` is a reachable voter without an impairment.
    pub(crate) fn is_ready_successor(&self, node: NodeId) -> bool {
        self.successors().contains(&(node, None))
    }

    /// Passes the impairments of the voters to the engine.
    pub(crate) fn order_successors(&mut self) {
        if mutated("node/successor-by-log-alone") {
            return;
        }
        for (voter, impairment) in self.successors() {
            self.engine
                .record_impairment(voter, Impairment::severity(impairment));
        }
    }

    /// Returns the reason why this leader cannot do its job, once that reason has lasted.
    fn lasting_impairment(&self) -> Option<Impairment> {
        let is_stuck = self.is_apply_late(LASTING_ROUNDS);
        if self.log.disk_space.is_full() {
            Some(Impairment::DiskFull)
        } else if is_stuck && self.apply.queue.is_restoring() {
            Some(Impairment::Restoring)
        } else if is_stuck {
            Some(Impairment::ApplyLag)
        } else if self.succession.snapshot_failures.block_member(&self.cx) {
            Some(Impairment::SnapshotUnavailable)
        } else {
            None
        }
    }

    /// Begins a transfer if this leader has a lasting impairment, and a voter is less impaired.
    pub(super) fn hand_over_if_impaired(&mut self) {
        if mutated("node/impaired-leader-stays") {
            return;
        }
        let Some(cause) = self.lasting_impairment() else {
            return;
        };
        if mutated("node/hands-over-to-equal") {
            self.try_transfer(None);
        }
        let is_better = |(voter, impairment): &(NodeId, Option<Impairment>)| {
            let is_known = cause != Impairment::SnapshotUnavailable
                || self
                    .succession
                    .snapshot_failures
                    .has_tried(*voter, &self.cx);
            is_known && *impairment < Some(cause)
        };
        if self.members.admin.is_transferring
            || !self.succession.handovers.is_due(cause, self.cx.now)
            || !self.successors().iter().any(is_better)
        {
            return;
        }
        // After a refusal, the next check causes another attempt.
        if self.try_transfer(None) {
            log(
                &self.cx,
                format_args!("this node transfers leadership, because {cause}"),
            );
            self.succession.handovers.record(cause, &self.cx);
        }
    }

    /// Begins a transfer to `to`, or to the least impaired voter. Returns `false` if the engine
    /// refuses the transfer.
    pub(crate) fn try_transfer(&mut self, to: Option<NodeId>) -> bool {
        self.members.admin.is_transferring = true;
        self.transfer_leadership_to(to);
        // An engine that refuses the transfer does so at once, which clears the flag.
        self.members.admin.is_transferring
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
