//! [`Timers`]: the timers of the leaderless engine, and when this member may propose. No part of the fingerprint.

use std::time::Duration;

use consensus_api::{NodeId, Prng, Time, Timing};

use super::Paxos;
use crate::ballot_backoff::BallotBackoff;

/// The timers of one member.
#[derive(Clone, Debug)]
pub(super) struct Timers {
    pub(super) timing: Timing,
    /// The time of this step. Never goes back.
    pub(super) now: Time,
    /// When to send the chosen prefix to the others.
    pub(super) status_at: Time,
    /// When to repeat the messages of the attempt under way.
    pub(super) retry: Time,
    /// No attempt before this: another member has its turn.
    pub(super) not_before: Time,
    /// When to finish a slot that another member left open; [`Time::MAX`] while there is none.
    pub(super) finish: Time,
    /// When this member's ballot under way began, until a value of it was chosen.
    pub(super) begun: Option<Time>,
    backoff: BallotBackoff,
    prng: Prng,
}

impl Timers {
    pub(super) fn new(timing: Timing, now: Time, seed: u64, node: NodeId) -> Self {
        let (backoff, prng) = (BallotBackoff::new(timing.heartbeat), Prng::of(seed, node));
        Self {
            timing,
            now,
            status_at: now,
            retry: now,
            not_before: now,
            finish: Time::MAX,
            begun: None,
            backoff,
            prng,
        }
    }

    pub(super) fn roll(&mut self) -> u64 {
        self.prng.roll()
    }

    /// A ballot of this member begins, with phase 1.
    pub(super) fn begin_ballot(&mut self) {
        self.begun = Some(self.now);
    }

    /// A value of this member's ballot was chosen.
    pub(super) fn succeeded(&mut self) {
        if let Some(begun) = self.begun.take() {
            self.backoff.learn(self.now.since(begun));
        }
        self.not_before = self.now;
    }

    /// Open slots of other members are left to them for a while: longer if no read or proposal here waits for them.
    pub(super) fn draw_finish(&mut self, is_needed: bool) {
        let timing = self.timing;
        let wait = if is_needed {
            self.prng.between(timing.heartbeat / 4, timing.heartbeat)
        } else {
            self.prng.between(timing.election_timeout_min, timing.election_timeout_max)
        };
        self.finish = self.finish.min(self.now + wait);
    }
}

impl Paxos {
    /// Lets another member have its turn.
    pub(super) fn back_off_for(&mut self, member: NodeId) {
        let Timers { now, begun, backoff, prng, .. } = &mut self.timers;
        backoff.learn(begun.take().map_or(Duration::ZERO, |begun| now.since(begun)));
        self.timers.not_before = *now + backoff.wait(&self.membership, [member, self.node], prng);
    }
}
