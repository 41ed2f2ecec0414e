//! [`LogRetention`]: retains log entries for lagging members, and for archivers.
//!
//! A member that receives a snapshot then needs all entries after it. On a slow link, the sender
//! takes one or two further snapshots during the transfer. With the usual compaction, the entries
//! would be gone when the snapshot arrives, and the member would need snapshot after snapshot. So
//! the log retains more, up to [`keep_bytes_max`](crate::NodeConfig::keep_bytes_max), until no
//! member needs the entries or the disk is full.
//!
//! A member's progress is inferred from the entries that are sent to it. This works for every
//! engine, with or without a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Index, NodeId, Sent, SnapshotMark, Time};

use crate::health::archives::ARCHIVES_MAX;

/// The needed index when no member needs any entry.
pub(crate) const NO_INDEX: Index = Index(u64::MAX);

/// The lagging members that this node sends entries to.
#[derive(Debug)]
pub(crate) struct LogRetention {
    /// Time without a send after which a member no longer counts as lagging.
    timeout: Duration,
    lagging: BTreeMap<NodeId, Lagging>,
    /// The archivers, by the IDs of their archives. An expired record stays, so that a report
    /// without progress does not renew it.
    archivers: BTreeMap<u64, Lagging>,
    /// The snapshot behind which the log retains more than usual.
    pub(super) retained_behind: Option<SnapshotMark>,
}

/// The progress of a lagging member or of an archiver.
#[derive(Debug)]
struct Lagging {
    /// The first index that was not sent to the member.
    next: Index,
    /// The time at which this record expires, unless more entries are sent.
    until: Time,
}

impl LogRetention {
    pub(crate) const fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            lagging: BTreeMap::new(),
            archivers: BTreeMap::new(),
            retained_behind: None,
        }
    }

    /// Records that `member` will need all entries from `next` on.
    pub(crate) fn retain_for(&mut self, now: Time, member: NodeId, next: Index) {
        self.lagging.insert(
            member,
            Lagging {
                next,
                until: now + self.timeout,
            },
        );
    }

    /// Records that entries were sent. `end` is the last index of the log.
    pub(crate) fn record_sent(&mut self, now: Time, sent: &Sent, end: Index) {
        let Sent {
            to: member,
            first,
            last,
            bytes: _,
        } = *sent;
        // If the log may have holes, new entries are sent alongside the missing entries, and do not
        // show the member's progress.
        let known = self
            .lagging
            .get(&member)
            .filter(|lagging| lagging.until > now);
        if known.is_some_and(|lagging| first > lagging.next) {
            return;
        }
        if last < end {
            self.retain_for(now, member, last.next());
        } else {
            self.lagging.remove(&member);
        }
    }

    /// Records that the archiver of the archive `id` needs all entries from `next` on. The record
    /// is renewed until the time `until` only if the archiver advances, or has all `applied` entries.
    pub(crate) fn record_archiver(
        &mut self,
        id: u64,
        next: Option<Index>,
        applied: Index,
        until: Time,
    ) {
        let Some(next) = next else {
            self.archivers.remove(&id);
            return;
        };
        let known = self.archivers.get(&id);
        if next > applied || known.is_none_or(|known| known.next != next) {
            self.archivers.insert(id, Lagging { next, until });
        }
        if self.archivers.len() > ARCHIVES_MAX
            && let Some((&oldest, _)) = self.archivers.iter().min_by_key(|(_, it)| it.until)
        {
            self.archivers.remove(&oldest);
        }
    }

    /// Returns the lowest index that an archiver needs.
    pub(super) fn lowest_archiving(&self, now: Time) -> Index {
        let current = self.archivers.values().filter(|it| it.until > now);
        current.map(|it| it.next).min().unwrap_or(NO_INDEX)
    }

    /// Returns the lowest index that a lagging member needs.
    pub(crate) fn lowest_needed(&mut self, now: Time) -> Index {
        self.lagging.retain(|_, lagging| lagging.until > now);
        self.lagging
            .values()
            .map(|lagging| lagging.next)
            .min()
            .unwrap_or(NO_INDEX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(32);
    const PEER: NodeId = NodeId(2);

    fn sent(first: u64, last: u64) -> Sent {
        Sent {
            to: PEER,
            first: Index(first),
            last: Index(last),
            bytes: 100,
        }
    }

    #[test]
    fn member_sent_end_of_log_stops_lagging() {
        let now = Time::ZERO;
        let mut retention = LogRetention::new(TIMEOUT);
        retention.retain_for(now, PEER, Index(10));
        retention.record_sent(now, &sent(10, 14), Index(20));
        assert_eq!(retention.lowest_needed(now), Index(15));
        retention.record_sent(now, &sent(12, 13), Index(20));
        assert_eq!(
            retention.lowest_needed(now),
            Index(14),
            "a retransmission lowers the needed index"
        );
        retention.record_sent(now, &sent(14, 20), Index(20));
        assert_eq!(retention.lowest_needed(now), NO_INDEX);
    }

    #[test]
    fn sent_entries_beyond_hole_do_not_advance_member() {
        let now = Time::ZERO;
        let mut retention = LogRetention::new(TIMEOUT);
        retention.retain_for(now, PEER, Index(10));
        retention.record_sent(now, &sent(20, 20), Index(20));
        assert_eq!(retention.lowest_needed(now), Index(10));
        let later = now + TIMEOUT;
        retention.record_sent(later, &sent(30, 31), Index(40));
        assert_eq!(
            retention.lowest_needed(later),
            Index(32),
            "an expired record is replaced"
        );
    }

    #[test]
    fn archiver_is_served_only_while_it_advances_or_is_current() {
        let mut retention = LogRetention::new(TIMEOUT);
        let mut needed_after = |step: u32, next, applied| {
            let now = Time::ZERO + TIMEOUT * step;
            retention.record_archiver(1, Some(Index(next)), Index(applied), now + TIMEOUT);
            retention.lowest_archiving(now)
        };
        assert_eq!(needed_after(0, 10, 9), Index(10));
        assert_eq!(needed_after(1, 10, 9), Index(10), "an idle cluster");
        assert_eq!(needed_after(2, 10, 50), NO_INDEX, "no progress");
        assert_eq!(needed_after(3, 10, 50), NO_INDEX, "still no progress");
        assert_eq!(needed_after(4, 11, 50), Index(11));
    }

    #[test]
    fn member_without_sends_expires() {
        let mut retention = LogRetention::new(TIMEOUT);
        retention.retain_for(Time::ZERO, PEER, Index(10));
        assert_eq!(retention.lowest_needed(Time::ZERO + TIMEOUT / 2), Index(10));
        assert_eq!(retention.lowest_needed(Time::ZERO + TIMEOUT), NO_INDEX);
    }
}
