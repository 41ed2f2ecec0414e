//! [`LogRetention`]: retains log entries for lagging members, and for archivers.
//!
//! A member that receives a snapshot then needs all entries after it. On a slow link, the sender
//! takes one or two further snapshots during the transfer. With the usual compaction, the entries
//! would be gone when the snapshot arrives, and the member would need snapshot after snapshot. So
//! the log retains more, up to [`keep_bytes_max`](crate::NodeConfig::keep_bytes_max), until no
//! member needs the entries or the disk is nearly full.
//!
//! A member's *claim* on the log expires unless the member makes progress: it stores more entries or
//! more of a snapshot than ever before, or it completes a snapshot. A leader learns of stored entries
//! from its engine. Any other node infers them from the entries that the member requests.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Index, NodeId, Sent, SnapshotMark, Time};
use quorate_mutation::mutated;

use crate::health::archives::ARCHIVES_MAX;

/// The needed index when no member needs any entry.
pub(crate) const NO_INDEX: Index = Index(u64::MAX);

/// Time without a send after which a member counts as absent, as a multiple of the timeout. Its
/// record is then removed, so that it returns with a new claim.
const ABSENCE_FACTOR: u32 = 2;
/// The timeout divided by the shortest claim after a repeated snapshot.
const REPEAT_DIVISOR: u32 = 16;

/// The lagging members that this node sends entries or snapshots to.
#[derive(Debug)]
pub(crate) struct LogRetention {
    /// Time without progress after which a member's claim expires.
    timeout: Duration,
    /// An expired record stays, so that a send without progress does not renew it.
    lagging: BTreeMap<NodeId, Lagging>,
    /// The archivers, by the IDs of their archives. An expired record stays, so that a report
    /// without progress does not renew it.
    archivers: BTreeMap<u64, Archiver>,
    /// The snapshot behind which the log retains more than usual.
    pub(super) retained_behind: Option<SnapshotMark>,
}

/// The progress of a member that lags, or has lagged.
#[derive(Debug)]
struct Lagging {
    /// The first index that was not sent to the member, or [`NO_INDEX`] if it got the end of the log.
    next: Index,
    /// The highest index up to which the member is known to have all entries.
    stored: Index,
    /// The most bytes of a snapshot that the member has acknowledged since `stored` has risen. `None`
    /// until a chunk is sent.
    received_bytes: Option<u64>,
    /// Whether the member has stored no entry since its last snapshot.
    ends_with_snapshot: bool,
    /// The time of the last send.
    sent_at: Time,
    /// The time at which the claim expires, unless the member makes progress.
    until: Time,
}

impl Lagging {
    /// Returns whether the member's claim holds.
    fn has_claim(&self, now: Time) -> bool {
        let mut has_claim = self.until > now;
        has_claim |= mutated("node/log-retained-without-progress");
        has_claim
    }

    /// Renews the claim until `until`, if the entries up to `stored` are progress.
    fn record_stored(&mut self, stored: Index, until: Time) {
        if stored > self.stored {
            self.next = self.next.max(stored.next());
            self.stored = stored;
            self.received_bytes = None;
            self.ends_with_snapshot = false;
            self.until = until;
        }
    }
}

/// The progress of an archiver.
#[derive(Debug)]
struct Archiver {
    /// The first index that the archiver lacks.
    next: Index,
    /// The time at which this record expires, unless the archiver advances.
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

    /// Returns the record of `member`. A member that is unknown or was absent gets a new claim.
    fn record_of(&mut self, now: Time, member: NodeId) -> &mut Lagging {
        self.forget_absent(now);
        self.lagging.entry(member).or_insert(Lagging {
            next: NO_INDEX,
            stored: Index::ZERO,
            received_bytes: None,
            ends_with_snapshot: false,
            sent_at: now,
            until: now + self.timeout,
        })
    }

    fn forget_absent(&mut self, now: Time) {
        let absence = self.timeout * ABSENCE_FACTOR;
        self.lagging
            .retain(|_, it| it.until > now || now.since(it.sent_at) < absence);
    }

