//! [`Links`]: network topologies for tests of partial connectivity.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_consensus_api::Engine;

use super::network::STEP;
use super::{Cluster, timing, voters};

/// A set of working bidirectional links.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Links(BTreeSet<(u64, u64)>);

impl Links {
    /// Returns the links between these pairs of members.
    pub fn between(pairs: impl IntoIterator<Item = (u64, u64)>) -> Self {
        Self(
            pairs
                .into_iter()
                .flat_map(|(a, b)| [(a, b), (b, a)])
                .collect(),
        )
    }

    /// Returns a star: `hub` reaches all `others`, and they reach only `hub`.
    pub fn star(hub: u64, others: impl IntoIterator<Item = u64>) -> Self {
        Self::between(others.into_iter().map(|other| (hub, other)))
    }

    /// Returns a chain of the members `1..=count`: each member reaches only its neighbours.
    pub fn chain(count: u64) -> Self {
        Self::between((1..count).map(|one| (one, one + 1)))
    }

    /// Returns the union of both sets of links.
    #[must_use]
    pub fn and(mut self, others: Self) -> Self {
        self.0.extend(others.0);
        self
    }

    /// Returns the number of members that `id` reaches, including itself.
    pub fn reach(&self, id: u64) -> usize {
        1 + self.0.iter().filter(|(from, _)| *from == id).count()
    }
}

/// The seeds that each case runs with, because election timeouts are random.
const SEEDS: std::ops::Range<u64> = 0..12;

/// Returns the range of times after which a member that receives no further messages may be
/// elected: one election timeout.
pub fn one_timeout() -> RangeInclusive<Duration> {
    timing().election_timeout_min..=timing().election_timeout_max + timing().heartbeat
}

/// Returns the range of times after which a follower of a leader without a quorum may be elected.
/// That leader steps down after the shortest election timeout, and only then the follower's own
/// timeout starts.
pub fn two_timeouts() -> RangeInclusive<Duration> {
    let first = timing().election_timeout_min;
    let second = one_timeout();
    first + *second.start()..=first + *second.end()
}

impl<E: Engine> Cluster<E> {
    /// Returns several clusters of `count` voters, each with another seed.
    pub fn many(count: u64) -> impl Iterator<Item = Self> {
        SEEDS.map(move |seed| Self::with_members(voters(1..=count), seed))
    }

    /// Runs for `time`, and delivers packets only on `links`.
    pub fn run_on(&mut self, time: Duration, links: &Links) {
        self.run_where(time, |from, to| links.0.contains(&(from, to)));
    }

    /// Runs on `links` until a leader commits a new entry. Returns that leader and the time taken,
    /// or `None` after four of the longest election timeouts.
    pub fn until_committed(&mut self, links: &Links) -> Option<(u64, Duration)> {
        let before = self.committed.len();
        let mut took = Duration::ZERO;
        while took < timing().election_timeout_max * 4 {
            if let Some(leader) = self.leader() {
                self.propose(leader);
            }
            self.run_on(STEP, links);
            took += STEP;
            let leader = self
                .leader()
                .filter(|leader| 2 * links.reach(*leader) > self.members.len());
            if let Some(leader) = leader.filter(|_| self.committed.len() > before) {
                return Some((leader, took));
            }
        }
        None
    }

    /// Asserts that `leader` stays the leader, in the same round, for five of the longest election
    /// timeouts.
    pub fn assert_stays(&mut self, links: &Links, leader: u64) {
        let round = self.round(leader);
        self.run_on(timing().election_timeout_max * 5, links);
        assert_eq!(
            (self.leader(), self.round(leader)),
            (Some(leader), round),
            "leadership bounces"
        );
    }
}
