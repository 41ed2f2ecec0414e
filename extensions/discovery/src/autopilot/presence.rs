//! [`Presence`]: what a machine makes of the removal of its node.

use std::time::Duration;

/// Whether a machine's node belongs to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    Member,
    /// It was removed while it ran, so somebody wanted that. It stays out until it is started again.
    Left,
    /// It has been away, and has found no leader since. The members refuse a node that they have removed meanwhile, so its machine asks to
    /// be added as a learner. That changes nothing if it still is a member.
    Returning,
}

/// After it is back, a node may take so long to learn that it was removed meanwhile.
const LEARNS_WITHIN: Duration = Duration::from_secs(10);

/// Tells a removal of a node that runs from one in its absence.
#[derive(Debug)]
pub(crate) struct PresenceTracker {
    /// An absence of this length may have been taken for death.
    absence_min: Option<Duration>,
    /// When the node last had a leader, since it started.
    led_at: Option<Duration>,
    /// When such an absence last seemed to end: a node that was paused believes in its leader for a moment.
    back_at: Option<Duration>,
    presence: Presence,
}

impl PresenceTracker {
    pub(crate) fn new(replace_after: Option<Duration>) -> Self {
        // The leader counts by another clock, and may have lost the connection before this node did.
        let absence_min = replace_after.map(|after| after / 10 * 7);
        Self { absence_min, led_at: None, back_at: None, presence: Presence::Returning }
    }

    pub(crate) fn observe(&mut self, now: Duration, is_removed: bool, has_leader: bool) -> Presence {
        let is_absent =
            |since: Duration| self.absence_min.is_some_and(|min| now.saturating_sub(since) >= min);
        let is_away = self.led_at.is_none_or(is_absent);
        let was_away = is_away || self.back_at.is_some_and(|at| now < at + LEARNS_WITHIN);
        if has_leader && !is_removed {
            self.back_at = if self.led_at.is_some_and(is_absent) { Some(now) } else { self.back_at };
            (self.led_at, self.presence) = (Some(now), Presence::Member);
        } else if self.presence == Presence::Member && (is_removed || is_away) {
            self.presence = if was_away { Presence::Returning } else { Presence::Left };
        }
        self.presence
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a node makes of its removal at this second, after it had a leader at those.
    fn removed_at(second: u64, led: &[u64], replace_after: Option<u64>) -> Presence {
        let mut tracker = PresenceTracker::new(replace_after.map(Duration::from_secs));
        for at in led {
            assert_eq!(tracker.observe(Duration::from_secs(*at), false, true), Presence::Member);
        }
        let presence = tracker.observe(Duration::from_secs(second), true, false);
        assert_eq!(tracker.observe(Duration::from_secs(9999), true, false), presence, "it decides once");
        presence
    }

    #[test]
    fn a_node_that_finds_no_leader_asks_whether_it_is_a_member() {
        let mut tracker = PresenceTracker::new(Some(Duration::from_secs(60)));
        let seen = [(0, false), (1, true), (9, false), (60, false), (61, true)];
        let presences =
            seen.map(|(at, has_leader)| tracker.observe(Duration::from_secs(at), false, has_leader));
        let (returning, member) = (Presence::Returning, Presence::Member);
        assert_eq!(presences, [returning, member, member, returning, member]);
    }

    #[test]
    fn a_node_stays_out_if_it_saw_its_removal_and_returns_if_it_was_away() {
        assert_eq!(removed_at(3, &[1, 2], Some(60)), Presence::Left);
        assert_eq!(removed_at(3, &[], None), Presence::Returning, "it was started again");
        assert_eq!(removed_at(70, &[1, 2], Some(60)), Presence::Returning, "it was cut off");
        assert_eq!(removed_at(73, &[1, 70], Some(60)), Presence::Returning, "it was paused");
        assert_eq!(removed_at(91, &[1, 70, 90], Some(60)), Presence::Left, "that was long ago");
        assert_eq!(removed_at(70, &[1, 2], None), Presence::Left, "only an operator can have done it");
    }
}
