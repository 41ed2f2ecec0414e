//! [`ElectionTimers`]: decides when a member campaigns. Timeouts are randomized to avoid repeated
//! split votes.

use std::time::Duration;

use quorate_consensus_api::{Membership, NodeId, Prng, Time, Timing};

/// The election and contact timers of a member, for engines that have a leader.
///
/// Engines exclude the timers from their [`Hash`] fingerprint: states that differ only in their
/// timers are the same protocol state.
#[derive(Clone, Debug)]
pub struct ElectionTimers {
    /// The configured timeouts.
    pub timing: Timing,
    /// The time of the current step. Never decreases.
    pub now: Time,
    /// The election deadline: the time at which a member without a leader campaigns.
    pub election: Time,
    /// The time at which a newly started member campaigns early, before the election deadline.
    early: Option<Time>,
    /// The time at which this follower last received a message from the leader.
    pub contact: Time,
    /// The time at which arriving bytes of the leader last counted as contact.
    transmission: Time,
    /// The time at which this member was elected leader.
    pub leads_since: Time,
    /// The time at which this member started.
    started: Time,
    /// The earliest time at which a restarted member grants votes. A leader's lease may depend on
    /// responses from before the restart.
    pub votes_from: Time,
    /// The election timeout last drawn.
    timeout: Duration,
    /// The leader that this member follows, and this member's position among the successors of that
    /// leader.
    succession: Option<(NodeId, Succession)>,
    /// Whether the leader's process has ended since its last message.
    is_leader_down: bool,
    random: Prng,
}

/// The position of a voter among the voters that may succeed a leader.
#[derive(Clone, Copy, Debug)]
struct Succession {
    /// The voter's place in the order of campaigns, from 0.
    position: u32,
    /// The number of voters other than the leader, and at least one.
    count: u32,
}

impl Succession {
    /// Returns the position of `node`. The order depends on the leader's store, so it differs from
    /// group to group.
    fn of(node: NodeId, leader: NodeId, members: &Membership) -> Self {
        let others = || members.voters().iter().filter(|voter| **voter != leader);
        let count = others().count().max(1) as u32;
        let position = others().position(|voter| *voter == node);
        // All members compute the same rotation, because they seed it with the same store ID.
        let seed = members.store(leader).unwrap_or_default().0 as u64;
        let rotation = Prng(seed).below(count.into()) as u32;
        Self {
            position: (position.unwrap_or_default() as u32 + rotation) % count,
            count,
        }
    }
}

impl ElectionTimers {
    /// Creates the timers of a member that starts at `now` and waits for a leader. `seed` is
    /// [`Setup::seed`](quorate_consensus_api::Setup::seed).
    pub fn new(timing: Timing, now: Time, seed: u64, node: NodeId) -> Self {
        let timeout = timing.election_timeout_max;
        let random = Prng::of(seed, node);
        let election = now;
        let contact = now;
        let leads_since = now;
        let votes_from = now;
        let mut timers = Self {
            timing,
            now,
            election,
            early: None,
            contact,
            transmission: now,
            leads_since,
            started: now,
            votes_from,
            timeout,
            succession: None,
            is_leader_down: false,
            random,
        };
        timers.draw_election();
        timers
    }

    /// Adjusts the timers of a member that restarts from its disk.
    ///
    /// With leases, the member grants no vote for the minimum election timeout, because a leader's
    /// lease may depend on the member's responses from before the restart (Ongaro's thesis, section
    /// 6.4.1). A sole voter campaigns as soon as it may vote: it waits only for the lease that a
    /// removed leader may still hold.
    pub fn resume(&mut self, has_leases: bool, is_only_voter: bool) {
        if has_leases {
            self.votes_from = self.now + self.timing.election_timeout_min;
        }
        if is_only_voter {
            self.election = self.votes_from;
        }
    }

    /// Schedules an [early election](Self::take_early), unless a leader has contacted this member
    /// since it started.
    ///
    /// Call this method when the member can reach its peers. After a start of the whole cluster
    /// there is no leader, so waiting for a full timeout is useless. `position` is the member's
    /// position among the voters, which campaign in that order to avoid split votes.
    pub fn campaign_early(&mut self, position: usize) {
        let heartbeat = self.timing.heartbeat;
        let stagger = (heartbeat / 2).saturating_mul(u32::try_from(position).unwrap_or(u32::MAX));
        // `contact` keeps its initial value until a leader sends a message.
        if self.contact == self.started {
            let at = self.now.max(self.votes_from) + heartbeat / 5 + stagger;
            self.early = Some(self.early.unwrap_or(Time::MAX).min(at));
        }
    }

    /// Cancels a scheduled early election. If `is_first`, schedules a new early election in the
    /// first voter's position.
    pub fn campaign_early_if_first(&mut self, now: Time, is_first: bool) {
        self.now = self.now.max(now);
        self.early = None;
        if is_first {
            self.campaign_early(0);
        }
    }

    /// Returns the time at which this member campaigns next.
    pub fn election_due(&self) -> Time {
        match self.early {
            Some(early) => early.min(self.election),
            None => self.election,
        }
    }

    /// Clears the scheduled early election, and returns whether the election that is due now is an
    /// early election.
    ///
    /// An early election begins with a pre-vote that **all** other voters must grant, so a live
    /// leader that has not reached this member yet prevents the election. The regular election
    /// timeout keeps running.
    pub fn take_early(&mut self) -> bool {
        self.early.take().is_some() && self.now < self.election
    }

