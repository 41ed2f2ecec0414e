//! [`Timers`]: the timers and the backoff of leaderless Paxos. They are excluded from the state
//! hash.

use std::time::Duration;

use quorate_consensus_api::{NodeId, Prng, Time, Timing};

use super::Paxos;
use crate::ballot_backoff::BallotBackoff;

/// The timers of one member.
#[derive(Clone, Debug)]
pub(super) struct Timers {
    pub(super) timing: Timing,
    /// The time of the current step. Monotonic.
    pub(super) now: Time,
    /// The start time of this incarnation.
    pub(super) started: Time,
    /// Time of the next commit index broadcast.
    pub(super) status_at: Time,
    /// Time of the next retransmission for the attempt in progress.
    pub(super) retry: Time,
    /// End of the backoff. No attempt starts earlier.
    pub(super) not_before: Time,
    /// Time at which to finish a slot that another member left open. [`Time::MAX`] if there is no
    /// such slot.
    pub(super) finish_at: Time,
    /// Start time of this member's ballot, until the ballot gets a value chosen.
    pub(super) begun: Option<Time>,
    backoff: BallotBackoff,
    prng: Prng,
}

impl Timers {
    pub(super) fn new(timing: Timing, now: Time, seed: u64, node: NodeId) -> Self {
        let backoff = BallotBackoff::new(timing.heartbeat, timing.election_timeout_max);
        let prng = Prng::of(seed, node);
        Self {
            timing,
            now,
            started: now,
            status_at: now,
            retry: now,
            not_before: now,
            finish_at: Time::MAX,
            begun: None,
            backoff,
            prng,
        }
    }

    /// Returns the next random number.
    pub(super) fn roll(&mut self) -> u64 {
        self.prng.roll()
    }

    /// Schedules the next retransmission of the current attempt's messages.
    pub(super) fn schedule_retry(&mut self) {
        self.retry = self.now + self.backoff.retry_interval();
    }

    /// Records that this member starts phase 1 with a new ballot.
    pub(super) fn begin_ballot(&mut self) {
        self.begun = Some(self.now);
    }

    /// Records that this member's ballot got a value chosen, and ends the backoff.
    pub(super) fn record_success(&mut self) {
        if let Some(begun) = self.begun.take() {
            self.backoff.record_success(self.now.since(begun));
        }
        self.not_before = self.now;
    }

    /// Draws the random delay before this member finishes another member's open slot. The delay is
    /// shorter if `is_needed`, when a local request waits for the slot.
    pub(super) fn schedule_finish(&mut self, is_needed: bool) {
        let timing = self.timing;
        let wait = if is_needed {
            self.prng.between(timing.heartbeat / 4, timing.heartbeat)
        } else {
            self.prng
                .between(timing.election_timeout_min, timing.election_timeout_max)
        };
        self.finish_at = self.finish_at.min(self.now + wait);
    }
}

impl Paxos {
    /// Backs off in favour of `member`.
    pub(super) fn back_off_for(&mut self, member: NodeId) {
        let Timers {
            now,
            begun,
            backoff,
            prng,
            ..
        } = &mut self.timers;
        let elapsed = match begun.take() {
            Some(begun) => now.since(begun),
            None => Duration::ZERO,
        };
        backoff.record_latency(elapsed);
        self.timers.not_before = *now + backoff.wait(&self.membership, member, self.node, prng);
    }
}
