//! [`HeadKeeper`]: collects what the archiver learns about the end of its archive.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus_api::{Entry, Index, LogTime};
use quorate_node::internal::ArchiveHead;
use tokio::time::Instant;

/// Interval of the read barriers, and of the writes of the head.
const INTERVAL: Duration = Duration::from_secs(2);
/// The greatest difference in milliseconds between log time and the wall clocks that is no fault.
const CLOCK_TOLERANCE_MS: u64 = 2000;
/// Time for which a later clock record may still explain the log time of an entry.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Age at which a file must be in every copy of the archive.
const SETTLED_AGE: Duration = Duration::from_mins(10);

/// The log time of an entry, with the wall times between which it was committed.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    seen_at: Instant,
    time: LogTime,
    /// The earliest wall time of the commit.
    committed_after: LogTime,
    /// The earliest and the latest of the wall clocks at `seen_at`.
    walls: [LogTime; 2],
}

impl Sighting {
    /// Returns the wall time of the entry according to the clocks, if `head` has another.
    fn contradicts(&self, head: &ArchiveHead) -> Option<LogTime> {
        let [earliest, latest] = self.walls;
        let recorded = head.wall_times.wall_of(self.time);
        if self.committed_after.millis_since(recorded) > CLOCK_TOLERANCE_MS {
            Some(latest)
        } else if recorded.millis_since(latest) > CLOCK_TOLERANCE_MS {
            Some(earliest)
        } else {
            None
        }
    }

    fn add_fault_to(&self, head: &mut ArchiveHead) {
        if let Some(wall) = self.contradicts(head) {
            head.add_clock_fault(head.wall_times.wall_of(self.time), wall);
        }
    }
}

/// A linearizable read. Every write that was acknowledged before it began has at most its index,
/// and every later entry was committed after it began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Barrier {
    pub(super) began_at: Instant,
    /// The wall time at which it began.
    pub(super) wall: LogTime,
    pub(super) index: Index,
}

/// The head of an archive, with the observations that it does not include yet.
#[derive(Debug)]
pub(super) struct HeadKeeper {
    head: ArchiveHead,
    /// The head that the directory has.
    stored: ArchiveHead,
    due_at: Instant,
    /// The last two barriers, the newer first. The newer may already cover the entry that is read.
    barriers: [Option<Barrier>; 2],
    /// The recent entries whose log times no clock record explains, the oldest first.
    unexplained: VecDeque<Sighting>,
    /// The last entries of the recent heads, each with the time of that head, the oldest first.
    unsettled: VecDeque<(Index, Instant)>,
}

impl HeadKeeper {
    pub(super) fn new(head: ArchiveHead) -> Self {
        Self {
            stored: head.clone(),
            head,
            due_at: Instant::now(),
            barriers: [None; 2],
            unexplained: VecDeque::new(),
            unsettled: VecDeque::new(),
        }
    }

    /// Returns whether the next barrier and write are due, and then schedules the following ones.
    pub(super) fn take_due(&mut self) -> bool {
        let now = Instant::now();
        let is_due = now >= self.due_at;
        if is_due {
            self.due_at = now + INTERVAL;
        }
        is_due
    }

    pub(super) const fn record_barrier(&mut self, barrier: Barrier) {
        self.barriers = [Some(barrier), self.barriers[0]];
    }

    /// Returns whether a barrier covers the entry `index`.
    pub(super) fn has_barrier(&self, index: Index) -> bool {
        self.barriers[0].is_some_and(|barrier| barrier.index >= index)
    }

    pub(super) fn record_engine(&mut self, engine: String) {
        self.head.engine = engine;
    }

    /// Returns the wall time of an entry with the log time `time`.
    pub(super) fn wall_of(&self, time: LogTime) -> LogTime {
        self.head.wall_times.wall_of(time)
    }

