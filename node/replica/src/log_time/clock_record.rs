//! [`ClockRecord`]: the entry that relates log time to the wall clocks while the two differ, and
//! [`ClockRecorder`], which decides when it is due.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Entry, Index, LogTime, Time, Wire, wire};

use crate::format::reserved_sessions::{time_tick, time_tick_payload};
use crate::log_time::timekeeper::SLEW_DIVISOR;

/// The least time between two records.
const INTERVAL: Duration = Duration::from_secs(1);

/// A log time with its wall time. Log time approaches the wall clocks at a fixed rate, so the
/// record also gives the wall times of later entries, until the clocks step again.
///
/// It is the payload of a time tick, which every release ignores. It is repeated with the writes
/// while the two times differ, so that every part of the log has it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ClockRecord {
    /// The log time from which the record holds.
    pub log: LogTime,
    /// The time of the voters' wall clocks at that moment.
    pub wall: LogTime,
}

wire!(ClockRecord { log, wall });

impl ClockRecord {
    /// The greatest error in milliseconds of a wall time that needs no new record.
    pub const TOLERANCE_MS: u64 = 1_000;

    /// Returns the record that `entry` holds.
    pub fn in_entry(entry: &Entry) -> Option<Self> {
        Self::take(&mut time_tick_payload(entry)?).ok()
    }

    /// Returns the body of the `Sessions` entry.
    pub fn entry_body(self) -> Bytes {
        let mut payload = BytesMut::new();
        self.put(&mut payload);
        time_tick(&payload)
    }

    /// Returns the wall time at the log time `time`, which is at least [`log`](Self::log). A later
    /// log time never has an earlier wall time.
    pub fn wall_at(self, time: LogTime) -> LogTime {
        let divisor = SLEW_DIVISOR.unsigned_abs();
        let elapsed_ms = time.millis_since(self.log).saturating_mul(divisor);
        let after = |rate: u64| LogTime(self.wall.0.saturating_add(elapsed_ms / rate));
        if self.log < self.wall {
            after(divisor + 1).max(time)
        } else {
            after(divisor - 1).min(time)
        }
    }
}

/// What a member knows about the records in its log.
#[derive(Default, Debug)]
pub(super) struct ClockRecorder {
    /// The last record that was applied, and the index of its entry.
    last: ClockRecord,
    last_index: Index,
    /// The earliest time of this member's next record.
    due_at: Time,
}

impl ClockRecorder {
    /// Records that the entry `index` has `record`.
    pub(super) const fn observe(&mut self, index: Index, record: ClockRecord) {
        self.last = record;
        self.last_index = index;
    }

    /// Returns the record to propose, if one is due. `present` has the current times, and
    /// `last_index` is the end of the log, with the writes that are about to enter it.
    #[inline]
    pub(super) fn take_due(
        &mut self,
        now: Time,
        present: ClockRecord,
        last_index: Index,
    ) -> Option<ClockRecord> {
        if now < self.due_at {
            return None;
        }
        let expected = self.last.wall_at(present.log);
        let record = if expected.0.abs_diff(present.wall.0) > ClockRecord::TOLERANCE_MS {
            present
        } else if expected != present.log && last_index > self.last_index {
            self.last
        } else {
            return None;
        };
        self.due_at = now + INTERVAL;
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::hex;

    const fn record(log: u64, wall: u64) -> ClockRecord {
        ClockRecord {
            log: LogTime(log),
            wall: LogTime(wall),
        }
    }

    #[test]
    fn clock_record_matches_golden_bytes() {
        let bytes = "1d000000 03 0000000000000000 00000000 0500000000000000 0900000000000000";
        assert_eq!(record(5, 9).entry_body(), hex(bytes));
    }

    #[test]
    fn record_is_due_after_step_and_then_only_with_writes() {
        let mut recorder = ClockRecorder::default();
        let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
        let step = record(10_000, 70_000);
        let agreeing = record(9_000, 9_900);
        assert_eq!(recorder.take_due(at(9), agreeing, Index(5)), None);
        assert_eq!(recorder.take_due(at(10), step, Index(5)), Some(step));
        assert_eq!(recorder.take_due(at(10), step, Index(6)), None);
        recorder.observe(Index(6), step);
        let later = record(21_000, 80_000);
        assert_eq!(recorder.take_due(at(20), later, Index(6)), None);
        assert_eq!(recorder.take_due(at(20), later, Index(7)), Some(step));
        let converged = record(670_000, 670_000);
        assert_eq!(recorder.take_due(at(610), converged, Index(8)), None);
    }
}
