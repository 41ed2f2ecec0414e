//! [`Delegations`]: snapshots that followers send on behalf of the leader, to save the leader's
//! disk and network bandwidth.
//!
//! The leader delegates a transfer to a follower, and expects progress reports. The follower sends
//! a snapshot of its own that reaches the start of the leader's log. The receiver accepts chunks
//! from any sender, keeps the senders' chunks separate, and installs the first complete snapshot.
//! So a failure of the follower costs only time: the leader then sends the snapshot itself.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Index, NodeId, Time};
use quorate_mutation::mutated;

use crate::apply::retention::NO_INDEX;

/// The transfers that this leader has delegated.
#[derive(Debug)]
pub(crate) struct Delegations {
    /// Timeout for a progress report.
    timeout: Duration,
    /// The delegated transfers, by receiver.
    delegated: BTreeMap<NodeId, Delegated>,
}

/// A transfer that the follower `by` makes.
#[derive(Debug)]
struct Delegated {
    by: NodeId,
    /// The minimum index of the follower's snapshot.
    least: Index,
    /// The deadline for the next progress report. After it, the leader sends the snapshot itself.
    until: Time,
}

impl Delegations {
    pub(crate) const fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            delegated: BTreeMap::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.delegated.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.delegated
            .values()
            .map(|delegated| delegated.until)
            .min()
            .unwrap_or(Time::MAX)
    }

    /// Returns whether a transfer to the member `to` is delegated.
    pub(crate) fn is_delegated(&self, to: NodeId) -> bool {
        self.delegated.contains_key(&to)
    }

    /// Drops all delegations, because this node has lost leadership.
    pub(crate) fn clear(&mut self) {
        self.delegated.clear();
    }

    pub(crate) fn insert(&mut self, now: Time, to: NodeId, by: NodeId, least: Index) {
        let until = self.report_deadline(now);
        self.delegated.insert(to, Delegated { by, least, until });
    }

    /// Returns the lowest index that a receiver may need after a delegated snapshot, among the
    /// receivers for which `is_served` holds.
    pub(crate) fn lowest_needed_index(&self, is_served: impl Fn(NodeId) -> bool) -> Index {
        self.delegated
            .iter()
            .filter(|(to, _)| is_served(**to))
            .map(|(_, delegated)| delegated.least.next())
            .min()
            .unwrap_or(NO_INDEX)
    }

    /// Returns the deadline for a follower's next progress report.
    fn report_deadline(&self, now: Time) -> Time {
        if mutated("node/relay-waited-for-without-end") {
            return Time::MAX;
        }
        now + self.timeout
    }

    /// Returns the number of transfers that are delegated to the follower `follower`.
    pub(crate) fn load(&self, follower: NodeId) -> usize {
        self.delegated
            .values()
            .filter(|delegated| delegated.by == follower)
            .count()
    }

    /// Extends the deadline after a progress report from `by`.
    pub(crate) fn record_progress(&mut self, now: Time, to: NodeId, by: NodeId) {
        let until = self.report_deadline(now);
        if let Some(delegated) = self
            .delegated
            .get_mut(&to)
            .filter(|delegated| delegated.by == by)
        {
            delegated.until = until;
        }
    }

    /// Ends the delegation of the transfer to `to`, if it is delegated to `by`. Returns whether it
    /// was.
    pub(crate) fn end(&mut self, to: NodeId, by: NodeId) -> bool {
        let mut is_delegate = self
            .delegated
            .get(&to)
            .is_some_and(|delegated| delegated.by == by);
        is_delegate |= mutated("node/relay-ended-by-another");
        is_delegate && self.delegated.remove(&to).is_some()
    }

    /// Ends a delegation whose progress report is overdue, and returns its receiver.
    pub(crate) fn take_overdue(&mut self, now: Time) -> Option<NodeId> {
        let to = self
            .delegated
            .iter()
            .find(|(_, delegated)| delegated.until <= now)
            .map(|(to, _)| *to)?;
        self.delegated.remove(&to);
        Some(to)
    }

    /// Returns the receivers of the transfers that are delegated to `by`.
    pub(crate) fn receivers_of(&self, by: NodeId) -> Vec<NodeId> {
        self.delegated
            .iter()
            .filter(|(_, delegated)| delegated.by == by)
            .map(|(to, _)| *to)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);
    const PEER: NodeId = NodeId(3);
    const FOLLOWER: NodeId = NodeId(2);

    fn delegated() -> Delegations {
        let mut delegations = Delegations::new(TIMEOUT);
        delegations.insert(Time::ZERO, PEER, FOLLOWER, Index(7));
        delegations
    }

    #[test]
    fn delegation_progress_report_extends_deadline() {
        let mut delegations = delegated();
        let later = Time::ZERO + TIMEOUT / 2;
        delegations.record_progress(later, PEER, FOLLOWER);
        assert_eq!(
            delegations.take_overdue(Time::ZERO + TIMEOUT),
            None,
            "the follower has reported progress"
        );
        assert_eq!(delegations.next_deadline(), later + TIMEOUT);
        assert_eq!(
            delegations.take_overdue(later + TIMEOUT),
            Some(PEER),
            "now the leader sends"
        );
        assert_eq!(
            (delegations.next_deadline(), delegations.load(FOLLOWER)),
            (Time::MAX, 0)
        );
        assert_eq!(
            (
                delegated().lowest_needed_index(|_| true),
                delegations.lowest_needed_index(|_| true)
            ),
            (Index(8), NO_INDEX),
            "entries are retained only while the transfer is delegated"
        );
    }

    #[test]
    fn delegation_report_from_other_follower_is_ignored() {
        let mut delegations = delegated();
        assert!(
            !delegations.end(PEER, NodeId(4)),
            "the transfer is delegated to another follower"
        );
        delegations.record_progress(Time::ZERO + TIMEOUT / 2, PEER, NodeId(4));
        assert_eq!(
            delegations.next_deadline(),
            Time::ZERO + TIMEOUT,
            "another follower's report does not extend the deadline"
        );
        assert!(delegations.end(PEER, FOLLOWER));
        assert!(
            !delegations.end(PEER, FOLLOWER),
            "a delegation ends only once"
        );
    }
}
