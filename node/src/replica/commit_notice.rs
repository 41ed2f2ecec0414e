//! [`CommitNotice`]: when a leader sends its commit index in a message of its own.
//!
//! The next entries carry it at no cost. A message of its own costs a system call and a wake-up for each follower.

use std::time::Duration;

use consensus_api::Time;

/// After a follower has passed on a request, its clients are expected to wait for the commit index for so long.
const FOLLOWERS_WAIT: Duration = Duration::from_secs(1);

/// When a leader sends its commit index in a message of its own.
#[derive(Default, Debug)]
pub(crate) struct CommitNotice {
    /// The driver is about to yield to clients of this process, which may bring entries at once.
    pub(crate) is_deferred: bool,
    /// How long the leader waits for entries from clients elsewhere.
    pub(crate) delay: Duration,
    /// The end of that wait, while there is one.
    due: Option<Time>,
    /// Until then the leader does not wait.
    prompt_until: Time,
}

impl CommitNotice {
    /// A follower has passed on a write or a read, which it can only answer once it knows the commit index.
    pub(crate) fn follower_asked(&mut self, now: Time) {
        self.prompt_until = now + FOLLOWERS_WAIT;
    }

    /// Whether to send it now. `is_needed` says whether a follower lacks the commit index.
    pub(crate) fn is_due(&mut self, now: Time, is_needed: impl FnOnce() -> bool) -> bool {
        let due = self.due.take();
        if self.delay.is_zero() || now < self.prompt_until {
            return !self.is_deferred && is_needed();
        }
        self.due = is_needed().then(|| due.unwrap_or(now + self.delay));
        self.due.take_if(|due| now >= *due).is_some()
    }

    /// When the wait for entries ends.
    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Time {
        Time::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn the_notice_waits_for_entries_that_would_carry_it() {
        let mut notice = CommitNotice { delay: Duration::from_millis(5), ..CommitNotice::default() };
        assert!(!notice.is_due(at(1), || true) && !notice.is_due(at(5), || true));
        assert_eq!(notice.deadline(), Some(at(6)));
        assert!(!notice.is_due(at(6), || false), "entries have carried it");
        assert!(!notice.is_due(at(7), || true) && notice.is_due(at(12), || true));
        assert_eq!(notice.deadline(), None);
    }

    #[test]
    fn the_notice_does_not_wait_while_followers_have_clients() {
        let mut notice = CommitNotice { delay: Duration::from_millis(5), ..CommitNotice::default() };
        assert!(!notice.is_due(at(1), || true));
        notice.follower_asked(at(2));
        assert!(notice.is_due(at(2), || true) && notice.is_due(at(1_001), || true));
        assert!(!notice.is_due(at(1_002), || true));
    }
}
