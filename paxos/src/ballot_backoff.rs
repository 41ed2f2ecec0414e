//! [`BallotBackoff`]: the delay before a member starts its next ballot, where every member may
//! propose. Without a backoff, two proposers could preempt each other for ever (Lamport 2001,
//! section 2.4).
//!
//! The backoff is round-robin. Each ballot gets twice the time that a ballot needs to get a value
//! chosen. Then the next member in the membership starts its ballot. With exponential backoff, the
//! members that lost most often would wait longest, and could starve.

use std::time::Duration;

use quorate_consensus_api::{Membership, NodeId, Prng};

/// Round-robin backoff between competing proposers, scaled by an estimate of a ballot's latency.
#[derive(Clone, Debug)]
pub(crate) struct BallotBackoff {
    /// The configured retransmission interval.
    retry_after: Duration,
    /// Upper bound of the estimate.
    latency_max: Duration,
    /// Estimated time that a ballot needs, over both phases, to get a value chosen.
    latency: Duration,
}

impl BallotBackoff {
    /// Creates a backoff whose initial estimate is a few round trips on a local network, for which
    /// `retry_after` is the usual timeout.
    pub(crate) fn new(retry_after: Duration, latency_max: Duration) -> Self {
        Self {
            retry_after,
            latency_max: latency_max.max(retry_after / 2),
            latency: retry_after / 32,
        }
    }

    /// Updates the estimate with the time from the start of this member's ballot until the ballot
    /// was given up.
    ///
    /// The ballot would have needed longer, so the estimate grows until it suffices. Above half the
    /// retransmission interval it at most doubles, because a ballot may also have waited for a
    /// quorum to return. `elapsed` is zero if this member backs off without a ballot of its own.
    /// The estimate then decays, so that a single slow write does not delay the other members for
    /// long.
    pub(crate) fn record_latency(&mut self, elapsed: Duration) {
        let latency_min = self.retry_after / 512;
        let decayed = self.latency / 16 * 15;
        self.latency = elapsed
            .max(decayed)
            .max(latency_min)
            .min(self.bound_by(self.latency));
    }

    /// Updates the estimate with the time that a ballot of this member needed to get a value
    /// chosen.
    pub(crate) fn record_success(&mut self, elapsed: Duration) {
        self.record_latency(elapsed);
        self.latency = self.latency.min(self.bound_by(elapsed));
    }

    /// Returns the highest estimate that `sample` justifies.
    fn bound_by(&self, sample: Duration) -> Duration {
        sample
            .saturating_mul(2)
            .clamp(self.retry_after / 2, self.latency_max)
    }

    /// Returns the interval after which a message without a response is retransmitted.
    pub(crate) fn retry_interval(&self) -> Duration {
        self.retry_after.max(self.latency)
    }

    /// Returns how long `node` waits after seeing a ballot of `owner`. The wait covers that ballot
    /// and the members between `owner` and `node`.
    pub(crate) fn wait(
        &self,
        membership: &Membership,
        owner: NodeId,
        node: NodeId,
        prng: &mut Prng,
    ) -> Duration {
        let position = |node| {
            membership
                .members()
                .position(|member| member == node)
                .unwrap_or_default()
        };
        let members = membership.members().count();
        // The number of members after `owner` and before `node`, in cyclic order.
        let ahead = (position(node) + members)
            .saturating_sub(position(owner) + 1)
            .checked_rem(members);
        // One period for each of those members, and two for the ballot of `owner`.
        let periods = u32::try_from(ahead.unwrap_or_default())
            .unwrap_or(u32::MAX)
            .saturating_add(2);
        self.latency
            .saturating_mul(periods)
            .saturating_add(prng.between(Duration::ZERO, self.latency / 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETRY: Duration = Duration::from_millis(100);
    const SLOW: Duration = Duration::from_secs(1);

    #[test]
    fn members_after_the_owner_get_turns_that_do_not_overlap() {
        let membership = Membership::of_voters((1..=4).map(NodeId)).expect("four members");
        let mut backoff = BallotBackoff::new(RETRY, SLOW);
        let latency = RETRY / 10;
        backoff.record_success(latency);
        for seed in 0..20 {
            for (node, turn) in [(3, 2), (4, 3), (1, 4)] {
                let mut prng = Prng::of(seed, NodeId(node));
                let wait = backoff.wait(&membership, NodeId(2), NodeId(node), &mut prng);
                let turn = latency * turn..latency * (turn + 1);
                assert!(turn.contains(&wait), "node {node}: {wait:?}");
            }
        }
    }

    #[test]
    fn retransmission_slows_down_only_while_ballots_are_slow() {
        let mut backoff = BallotBackoff::new(RETRY, SLOW);
        backoff.record_latency(SLOW);
        assert_eq!(backoff.retry_interval(), RETRY, "one ballot proves little");
        (0..10).for_each(|_| backoff.record_latency(SLOW));
        assert_eq!(backoff.retry_interval(), SLOW);
        backoff.record_success(RETRY / 10);
        assert_eq!(backoff.retry_interval(), RETRY);
    }
}
