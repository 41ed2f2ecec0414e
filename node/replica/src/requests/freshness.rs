//! [`Freshness`]: an upper bound on the staleness of a node's state.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus_api::{Index, Time};

/// Tracks the staleness of the local state from completed read-index rounds. Each round confirms
/// that the state at the read index contains every write that completed before the round began.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// The latest time before which every completed write, on any node, is applied here.
    pub(super) fresh_as_of: Option<Time>,
    /// Read index and start time of each round whose index is not applied yet. Both components
    /// ascend.
    ahead: VecDeque<(Index, Time)>,
}

/// Maximum length of `ahead`. When it is full, a new round replaces the last round.
const AHEAD_MAX: usize = 64;

impl Freshness {
    /// Records that a round which began at `started_at` returned the read index `index`.
    pub(crate) fn record_round(&mut self, index: Index, started_at: Time) {
        while self
            .ahead
            .back()
            .is_some_and(|(later, before)| *later >= index && *before <= started_at)
        {
            self.ahead.pop_back();
        }
        if self
            .ahead
            .back()
            .is_some_and(|(_, before)| *before >= started_at)
        {
            return;
        }
        if self.ahead.len() == AHEAD_MAX {
            self.ahead.pop_back();
        }
        self.ahead.push_back((index, started_at));
    }

    /// Returns whether no round waits for the state machine.
    pub(crate) fn is_idle(&self) -> bool {
        self.ahead.is_empty()
    }

    /// Records that the state machine has applied all entries up to `applied`.
    pub(crate) fn mark_applied(&mut self, applied: Index) {
        while let Some((index, started_at)) = self.ahead.front().copied()
            && index <= applied
        {
            self.fresh_as_of = self.fresh_as_of.max(Some(started_at));
            self.ahead.pop_front();
        }
    }

    /// Returns the maximum staleness of the state, or `None` if it is unknown.
    pub(crate) fn age(&self, now: Time) -> Option<Duration> {
        self.fresh_as_of.map(|fresh_as_of| now.since(fresh_as_of))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Time {
        Time(millis * 1_000_000)
    }

    #[test]
    fn age_counts_from_round_start_once_index_is_applied() {
        let mut freshness = Freshness::default();
        assert_eq!(freshness.age(at(9)), None);
        freshness.record_round(Index(5), at(10));
        freshness.mark_applied(Index(4));
        assert_eq!(freshness.age(at(20)), None);
        freshness.mark_applied(Index(5));
        assert_eq!(freshness.age(at(30)), Some(Duration::from_millis(20)));
    }

    #[test]
    fn late_response_to_older_round_does_not_reduce_age() {
        let mut freshness = Freshness::default();
        freshness.record_round(Index(7), at(50));
        freshness.record_round(Index(6), at(40));
        freshness.mark_applied(Index(6));
        assert_eq!(freshness.age(at(60)), None);
        freshness.record_round(Index(6), at(55));
        freshness.mark_applied(Index(6));
        assert_eq!(freshness.age(at(60)), Some(Duration::from_millis(5)));
    }

    #[test]
    fn stalled_state_machine_keeps_rounds_bounded() {
        let mut freshness = Freshness::default();
        (1..=1000).for_each(|index| freshness.record_round(Index(index), at(index)));
        assert_eq!(freshness.ahead.len(), AHEAD_MAX);
        freshness.mark_applied(Index(1000));
        assert_eq!(freshness.age(at(1000)), Some(Duration::ZERO));
    }
}
