//! [`Learner`]: catch-up on slots that other members know to be chosen.

use quorate_consensus_api::{Index, NodeId};

/// The highest commit index reported by another member, and the state of the catch-up request to
/// that member.
#[derive(Clone, Hash, Default, Debug)]
pub(crate) struct Learner {
    /// The highest reported commit index.
    chosen_elsewhere: Index,
    /// The member that reported `chosen_elsewhere`.
    source: NodeId,
    /// True while a catch-up request to `source` is in flight.
    pub(crate) is_request_in_flight: bool,
    /// This member's commit index at the last call of [`catch_up`](Self::catch_up).
    last_commit: Index,
}

impl Learner {
    /// Returns true if a member has recently reported `slot` as chosen.
    pub(crate) fn knows_of(&self, slot: Index) -> bool {
        self.chosen_elsewhere >= slot
    }

    /// Records the commit index that member `from` has reported.
    pub(crate) fn observe_commit(&mut self, from: NodeId, commit: Index) {
        if commit >= self.chosen_elsewhere {
            self.chosen_elsewhere = commit;
            self.source = from;
        }
    }

    /// Returns the member to ask for the slots above this member's `commit`, or `None` if no higher
    /// slot is known to be chosen.
    pub(crate) fn ask(&mut self, commit: Index) -> Option<NodeId> {
        self.is_request_in_flight = commit < self.chosen_elsewhere;
        self.is_request_in_flight.then_some(self.source)
    }

    /// Handles chosen entries from a member whose commit index is `reported`. If the entries
    /// advanced this member's commit index from `before` to `commit`, returns the member to ask for
    /// more.
    pub(crate) fn on_entries(
        &mut self,
        from: NodeId,
        reported: Index,
        before: Index,
        commit: Index,
    ) -> Option<NodeId> {
        if !self.knows_of(reported) {
            self.observe_commit(from, reported);
        }
        if commit > before {
            self.ask(commit)
        } else {
            None
        }
    }

    /// Returns true if this member's commit index has advanced since the last
    /// [`catch_up`](Self::catch_up).
    pub(crate) fn has_moved(&self, commit: Index) -> bool {
        self.last_commit != commit
    }

    /// Detects a stalled catch-up; called periodically. If more is chosen elsewhere but `commit`
    /// has not advanced since the last call, a message was lost, and this returns the member to ask
    /// again. That member may have lost its commit index in a crash, so its report is discarded.
    /// Members that still have a higher commit index will report it again.
    pub(crate) fn catch_up(&mut self, commit: Index) -> Option<NodeId> {
        if self.has_moved(commit) {
            self.last_commit = commit;
            return None;
        }
        let source = self.ask(commit);
        self.chosen_elsewhere = commit;
        source
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: NodeId = NodeId(2);

    #[test]
    fn request_is_repeated_only_if_catch_up_stalls() {
        let mut learner = Learner::default();
        learner.observe_commit(SOURCE, Index(9));
        assert!(learner.knows_of(Index(9)) && !learner.knows_of(Index(10)));
        assert_eq!(learner.catch_up(Index(3)), None);
        assert_eq!(learner.catch_up(Index(3)), Some(SOURCE));
    }

    /// Otherwise each duplicated response would start another chain of requests.
    #[test]
    fn response_without_new_entries_causes_no_request() {
        let mut learner = Learner::default();
        let mut respond = |before| learner.on_entries(SOURCE, Index(9), before, Index(3));
        assert_eq!(respond(Index::ZERO), Some(SOURCE));
        assert_eq!(respond(Index(3)), None);
    }
}
