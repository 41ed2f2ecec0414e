//! [`WallTimes`]: translates between the log times of a history and the wall clocks.
//!
//! After a step of the clocks, the two differ for ten times the length of the step. The log has a
//! [`ClockRecord`] for each such period.

use quorate_consensus_api::{ChangePosition, Entry, Index, LogTime, wire};
use quorate_replica::internal::ClockRecord;

use crate::recovery::history::{History, HistoryError, Until};

/// Maximum number of periods. The oldest period is forgotten first.
const PERIODS_MAX: usize = 1024;
/// Log time in milliseconds by which an entry may follow the last record of its period. A later
/// entry shows that log time agrees with the clocks again, as it does after a restart.
const RECORD_AGE_MAX_MS: u64 = 3_000;
/// Time in milliseconds that the members may need to notice a step of their clocks.
const DETECTION_MS: u64 = 5_000;

/// The entries whose wall times follow from one record.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Period {
    record: ClockRecord,
    /// The log time of the last entry that has repeated the record.
    repeated_at: LogTime,
}

wire!(Period {
    record,
    repeated_at
});

/// The wall times of a history's log times. Without a record, both times are equal.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct WallTimes {
    /// The periods, in ascending order of log time.
    periods: Vec<Period>,
    /// Earlier wall times may belong to a period that is forgotten.
    known_from: LogTime,
}

wire!(WallTimes {
    periods,
    known_from
});

/// The log times from that of `record` to `end`, and the wall times that the clocks showed then.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    record: ClockRecord,
    end: LogTime,
    wall_start: LogTime,
    wall_end: LogTime,
}

impl Stretch {
    fn contains(&self, wall: LogTime) -> bool {
        self.wall_start <= wall && (wall < self.wall_end || self.end == LogTime(u64::MAX))
    }