    /// Restarts the election timer with a new random timeout. Equal timeouts could split the votes
    /// forever (Ongaro's thesis, section 3.4).
    pub fn draw_election(&mut self) {
        let Timing {
            election_timeout_min: min,
            election_timeout_max: max,
            ..
        } = self.timing;
        self.timeout = self.random.between(min, max);
        self.election = self.now + self.timeout;
        self.early = None;
        self.succession = None;
    }

    /// Records a message from the leader, and restarts the election timer with the same timeout.
    pub fn record_leader_contact(&mut self) {
        self.contact = self.now;
        self.early = None;
        self.is_leader_down = false;
        self.election = self.now + self.timeout;
    }

    /// Records a message from `leader` on the follower `node`, and restarts the election timer.
    ///
    /// The first election after the loss of a leader needs no random timeout. The followers
    /// campaign in a fixed order, two heartbeats apart. The first follower waits half a heartbeat
    /// beyond the minimum timeout, so that the other followers have timed out too. If no follower
    /// wins, the next timeouts are random.
    #[inline]
    pub fn follow(&mut self, node: NodeId, leader: NodeId, members: &Membership) {
        self.record_leader_contact();
        let Succession { position, count } = match self.succession {
            Some((known, succession)) if known == leader => succession,
            _ => {
                let succession = Succession::of(node, leader, members);
                self.succession = Some((leader, succession));
                succession
            }
        };
        let Timing {
            heartbeat,
            election_timeout_min: min,
            election_timeout_max: max,
        } = self.timing;
        let interval = heartbeat
            .saturating_mul(2)
            .min(max.saturating_sub(min) / count);
        self.election = self.now + min + interval / 4 + interval * position;
    }

    /// Records that the process of the [followed](Self::follow) leader has ended. The followers
    /// campaign in the same order as after a timeout, but without that timeout, and vote at once.
    /// Do not call this method if the leader may hold a lease.
    pub fn record_leader_down(&mut self, now: Time) {
        let Some((_, Succession { position, .. })) = self.succession else {
            return;
        };
        self.now = self.now.max(now);
        self.is_leader_down = true;
        let heartbeat = self.timing.heartbeat;
        self.election = self
            .election
            .min(self.now + heartbeat / 2 + heartbeat.saturating_mul(2 * position));
    }

    /// Records that bytes from or to the leader are arriving, and restarts the election timer with
    /// the same timeout. Does nothing once the leader has been silent for `silence_max`.
    pub fn record_leader_transmission(&mut self, now: Time, silence_max: Duration) {
        self.now = self.now.max(now);
        if !self.is_leader_down && self.now.since(self.contact) < silence_max {
            self.election = self.election + self.now.since(self.contact.max(self.transmission));
            self.transmission = self.now;
        }
    }

    /// Returns whether there was contact with the leader within the minimum election timeout, and
    /// its process has not ended since.
    pub fn is_leader_live(&self) -> bool {
        !self.is_leader_down && !self.is_long_ago(self.contact.max(self.transmission))
    }

    /// Records that the host of `leader` sent a host heartbeat at time `at`, which replaces a
    /// heartbeat to the quiescent follower `node`.
    ///
    /// If that host fails, thousands of groups lose their leader at once, and with random timeouts
    /// some groups would split their votes. Therefore each other voter gets its own slice of the
    /// timeout range, in an order that differs from group to group.
    pub fn record_host_heartbeat(
        &mut self,
        at: Time,
        (node, leader): (NodeId, NodeId),
        members: &Membership,
    ) {
        if at <= self.contact {
            return;
        }
        let Succession {
            position: slice,
            count,
        } = Succession::of(node, leader, members);
        let Timing {
            election_timeout_min: min,
            election_timeout_max: max,
            ..
        } = self.timing;
        self.contact = at;
        self.early = None;
        self.is_leader_down = false;
        let slice_start = max.saturating_sub(min) / count * slice;
        // The random part of the timeout is scaled to the first half of the slice.
        let jitter = self.timeout.saturating_sub(min) / (2 * count);
        self.election = at + min + slice_start + jitter;
    }

    /// Returns whether at least the minimum election timeout has elapsed since `since`.
    pub fn is_long_ago(&self, since: Time) -> bool {
        self.now.since(since) >= self.timing.election_timeout_min
    }

    /// Returns whether this leader considers a member reachable whose last response arrived at
    /// `contact`.
    ///
    /// Returns `Some(false)` after the minimum election timeout. Until then, returns `None` if the
    /// response predates this leader's election.
    pub fn is_reachable(&self, contact: Time) -> Option<bool> {
        if self.is_long_ago(contact) {
            return Some(false);
        }
        (contact > self.leads_since).then_some(true)
    }

    /// Like [`is_reachable`](Self::is_reachable), for a replica that last responded at `responded`
    /// and whose last response or host heartbeat arrived at `contact`. A host outlives its
    /// replicas, so host heartbeats alone yield `None`.
    pub fn is_replica_reachable(&self, responded: Time, contact: Time) -> Option<bool> {
        match self.is_reachable(responded) {
            Some(false) if !self.is_long_ago(contact) => None,
            reachable => reachable,
        }
    }
}
