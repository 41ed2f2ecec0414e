//! [`PresenceTracker`]: decides whether a machine rejoins after its node was removed.

use std::time::Duration;

use quorate_consensus_api::Index;

use crate::presence::Presence;

/// Time after the end of an absence in which a removal is still attributed to that absence.
const REMOVAL_GRACE: Duration = Duration::from_secs(10);

/// A tracker that distinguishes the removal of a running node from a removal during the node's
/// absence.
#[derive(Debug)]
pub(crate) struct PresenceTracker {
    /// Shortest absence for which the leader may have removed the node as dead.
    absence_min: Option<Duration>,
    /// The last time at which the node had a leader, since the process started.
    had_leader_at: Option<Duration>,
    /// The time at which the last long absence appeared to end. A node that resumes from a pause
    /// briefly reports its old leader.
    returned_at: Option<Duration>,
    /// The last index of the log when the node first had a leader.
    first_index: Option<Index>,
    presence: Presence,
}

impl PresenceTracker {
    pub(crate) fn new(replace_after: Option<Duration>) -> Self {
        // Use 70 %, because the leader has another clock and may have lost the connection earlier.
        let absence_min = replace_after.map(|after| after / 10 * 7);
        Self {
            absence_min,
            had_leader_at: None,
            returned_at: None,
            first_index: None,
            presence: Presence::Returning,
        }
    }

    /// Records the end of the node's log, and the entry that has removed the node. Call it before
    /// [`observe`](Self::observe).
    ///
    /// A restarted node can follow the leader briefly before it notices a removal that its previous
    /// process has requested.
    pub(crate) fn observe_log(&mut self, last: Index, removed_at: Option<Index>) {
        if self.had_leader_at.is_none() {
            self.first_index = Some(last);
        } else if self.presence == Presence::Member
            && removed_at.is_some()
            && removed_at <= self.first_index
        {
            self.presence = Presence::Returning;
            self.had_leader_at = None;
        }
    }

    /// Records the node's current state, and returns its presence.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        is_removed: bool,
        has_leader: bool,
    ) -> Presence {
        let is_absent = |since: Duration| {
            self.absence_min
                .is_some_and(|min| now.saturating_sub(since) >= min)
        };
        let is_away = self.had_leader_at.is_none_or(is_absent);
        let was_away = is_away || self.returned_at.is_some_and(|at| now < at + REMOVAL_GRACE);
        if has_leader && !is_removed {
            if self.had_leader_at.is_some_and(is_absent) {
                self.returned_at = Some(now);
            }
            self.had_leader_at = Some(now);
            self.presence = Presence::Member;
        } else if self.presence == Presence::Member && (is_removed || is_away) {
            self.presence = if was_away {
                Presence::Returning
            } else {
                Presence::Left
            };
        }
        self.presence
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the presence of a node that had a leader at the seconds in `led` and sees its
    /// removal at `second`.
    fn removed_at(second: u64, led: &[u64], replace_after: Option<u64>) -> Presence {
        let mut tracker = PresenceTracker::new(replace_after.map(Duration::from_secs));
        for at in led {
            assert_eq!(
                tracker.observe(Duration::from_secs(*at), false, true),
                Presence::Member
            );
        }
        let presence = tracker.observe(Duration::from_secs(second), true, false);
        assert_eq!(
            tracker.observe(Duration::from_secs(9999), true, false),
            presence,
            "the decision is final"
        );
        presence
    }

    #[test]
    fn presence_without_leader_becomes_returning() {
        let mut tracker = PresenceTracker::new(Some(Duration::from_secs(60)));
        let seen = [(0, false), (1, true), (9, false), (60, false), (61, true)];
        let presences = seen
            .map(|(at, has_leader)| tracker.observe(Duration::from_secs(at), false, has_leader));
        let returning = Presence::Returning;
        let member = Presence::Member;
        assert_eq!(presences, [returning, member, member, returning, member]);
    }

    #[test]
    fn removal_that_precedes_first_leader_contact_lets_node_return() {
        let presence_after = |removed_at| {
            let mut tracker = PresenceTracker::new(None);
            tracker.observe_log(Index(8), None);
            tracker.observe(Duration::ZERO, false, true);
            tracker.observe_log(Index(9), Some(Index(removed_at)));
            tracker.observe(Duration::from_secs(2), true, false)
        };
        assert_eq!(
            [8, 9].map(presence_after),
            [Presence::Returning, Presence::Left]
        );
    }

    #[test]
    fn removed_node_returns_only_if_it_was_absent() {
        assert_eq!(removed_at(3, &[1, 2], Some(60)), Presence::Left);
        assert_eq!(
            removed_at(3, &[], None),
            Presence::Returning,
            "the node was restarted"
        );
        assert_eq!(
            removed_at(70, &[1, 2], Some(60)),
            Presence::Returning,
            "the node was partitioned"
        );
        assert_eq!(
            removed_at(73, &[1, 70], Some(60)),
            Presence::Returning,
            "the node was paused"
        );
        assert_eq!(
            removed_at(91, &[1, 70, 90], Some(60)),
            Presence::Left,
            "the absence ended long before the removal"
        );
        assert_eq!(
            removed_at(70, &[1, 2], None),
            Presence::Left,
            "only an operator can have removed the node"
        );
    }
}
