//! Automatic compaction of the key history, configured by [`Retention`].

use std::collections::VecDeque;
use std::time::Duration;

use quorate_coordination::{Command, Revision};
use tokio::time::{Instant, sleep};

use crate::member::MemberHandle;

/// The amount of history that automatic compaction keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retention {
    /// The history of this duration.
    Time(Duration),
    /// This number of revisions.
    Revisions(u64),
}

/// The shortest and the longest interval between compactions.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(300);

/// Compacts the history periodically until the node stops. Only the leader proposes; followers
/// record revisions in case they become leader.
pub(crate) async fn compact(member: MemberHandle, retention: Retention) {
    let interval = match retention {
        Retention::Time(time) => (time / 10).clamp(INTERVAL_MIN, INTERVAL_MAX),
        Retention::Revisions(_) => INTERVAL_MAX,
    };
    let mut samples = RevisionSamples::default();
    while member.status().borrow().stopped.is_none() {
        sleep(interval).await;
        let newest = member.watches().revision();
        let upto = match retention {
            Retention::Time(time) => samples.record_and_expire(time, newest, Instant::now()),
            Retention::Revisions(count) => newest.0.checked_sub(count).map(Revision),
        };
        let leads = member.node().known_leader() == Some(member.node().id());
        if let Some(upto) = upto.filter(|upto| leads && *upto > Revision::ZERO) {
            // Fails if nothing has changed since the last compaction, or without a majority.
            let _ = member.propose(Command::Compact(upto)).await;
        }
    }
}

/// Samples of the store's revision, oldest first.
#[derive(Default)]
struct RevisionSamples(VecDeque<(Instant, Revision)>);

impl RevisionSamples {
    /// Records `newest`, then removes the samples that are at least `time` old and returns the
    /// newest removed revision.
    fn record_and_expire(
        &mut self,
        time: Duration,
        newest: Revision,
        now: Instant,
    ) -> Option<Revision> {
        self.0.push_back((now, newest));
        let mut found = None;
        while let Some((at, revision)) = self.0.front()
            && now.duration_since(*at) >= time
        {
            found = Some(*revision);
            self.0.pop_front();
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_within_retention_time_are_kept() {
        let mut samples = RevisionSamples::default();
        let begin = Instant::now();
        let mut before = |seconds, revision| {
            let now = begin + Duration::from_secs(seconds);
            samples
                .record_and_expire(Duration::from_secs(10), Revision(revision), now)
                .map(|revision| revision.0)
        };
        assert_eq!([before(0, 2), before(5, 7), before(9, 8)], [None; 3]);
        assert_eq!(before(10, 9), Some(2));
        assert_eq!(before(19, 9), Some(8), "not 9, which is 9 seconds old");
    }
}
