//! [`LogRetention`]: members that lag, and the log that is kept for them.
//!
//! A member that is sent a snapshot will need all entries after it. On a slow link that is more than the log keeps behind the next
//! snapshot, and often the next but one. Trimmed as usual, the log would lack entries again by the time the snapshot has arrived, and the
//! member would be sent one snapshot after the other for ever. So more is kept, within
//! [`keep_bytes_max`](crate::NodeConfig::keep_bytes_max), until no member needs it or the disk is full.
//!
//! How far a member is shows in what it is sent: that works for every engine, with a leader or without.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::{Index, NodeId, Sent, SnapshotMark, Time};

/// The index when no member needs anything.
pub(crate) const NOWHERE: Index = Index(u64::MAX);

/// Members that lack entries, as far as this node sends them any.
#[derive(Debug)]
pub(crate) struct LogRetention {
    patience: Duration,
    behind: BTreeMap<NodeId, Behind>,
    /// The snapshot behind which more log is kept than usual.
    pub(crate) kept_behind: Option<SnapshotMark>,
}

#[derive(Debug)]
struct Behind {
    /// The first entry that was not sent to it.
    next: Index,
    /// If nothing more is sent to it by then, it is forgotten.
    until: Time,
}

impl LogRetention {
    pub(crate) const fn new(patience: Duration) -> Self {
        Self { patience, behind: BTreeMap::new(), kept_behind: None }
    }

    /// This member will need everything from `next` on.
    pub(crate) fn expect(&mut self, now: Time, member: NodeId, next: Index) {
        self.behind.insert(member, Behind { next, until: now + self.patience });
    }

    /// Entries were sent, from a log that ends at `end`.
    pub(crate) fn sent(&mut self, now: Time, sent: &Sent, end: Index) {
        let Sent { to: member, first, last, bytes: _ } = *sent;
        // Where a log may have holes, new entries are sent beside the missing ones, and say nothing about those.
        let known = self.behind.get(&member).filter(|behind| behind.until > now);
        if known.is_some_and(|behind| first > behind.next) {
            return;
        }
        if last < end {
            self.expect(now, member, last.next());
        } else {
            self.behind.remove(&member);
        }
    }

    /// The first entry that any lagging member needs.
    pub(crate) fn needed(&mut self, now: Time) -> Index {
        self.behind.retain(|_, behind| behind.until > now);
        self.behind.values().map(|behind| behind.next).min().unwrap_or(NOWHERE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(32);
    const PEER: NodeId = NodeId(2);

    fn sent(first: u64, last: u64) -> Sent {
        Sent { to: PEER, first: Index(first), last: Index(last), bytes: 100 }
    }

    #[test]
    fn who_is_sent_the_end_of_the_log_is_behind_no_more() {
        let (now, mut retention) = (Time::ZERO, LogRetention::new(PATIENCE));
        retention.expect(now, PEER, Index(10));
        retention.sent(now, &sent(10, 14), Index(20));
        assert_eq!(retention.needed(now), Index(15));
        retention.sent(now, &sent(12, 13), Index(20));
        assert_eq!(retention.needed(now), Index(14), "that was lost, and is sent again");
        retention.sent(now, &sent(14, 20), Index(20));
        assert_eq!(retention.needed(now), NOWHERE);
    }

    #[test]
    fn what_is_new_and_goes_out_beside_what_is_lacking_says_nothing_of_it() {
        let (now, mut retention) = (Time::ZERO, LogRetention::new(PATIENCE));
        retention.expect(now, PEER, Index(10));
        retention.sent(now, &sent(20, 20), Index(20));
        assert_eq!(retention.needed(now), Index(10));
        let later = now + PATIENCE;
        retention.sent(later, &sent(30, 31), Index(40));
        assert_eq!(retention.needed(later), Index(32), "what was so long ago counts no more");
    }

    #[test]
    fn who_is_sent_nothing_for_long_is_forgotten() {
        let mut retention = LogRetention::new(PATIENCE);
        retention.expect(Time::ZERO, PEER, Index(10));
        assert_eq!(retention.needed(Time::ZERO + PATIENCE / 2), Index(10));
        assert_eq!(retention.needed(Time::ZERO + PATIENCE), NOWHERE);
    }
}
