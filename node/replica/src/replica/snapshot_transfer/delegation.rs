//! [`Delegations`]: snapshots that followers send on behalf of the leader, to spare its disk and its network.
//!
//! The leader asks one follower, and expects reports of progress. The follower sends its own newest snapshot, as a leader would, if that
//! reaches as far as the leader's log goes back. The receiver takes pieces from any sender, keeps those of each sender apart, and installs
//! the first snapshot that is complete. So nothing depends on the follower: if it fails, that only costs time, and then the leader sends.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::mutation::mutated;
use consensus_api::{Index, NodeId, Time};

use crate::replica::apply::retention::NOWHERE;

#[derive(Debug)]
pub(crate) struct Delegations {
    patience: Duration,
    /// By the receiver of the snapshot.
    delegated: BTreeMap<NodeId, Delegated>,
}

#[derive(Debug)]
struct Delegated {
    by: NodeId,
    /// Its snapshot covers the log at least up to here.
    least: Index,
    /// Without a report of progress by then, the leader sends the snapshot itself.
    until: Time,
}

impl Delegations {
    pub(crate) const fn new(patience: Duration) -> Self {
        Self { patience, delegated: BTreeMap::new() }
    }

    pub(crate) fn are_none(&self) -> bool {
        self.delegated.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.delegated.values().map(|delegated| delegated.until).min().unwrap_or(Time::MAX)
    }

    /// Whether a follower was delegated to send a snapshot to this member.
    pub(crate) fn is_asked(&self, to: NodeId) -> bool {
        self.delegated.contains_key(&to)
    }

    /// Forgets all: this node lost leadership.
    pub(crate) fn clear(&mut self) {
        self.delegated.clear();
    }

    pub(crate) fn ask(&mut self, now: Time, to: NodeId, by: NodeId, least: Index) {
        let until = self.waits_until(now);
        self.delegated.insert(to, Delegated { by, least, until });
    }

    /// The first entry that a receiver may need after the snapshot that a follower sends.
    pub(crate) fn needed(&self) -> Index {
        self.delegated.values().map(|delegated| delegated.least.next()).min().unwrap_or(NOWHERE)
    }

    /// The timeout for a follower that was just delegated, or heard from.
    fn waits_until(&self, now: Time) -> Time {
        if mutated("node/relay-waited-for-without-end") {
            return Time::MAX;
        }
        now + self.patience
    }

    /// How many snapshots this follower was delegated to send.
    pub(crate) fn load(&self, of: NodeId) -> usize {
        self.delegated.values().filter(|delegated| delegated.by == of).count()
    }

    /// That follower reports progress.
    pub(crate) fn is_alive(&mut self, now: Time, to: NodeId, by: NodeId) {
        let until = self.waits_until(now);
        if let Some(delegated) = self.delegated.get_mut(&to).filter(|delegated| delegated.by == by) {
            delegated.until = until;
        }
    }

    /// That follower's part is over. Returns whether it had one.
    pub(crate) fn end(&mut self, to: NodeId, by: NodeId) -> bool {
        let mut is_its_part = self.delegated.get(&to).is_some_and(|delegated| delegated.by == by);
        is_its_part |= mutated("node/relay-ended-by-another");
        is_its_part && self.delegated.remove(&to).is_some()
    }

    /// The receiver of a snapshot whose follower has been silent for too long.
    pub(crate) fn take_overdue(&mut self, now: Time) -> Option<NodeId> {
        let to = self.delegated.iter().find(|(_, delegated)| delegated.until <= now).map(|(to, _)| *to)?;
        self.delegated.remove(&to);
        Some(to)
    }

    /// The receivers that this follower was delegated to serve.
    pub(crate) fn asked_of(&self, by: NodeId) -> Vec<NodeId> {
        self.delegated.iter().filter(|(_, delegated)| delegated.by == by).map(|(to, _)| *to).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(2);
    const PEER: NodeId = NodeId(3);
    const DEPUTY: NodeId = NodeId(2);

    fn delegated() -> Delegations {
        let mut delegations = Delegations::new(PATIENCE);
        delegations.ask(Time::ZERO, PEER, DEPUTY, Index(7));
        delegations
    }

    #[test]
    fn a_follower_is_waited_for_as_long_as_it_gives_signs_of_life() {
        let (mut delegations, later) = (delegated(), Time::ZERO + PATIENCE / 2);
        delegations.is_alive(later, PEER, DEPUTY);
        assert_eq!(delegations.take_overdue(Time::ZERO + PATIENCE), None, "it has reported since");
        assert_eq!(delegations.next_deadline(), later + PATIENCE);
        assert_eq!(delegations.take_overdue(later + PATIENCE), Some(PEER), "now the leader sends");
        assert_eq!((delegations.next_deadline(), delegations.load(DEPUTY)), (Time::MAX, 0));
        assert_eq!(
            (delegated().needed(), delegations.needed()),
            (Index(8), NOWHERE),
            "what it may need is kept until then"
        );
    }

    #[test]
    fn only_the_follower_that_was_asked_ends_its_part() {
        let mut delegations = delegated();
        assert!(!delegations.end(PEER, NodeId(4)), "another was delegated since");
        delegations.is_alive(Time::ZERO + PATIENCE / 2, PEER, NodeId(4));
        assert_eq!(
            delegations.next_deadline(),
            Time::ZERO + PATIENCE,
            "nor does another's report count for it"
        );
        assert!(delegations.end(PEER, DEPUTY));
        assert!(!delegations.end(PEER, DEPUTY), "once");
    }
}