    /// Records that entries were sent. `end` is the last index of the log. `is_requested` is set if a
    /// member that lags gets only the entries that it asks for.
    pub(crate) fn record_sent(&mut self, now: Time, sent: &Sent, end: Index, is_requested: bool) {
        let Sent {
            to: member,
            first,
            last,
            bytes: _,
        } = *sent;
        let is_behind = last < end;
        let known = self.lagging.get(&member);
        if !is_behind && known.is_none_or(|known| known.next == NO_INDEX) {
            return; // the common case
        }
        // If the log may have holes, new entries are sent alongside the missing entries, and do not
        // show what the member needs.
        if known.is_some_and(|known| first > known.next && (known.until > now || !is_behind)) {
            return;
        }
        let until = now + self.timeout;
        let lagging = self.record_of(now, member);
        lagging.sent_at = now;
        lagging.next = if is_behind { last.next() } else { NO_INDEX };
        if is_requested && is_behind {
            lagging.record_stored(first.prev(), until);
        }
    }

    /// Records that `member` has acknowledged all entries up to `matched` to this leader. The time
    /// of that is unknown, but a send follows each acknowledgement of a member that lags.
    pub(crate) fn record_matched(&mut self, member: NodeId, matched: Index) {
        if let Some(lagging) = self.lagging.get_mut(&member) {
            lagging.record_stored(matched, lagging.sent_at + self.timeout);
        }
    }

    /// Records that a chunk of a snapshot was sent. Only the first attempt renews the claim.
    pub(crate) fn record_chunk_sent(&mut self, now: Time, member: NodeId) {
        let until = now + self.timeout;
        let lagging = self.record_of(now, member);
        lagging.sent_at = now;
        // The entries that the member has lacked are gone, and the transfer knows what it needs next.
        lagging.next = NO_INDEX;
        if lagging.received_bytes.is_none() {
            lagging.received_bytes = Some(0);
            lagging.until = until;
        }
    }

    /// Records that `member` has acknowledged a snapshot up to `offset`. A member that has no room
    /// for the snapshot begins again and again, which is no progress.
    pub(crate) fn record_chunk_acknowledged(&mut self, now: Time, member: NodeId, offset: u64) {
        let until = now + self.timeout;
        let lagging = self.record_of(now, member);
        if Some(offset) > lagging.received_bytes {
            lagging.received_bytes = Some(offset);
            lagging.until = until;
        }
    }

    /// Records a follower's report that `member` acknowledges its chunks. A follower also reports
    /// while it waits for the first acknowledgement, so a report renews no claim that has expired.
    pub(crate) fn record_delegated_progress(&mut self, now: Time, member: NodeId) {
        let until = now + self.timeout;
        let lagging = self.record_of(now, member);
        lagging.sent_at = now;
        if lagging.until > now {
            lagging.until = until;
        }
    }