    /// Takes the clock records from the `entries` that were just read, which follow the log time
    /// `after`. Compares their times with the earliest and the latest of the present wall clocks,
    /// because a leader of 0.1.3 writes no records.
    pub(super) fn observe(&mut self, entries: &[Entry], after: LogTime, walls: [LogTime; 2]) {
        for entry in entries {
            self.head.wall_times.observe(entry);
        }
        // The entry of an election may have no time of its own.
        let Some(entry) = entries.iter().rfind(|entry| entry.time > after) else {
            return;
        };
        let mut barriers = self.barriers.iter().flatten();
        let before = barriers.find(|barrier| barrier.index < entry.index);
        // The age is monotonic time, because the clocks may have stepped since the barrier.
        let age = before.map_or(Duration::MAX, |barrier| barrier.began_at.elapsed());
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let sighting = Sighting {
            seen_at: Instant::now(),
            time: entry.time,
            committed_after: LogTime(walls[0].0.saturating_sub(age_ms)),
            walls,
        };
        if sighting.contradicts(&self.head).is_some() {
            self.unexplained.push_back(sighting);
        }
    }

    /// Records that the archiver writes no file after the entry `last`.
    pub(super) fn settle(&mut self, last: Index) {
        self.head.settled = self.head.settled.max(last);
    }

    /// Records a gap that follows the entry `after`, and was found at the wall time `now`.
    pub(super) const fn record_gap(&mut self, after: Index, now: LogTime) {
        self.head.gap = Some((after, now));
    }

    /// Returns the entry before the newest gap, if that was found after the wall time `cutoff`.
    pub(super) fn gap_since(&self, cutoff: LogTime) -> Option<Index> {
        let (after, found_at) = self.head.gap?;
        (found_at > cutoff).then_some(after)
    }

    /// Returns the head of an archive that has the entries up to `last`, unless it is stored already.
    pub(super) fn changed(&mut self, last: Index) -> Option<ArchiveHead> {
        self.head.last = self.head.last.max(last);
        if let Some(barrier) = self.barriers.iter().flatten().find(|it| it.index <= last) {
            self.head.complete_until = barrier.wall;
        }
        self.unsettled.push_back((last, Instant::now()));
        let is_settled = |(_, at): &mut (Index, Instant)| at.elapsed() >= SETTLED_AGE;
        while let Some((last, _)) = self.unsettled.pop_front_if(is_settled) {
            self.settle(last);
        }
        let is_final = |sighting: &mut Sighting| sighting.seen_at.elapsed() >= RECORD_TIMEOUT;
        while let Some(sighting) = self.unexplained.pop_front_if(is_final) {
            sighting.add_fault_to(&mut self.head);
        }
        let mut head = self.head.clone();
        for sighting in &self.unexplained {
            sighting.add_fault_to(&mut head);
        }
        (head != self.stored).then_some(head)
    }

    pub(super) fn record_stored(&mut self, head: ArchiveHead) {
        self.stored = head;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_consensus_api::{ClusterId, EntryKind, ProposalId};
    use quorate_node::internal::ClockRecord;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn log_time_ahead_is_fault_unless_record_explains_it() {
        let [log, wall] = [9_000_000, 5_400_000].map(LogTime);
        let entry = |kind, body| Entry::new(kind, 1, ProposalId::default(), log, body);
        let record = entry(EntryKind::Sessions, ClockRecord { log, wall }.entry_body());
        for has_record in [false, true] {
            let mut expected = ArchiveHead::new(ClusterId([1; 16]));
            let mut keeper = HeadKeeper::new(expected.clone());
            let write = entry(EntryKind::Commands, Bytes::new());
            keeper.observe(&[write], LogTime::ZERO, [wall; 2]);
            assert!(keeper.changed(Index::ZERO).is_some(), "a fault at first");
            if has_record {
                keeper.observe(std::slice::from_ref(&record), log, [wall; 2]);
                expected.wall_times.observe(&record);
            } else {
                expected.add_clock_fault(log, wall);
            }
            tokio::time::advance(RECORD_TIMEOUT).await;
            assert_eq!(keeper.changed(Index::ZERO), Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn entry_settles_only_with_its_age() {
        let mut keeper = HeadKeeper::new(ArchiveHead::new(ClusterId([1; 16])));
        assert_eq!(keeper.changed(Index(5)).unwrap().settled, Index::ZERO);
        tokio::time::advance(SETTLED_AGE).await;
        assert_eq!(keeper.changed(Index(9)).unwrap().settled, Index(5));
    }
}