    /// Returns the first log time whose wall time is `wall` or later.
    fn log_time_of(&self, wall: LogTime) -> LogTime {
        let mut low = self.record.log.0;
        let mut high = self.end.0;
        while low < high {
            let middle = low.midpoint(high);
            if self.record.wall_at(LogTime(middle)) < wall {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        LogTime(low)
    }
}

impl WallTimes {
    /// Returns the wall times of `history`. Reads the entries of a log, because only an archive has
    /// an index of its records. Blocks.
    pub fn of(history: &mut dyn History) -> Self {
        if let Some(known) = &history.info().wall_times {
            return known.clone();
        }
        let first = match history.base(ChangePosition::START.into()) {
            Ok(base) => Some(base.index().next()),
            Err(error) => next_range(&error, Index::ZERO),
        };
        let mut times = Self::default();
        if let Some(first) = first {
            times.read(history, first);
        }
        times
    }

    /// Observes the readable entries of `history` from `first` on. Blocks.
    pub fn read(&mut self, history: &mut dyn History, first: Index) {
        let last = history.info().last;
        let mut next = Some(first);
        while let Some(first) = next.filter(|next| *next <= last) {
            next = match history.entries(first) {
                Ok(entries) => {
                    for entry in &entries {
                        self.observe(entry);
                    }
                    entries.last().map(|entry| entry.index.next())
                }
                Err(error) => next_range(&error, first),
            };
        }
    }

    /// Adds what the next entry of the log shows about the clocks.
    pub fn observe(&mut self, entry: &Entry) {
        let time = entry.time;
        if let Some(record) = ClockRecord::in_entry(entry) {
            return self.add(record, time);
        }
        if let Some(last) = self.periods.last()
            && time.millis_since(last.repeated_at) > RECORD_AGE_MAX_MS
            && last.record.wall_at(time) != time
        {
            let wall = time;
            self.add(ClockRecord { log: time, wall }, time);
        }
    }

    /// Makes `record` the newest record. A late repetition thus continues its period.
    fn add(&mut self, record: ClockRecord, repeated_at: LogTime) {
        self.periods.retain(|period| period.record.log < record.log);
        self.periods.push(Period {
            record,
            repeated_at,
        });
        if self.periods.len() > PERIODS_MAX {
            let forgotten = self.periods.remove(0).record;
            let end = self.periods[0].record.log;
            self.known_from = self.known_from.max(end).max(forgotten.wall_at(end));
        }
    }

    /// Returns the wall time of an entry with the log time `time`.
    pub fn wall_of(&self, time: LogTime) -> LogTime {
        let mut records = self.periods.iter().rev().map(|period| period.record);
        let record = records.find(|record| record.log <= time);
        record.map_or(time, |record| record.wall_at(time))
    }

    /// Replaces a wall time by the log time that names the same state.
    ///
    /// # Errors
    /// [`HistoryError::Unreachable`] unless the clocks have shown that time exactly once.
    pub fn translate(&self, until: Until) -> Result<Until, HistoryError> {
        let Until::Time(wall) = until else {
            return Ok(until);
        };
        let stretches = self.stretches();
        let showing: Vec<_> = stretches.iter().filter(|it| it.contains(wall)).collect();
        let fault = match showing[..] {
            _ if wall < self.known_from => "have stepped too often since",
            [stretch] => return Ok(Until::LogTime(stretch.log_time_of(wall))),
            // The time may be that of a correct clock, either before or after the step.
            [] => "stepped forward over",
            _ => "went back over",
        };
        Err(HistoryError::Unreachable {
            cause: format!("the wall clocks {fault} {until}, so that time identifies no state"),
            ranges: Vec::new(),
            remedy: Some("list the commands, and use a position".to_owned()),
        })
    }

    /// Replaces a wall time by the earliest log time that it may mean, for the start of a list.
    pub fn translate_start(&self, from: Until) -> Until {
        let Until::Time(wall) = from else {
            return from;
        };
        let stretches = self.stretches();
        let showing = stretches.iter().find(|stretch| stretch.contains(wall));
        let before_step = || {
            let mut records = stretches.iter().map(|stretch| stretch.record);
            let step = records.find(|record| record.wall > wall)?;
            let earlier_ms = step.wall.millis_since(wall);
            Some(LogTime(step.log.0.saturating_sub(earlier_ms)))
        };
        let time = showing.map(|stretch| stretch.log_time_of(wall));
        Until::LogTime(time.or_else(before_step).unwrap_or(wall))
    }

    /// Returns the stretches of all log times, in ascending order.
    fn stretches(&self) -> Vec<Stretch> {
        let mut stretches = Vec::new();
        let mut current = Period::default();
        let mut wall_start = LogTime::ZERO;
        for next in &self.periods {
            let ClockRecord { log, wall } = next.record;
            let mut wall_end = current.record.wall_at(log);
            if log == wall && wall_end > wall {
                // Log time may have jumped at a restart, without any time passing.
                wall_end = current.record.wall_at(current.repeated_at).max(wall);
            }
            if wall_end.0.abs_diff(wall.0) <= ClockRecord::TOLERANCE_MS {
                wall_end = wall;
            }
            stretches.push(Stretch {
                record: current.record,
                end: log,
                wall_start,
                wall_end,
            });
            let unnoticed_ms = if wall < wall_end { DETECTION_MS } else { 0 };
            wall_start = LogTime(wall.0.saturating_sub(unnoticed_ms));
            current = *next;
        }
        stretches.push(Stretch {
            record: current.record,
            end: LogTime(u64::MAX),
            wall_start,
            wall_end: LogTime(u64::MAX),
        });
        stretches
    }
}

/// Returns the first entry of the first range in `error` that begins after the entry `after`.
fn next_range(error: &HistoryError, after: Index) -> Option<Index> {
    let HistoryError::Unreachable { ranges, .. } = error else {
        return None;
    };
    let mut starts = ranges.iter().map(|(first, _)| first.index);
    starts.find(|first| *first > after)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_consensus_api::{EntryKind, Prng, ProposalId};

    use super::*;

    const HOUR: u64 = 3_600_000;
    /// The log time of the first step.
    const STEP: u64 = 500_000 * HOUR;

    fn entry(kind: EntryKind, time: u64, body: Bytes) -> Entry {
        Entry::new(kind, 1, ProposalId::default(), LogTime(time), body)
    }

    fn write(time: u64) -> Entry {
        entry(EntryKind::Commands, time, Bytes::new())
    }

    fn record(log: u64, wall: u64, time: u64) -> Entry {
        let [log, wall] = [log, wall].map(LogTime);
        let body = ClockRecord { log, wall }.entry_body();
        entry(EntryKind::Sessions, time, body)
    }

    fn observed(entries: &[Entry]) -> WallTimes {
        let mut times = WallTimes::default();
        for entry in entries {
            times.observe(entry);
        }
        times
    }

    fn log_time(times: &WallTimes, wall: u64) -> Result<u64, String> {
        match times.translate(Until::Time(LogTime(wall))) {
            Ok(Until::LogTime(time)) => Ok(time.0),
            other => Err(format!("{other:?}")),
        }
    }

    #[test]
    fn time_around_forward_step_is_translated_unless_skipped() {
        let times = observed(&[record(STEP, STEP + HOUR, STEP)]);
        assert_eq!(log_time(&times, STEP - 1), Ok(STEP - 1));
        assert_eq!(log_time(&times, STEP + HOUR + 1000), Ok(STEP + 1100));
        assert_eq!(log_time(&times, STEP + 12 * HOUR), Ok(STEP + 12 * HOUR));
        let skipped = STEP + HOUR - 600_000;
        assert!(log_time(&times, skipped).unwrap_err().contains("forward"));
        let start = times.translate_start(Until::Time(LogTime(skipped)));
        assert_eq!(start, Until::LogTime(LogTime(STEP - 600_000)));
    }

    #[test]
    fn time_around_backward_step_is_translated_unless_repeated() {
        let times = observed(&[record(STEP, STEP - HOUR, STEP)]);
        assert_eq!(log_time(&times, STEP - 2 * HOUR), Ok(STEP - 2 * HOUR));
        assert_eq!(log_time(&times, STEP + HOUR), Ok(STEP + 2 * HOUR * 9 / 10));
        for repeated in [STEP - HOUR - 1000, STEP - 1] {
            assert!(log_time(&times, repeated).unwrap_err().contains("back"));
            let start = times.translate_start(Until::Time(LogTime(repeated)));
            assert_eq!(start, Until::LogTime(LogTime(repeated)));
        }
    }

    #[test]
    fn step_that_is_undone_leaves_later_times_usable() {
        let undone = STEP + 66_000;
        let times = observed(&[
            record(STEP, STEP + HOUR, STEP),
            record(undone, STEP + 60_000, undone),
        ]);
        assert_eq!(log_time(&times, STEP + HOUR / 2), Ok(STEP + HOUR / 2));
        assert!(log_time(&times, STEP + HOUR + 1000).is_err());
    }

    #[test]
    fn entry_without_record_ends_period_unless_record_follows() {
        let step = |time| record(STEP, STEP + HOUR, time);
        let restart = STEP + HOUR + 60_000;
        let restarted = observed(&[step(STEP), write(restart)]);
        assert_eq!(restarted.wall_of(LogTime(restart)), LogTime(restart));
        assert_eq!(log_time(&restarted, restart + 1), Ok(restart + 1));

        let late = observed(&[step(STEP), write(STEP + 11_000), step(STEP + 11_001)]);
        let wall = LogTime(STEP + HOUR + 10_000);
        assert_eq!(late.wall_of(LogTime(STEP + 11_000)), wall);
    }

    /// No entry from the printed time on is kept, and no entry with an earlier time is lost.
    #[test]
    fn printed_time_after_random_steps_names_its_entry_or_is_refused() {
        let mut translated = 0;
        for seed in 0..500 {
            let mut random = Prng(seed);
            let mut times = WallTimes::default();
            let mut log = STEP;
            for _ in 0..=random.below(4) {
                log += 1 + random.below(5 * HOUR);
                let wall = times.wall_of(LogTime(log)).0 + random.below(2 * HOUR) - HOUR;
                times.observe(&record(log, wall, log));
            }
            let time = STEP + random.below(log - STEP + HOUR);
            let wall = times.wall_of(LogTime(time));
            if let Ok(end) = log_time(&times, wall.0) {
                assert!((time - 1..=time).contains(&end), "seed {seed}");
                translated += 1;
            }
        }
        assert!(translated > 350, "{translated}");
    }

    #[test]
    fn time_of_forgotten_period_is_refused() {
        let steps = (0..=PERIODS_MAX as u64).map(|count| {
            let log = STEP + count * 20 * HOUR;
            record(log, log + HOUR, log)
        });
        let times = observed(&steps.collect::<Vec<_>>());
        let error = log_time(&times, STEP + 2 * HOUR).unwrap_err();
        assert!(error.contains("too often"), "{error}");
    }
}