    /// Records that `member` has received the whole snapshot at `index`.
    pub(crate) fn record_snapshot(&mut self, now: Time, member: NodeId, index: Index) {
        let timeout = self.timeout;
        let lagging = self.record_of(now, member);
        // A member that takes snapshots but no entries would hold the log for ever. It only gets the
        // time for one frame of entries, which may take as long as the last chunk.
        let claim = if lagging.ends_with_snapshot {
            (now.since(lagging.sent_at) * 2).clamp(timeout / REPEAT_DIVISOR, timeout)
        } else {
            timeout
        };
        *lagging = Lagging {
            next: index.next(),
            stored: index,
            received_bytes: None,
            ends_with_snapshot: true,
            sent_at: now,
            until: now + claim,
        };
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
            self.archivers.insert(id, Archiver { next, until });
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

    /// Returns whether the claim of `member` has expired.
    pub(crate) fn is_stalled(&self, now: Time, member: NodeId) -> bool {
        let lagging = self.lagging.get(&member);
        lagging.is_some_and(|lagging| !lagging.has_claim(now))
    }

    /// Returns the lowest index that is needed by a member that has a claim, and room on its disk.
    pub(crate) fn lowest_needed(&mut self, now: Time, has_room: impl Fn(NodeId) -> bool) -> Index {
        self.forget_absent(now);
        self.lagging
            .iter()
            .filter(|(member, lagging)| lagging.has_claim(now) && has_room(**member))
            .map(|(_, lagging)| lagging.next)
            .min()
            .unwrap_or(NO_INDEX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(32);
    const PEER: NodeId = NodeId(2);
    /// The end of a log that no send reaches.
    const FAR: Index = Index(1000);

    fn sent(first: u64, last: u64) -> Sent {
        Sent {
            to: PEER,
            first: Index(first),
            last: Index(last),
            bytes: 100,
        }
    }

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn needed(retention: &mut LogRetention, seconds: u64) -> Index {
        retention.lowest_needed(at(seconds), |_| true)
    }

    /// Returns the retention for a member that has just received the snapshot at index 9.
    fn after_snapshot() -> LogRetention {
        let mut retention = LogRetention::new(TIMEOUT);
        retention.record_snapshot(at(0), PEER, Index(9));
        retention
    }

    #[test]
    fn member_sent_end_of_log_stops_lagging() {
        let mut retention = after_snapshot();
        retention.record_sent(at(0), &sent(10, 14), Index(20), false);
        assert_eq!(needed(&mut retention, 0), Index(15));
        retention.record_sent(at(0), &sent(12, 13), Index(20), false);
        assert_eq!(
            needed(&mut retention, 0),
            Index(14),
            "a retransmission lowers the needed index"
        );
        retention.record_sent(at(0), &sent(14, 20), Index(20), false);
        assert_eq!(needed(&mut retention, 0), NO_INDEX);
    }

    #[test]
    fn sent_entries_beyond_hole_do_not_advance_member() {
        let mut retention = after_snapshot();
        retention.record_sent(at(0), &sent(20, 20), Index(20), true);
        assert_eq!(needed(&mut retention, 0), Index(10));
        retention.record_sent(at(32), &sent(30, 31), Index(40), true);
        assert_eq!(
            needed(&mut retention, 32),
            Index(32),
            "the member has got the earlier entries from another member"
        );
    }

    #[test]
    fn repeated_request_renews_no_claim() {
        let mut retention = after_snapshot();
        for seconds in (0..200).step_by(10) {
            retention.record_sent(at(seconds), &sent(10, 14 + seconds), FAR, true);
            let is_retained = needed(&mut retention, seconds) != NO_INDEX;
            assert_eq!(is_retained, seconds < 32, "{seconds}");
        }
        retention.record_sent(at(200), &sent(11, 14), FAR, true);
        assert_eq!(needed(&mut retention, 200), Index(15));
    }

    #[test]
    fn leader_renews_claim_only_for_acknowledged_entries() {
        let mut retention = after_snapshot();
        retention.record_sent(at(0), &sent(10, 14), FAR, false);
        retention.record_sent(at(30), &sent(15, 19), FAR, false);
        retention.record_matched(PEER, Index(9));
        assert_eq!(needed(&mut retention, 32), NO_INDEX);
        retention.record_matched(PEER, Index(14));
        assert_eq!(needed(&mut retention, 61), Index(20));
    }

    #[test]
    fn transfer_has_claim_only_while_it_gets_further() {
        let mut retention = LogRetention::new(TIMEOUT);
        let mut is_stalled_after = |seconds, offset| {
            retention.record_chunk_sent(at(seconds), PEER);
            retention.record_chunk_acknowledged(at(seconds), PEER, offset);
            retention.is_stalled(at(seconds), PEER)
        };
        assert!(!is_stalled_after(0, 1) && !is_stalled_after(30, 2) && !is_stalled_after(60, 3));
        assert!(!is_stalled_after(80, 0), "the member begins again");
        assert!(is_stalled_after(100, 2) && is_stalled_after(130, 3));
        assert!(!is_stalled_after(160, 4));
    }

    #[test]
    fn repeated_snapshot_gives_short_claim_until_entries_are_stored() {
        let mut retention = after_snapshot();
        retention.record_chunk_sent(at(40), PEER);
        retention.record_snapshot(at(40), PEER, Index(49));
        assert_eq!(needed(&mut retention, 41), Index(50));
        assert_eq!(needed(&mut retention, 42), NO_INDEX);

        retention.record_chunk_sent(at(50), PEER);
        retention.record_snapshot(at(55), PEER, Index(59));
        assert_eq!(needed(&mut retention, 64), Index(60), "a slow link");
        retention.record_matched(PEER, Index(60));
        retention.record_snapshot(at(64), PEER, Index(69));
        assert_eq!(needed(&mut retention, 95), Index(70));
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
    fn absent_member_loses_its_claim_and_returns_with_a_new_claim() {
        let mut retention = after_snapshot();
        assert_eq!(needed(&mut retention, 16), Index(10));
        assert_eq!(needed(&mut retention, 32), NO_INDEX);
        retention.record_sent(at(64), &sent(10, 14), FAR, false);
        assert_eq!(needed(&mut retention, 64), Index(15));
    }
}
