//! [`ElectionTimers`]: when a member starts an election. Timeouts are random, so that candidates do not collide for ever.

use std::time::Duration;

use crate::{Membership, NodeId, Prng, Time, Timing};

/// The timers of a member whose engine has a leader. No part of an engine's fingerprint: two states that differ only
/// here are the same state of the protocol.
#[derive(Clone, Debug)]
pub struct ElectionTimers {
    /// The configured timeouts.
    pub timing: Timing,
    /// The time of this step. Never goes back.
    pub now: Time,
    /// When a member without a leader starts an election.
    pub election: Time,
    /// When a member that has just started asks for votes, without waiting for that.
    early: Option<Time>,
    /// When the leader's last message came to this follower.
    pub contact: Time,
    /// When this leader was elected.
    pub leads_since: Time,
    /// When this member started.
    started: Time,
    /// Until then a member that has just started gives no vote: a leader's lease may depend on its answers from before.
    pub votes_from: Time,
    /// The election timeout last drawn.
    timeout: Duration,
    random: Prng,
}

impl ElectionTimers {
    /// The timers of a member that starts now, and waits for a leader. `seed` is as in [`Setup`](crate::Setup).
    pub fn new(timing: Timing, now: Time, seed: u64, node: NodeId) -> Self {
        let (timeout, random) = (timing.election_timeout_max, Prng::of(seed, node));
        let (election, contact, leads_since, votes_from) = (now, now, now, now);
        let mut timers = Self {
            timing,
            now,
            election,
            early: None,
            contact,
            leads_since,
            started: now,
            votes_from,
            timeout,
            random,
        };
        timers.draw_election();
        timers
    }

    /// This member continues from its disk. With leases, a leader's may depend on what this member answered before it stopped, so it gives no
    /// vote at first (section 6.4.1). The only voter has no leader to wait for, unless a removed one may still have a lease.
    pub fn resume(&mut self, has_leases: bool, is_only_voter: bool) {
        if has_leases {
            self.votes_from = self.now + self.timing.election_timeout_min;
        }
        if is_only_voter {
            self.election = self.votes_from;
        }
    }

    /// This member can reach others, and has not followed a leader since it started. So there may be none, after a start of the whole
    /// cluster, and it asks for votes soon: [early](Self::take_early). `place` is its place among the voters: they ask one after the other,
    /// so that they do not split the votes.
    pub fn hasten(&mut self, place: usize) {
        let heartbeat = self.timing.heartbeat;
        let turn = (heartbeat / 2).saturating_mul(u32::try_from(place).unwrap_or(u32::MAX));
        if self.contact == self.started {
            let at = self.now.max(self.votes_from) + heartbeat / 5 + turn;
            self.early = Some(self.early.map_or(at, |early| early.min(at)));
        }
    }

    /// Takes back [`hasten`](Self::hasten); and if this member `is_first`, hastens it as the first of the voters.
    pub fn hasten_only_first(&mut self, now: Time, is_first: bool) {
        (self.now, self.early) = (self.now.max(now), None);
        if is_first {
            self.hasten(0);
        }
    }

    /// When this member asks for votes next.
    pub fn election_due(&self) -> Time {
        self.early.map_or(self.election, |early| early.min(self.election))
    }

    /// An election is due. Returns whether it is an early one. It begins with a pre-vote that **all** other voters must grant: a leader that
    /// is alive, and has not reached this member yet, does not. The usual timeout continues.
    pub fn take_early(&mut self) -> bool {
        self.early.take().is_some() && self.now < self.election
    }

    /// Draws a random timeout for the next election (Ongaro's thesis, section 3.4). With equal timeouts, candidates
    /// could split the votes for ever.
    pub fn draw_election(&mut self) {
        let Timing { election_timeout_min: min, election_timeout_max: max, .. } = self.timing;
        self.timeout = self.random.between(min, max);
        (self.election, self.early) = (self.now + self.timeout, None);
    }

    /// A message of the leader came: the same timeout begins anew.
    pub fn hear_leader(&mut self) {
        (self.contact, self.early) = (self.now, None);
        self.election = self.now + self.timeout;
    }

    /// The host of `leader` vouched for it at that time, in place of a heartbeat to `node`.
    ///
    /// If that host dies, thousands of groups lose their leader at the same moment, and with random timeouts some would split their votes.
    /// So each of the other voters gets a part of the range to itself, in an order that differs from group to group.
    pub fn hear_pulse(&mut self, at: Time, (node, leader): (NodeId, NodeId), members: &Membership) {
        if at <= self.contact {
            return;
        }
        let others = || members.voters().iter().filter(|voter| **voter != leader);
        let (count, place) = (others().count().max(1) as u32, others().position(|voter| *voter == node));
        let first = Prng(members.store(leader).unwrap_or_default().0 as u64).below(count.into()) as u32;
        let turn = (place.unwrap_or_default() as u32 + first) % count;
        let Timing { election_timeout_min: min, election_timeout_max: max, .. } = self.timing;
        (self.contact, self.early) = (at, None);
        self.election = at
            + min
            + max.saturating_sub(min) / count * turn
            + self.timeout.saturating_sub(min) / (2 * count);
    }

    /// Whether `since` lies at least the shortest election timeout back.
    pub fn is_long_ago(&self, since: Time) -> bool {
        self.now.since(since) >= self.timing.election_timeout_min
    }

    /// Whether a member whose last answer came at `contact` counts as reachable for this leader. Answers from before
    /// its election do not count.
    pub fn hears(&self, contact: Time) -> Option<bool> {
        if self.is_long_ago(contact) {
            return Some(false);
        }
        (contact > self.leads_since).then_some(true)
    }

    /// As [`hears`](Self::hears), for a member whose host may have pulsed since its last answer, until `contact`. A host outlives its
    /// replicas, so pulses alone leave the question open.
    pub fn hears_replica(&self, answered: Time, contact: Time) -> Option<bool> {
        self.hears(answered).filter(|hears| *hears || self.is_long_ago(contact))
    }
}

const MILLION: u32 = 1_000_000;

impl Timing {
    /// How long a leader's lease holds by its own clock, if the others elect no other leader for the shortest election
    /// timeout by theirs, and clocks drift apart by at most so many parts in a million. `None` without leases.
    pub fn lease(&self, drift_ppm_max: Option<u32>) -> Option<Duration> {
        drift_ppm_max.map(|drift| self.election_timeout_min / MILLION * (MILLION - drift))
    }
}
