//! [`HeadKeeper`]: collects what the archiver learns about the end of its archive.

use std::time::Duration;

use quorate_consensus_api::{Entry, Index, LogTime};
use quorate_node::internal::ArchiveHead;
use tokio::time::Instant;

/// Interval of the read barriers, and of the writes of the head.
const INTERVAL: Duration = Duration::from_secs(2);
/// The greatest difference in milliseconds between log time and the wall clocks that is no fault.
const CLOCK_TOLERANCE_MS: u64 = 2000;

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
}

impl HeadKeeper {
    pub(super) fn new(head: ArchiveHead) -> Self {
        Self {
            stored: head.clone(),
            head,
            due_at: Instant::now(),
            barriers: [None; 2],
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

    /// Compares the log time of `entry`, which was just read, with the earliest and the latest of
    /// the present wall clocks.
    pub(super) fn check_time(&mut self, entry: &Entry, [earliest, latest]: [LogTime; 2]) {
        let mut barriers = self.barriers.iter().flatten();
        let before = barriers.find(|barrier| barrier.index < entry.index);
        // The age is monotonic time, because the clocks may have stepped since the barrier.
        let is_behind = before.is_some_and(|barrier| {
            let age_ms = u64::try_from(barrier.began_at.elapsed().as_millis()).unwrap_or(u64::MAX);
            earliest.millis_since(entry.time) > age_ms.saturating_add(CLOCK_TOLERANCE_MS)
        });
        if is_behind {
            self.head.add_clock_fault(entry.time, latest);
        } else if entry.time.millis_since(latest) > CLOCK_TOLERANCE_MS {
            self.head.add_clock_fault(entry.time, earliest);
        }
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
        (self.head != self.stored).then(|| self.head.clone())
    }

    pub(super) fn record_stored(&mut self, head: ArchiveHead) {
        self.stored = head;
    }
}
