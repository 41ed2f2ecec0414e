//! [`LogThrottle`]: logs repeated events at growing intervals.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use quorate_retry::Backoff;
use tokio::time::Instant;

/// Initial interval between log lines of the same subject; doubles with each line.
const WAIT_MIN: Duration = Duration::from_secs(60);
/// Maximum interval between log lines. An event that did not recur for this duration counts as new.
const WAIT_MAX: Duration = Duration::from_hours(1);

/// Rate limiter for log lines, by subject. The first event is logged at once; repetitions after 1,
/// 2, 4, ... minutes, and finally hourly.
#[derive(Debug)]
pub struct LogThrottle<K> {
    logged: HashMap<K, Logged>,
    subjects_max: usize,
}

/// The throttling state of one subject.
#[derive(Debug)]
struct Logged {
    /// Time of the subject's last log line.
    last: Instant,
    /// Minimum interval from `last` to the next log line.
    wait: Duration,
    /// Number of repetitions suppressed since `last`.
    suppressed: u64,
}

impl<K: Eq + Hash> LogThrottle<K> {
    /// Creates a throttle for at most `subjects_max` subjects. While all of them are recent, events
    /// of further subjects are not logged.
    pub fn new(subjects_max: usize) -> Self {
        Self {
            logged: HashMap::new(),
            subjects_max,
        }
    }

    /// Returns `Some` if the event should be logged now, with the number of repetitions suppressed
    /// since the last log line.
    pub fn may_log(&mut self, subject: K) -> Option<u64> {
        self.may_log_at(subject, Instant::now())
    }

    fn may_log_at(&mut self, subject: K, now: Instant) -> Option<u64> {
        if let Some(logged) = self.logged.get_mut(&subject) {
            let since = now.saturating_duration_since(logged.last);
            if since < logged.wait {
                logged.suppressed += 1;
                return None;
            }
            let backoff = Backoff::new(WAIT_MIN, WAIT_MAX);
            let wait = if since < WAIT_MAX + logged.wait {
                backoff.after(logged.wait)
            } else {
                WAIT_MIN
            };
            let suppressed = logged.suppressed;
            *logged = Logged {
                last: now,
                wait,
                suppressed: 0,
            };
            return Some(suppressed);
        }
        if self.logged.len() >= self.subjects_max {
            self.logged
                .retain(|_, logged| now.saturating_duration_since(logged.last) < WAIT_MAX);
        }
        if self.logged.len() >= self.subjects_max {
            return None;
        }
        self.logged.insert(
            subject,
            Logged {
                last: now,
                wait: WAIT_MIN,
                suppressed: 0,
            },
        );
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_event_is_logged_at_growing_intervals() {
        let mut throttle = LogThrottle::new(8);
        let begin = Instant::now();
        let logged: Vec<_> = (0..7_300)
            .filter_map(|second| {
                let suppressed =
                    throttle.may_log_at("refused", begin + Duration::from_secs(second))?;
                Some((second, suppressed))
            })
            .collect();
        let expected = [
            (0, 0),
            (60, 59),
            (180, 119),
            (420, 239),
            (900, 479),
            (1_860, 959),
            (3_780, 1_919),
        ];
        assert_eq!(logged[..7], expected);
        assert_eq!(logged[7..], [], "then once an hour");
    }

    #[test]
    fn event_after_long_gap_resets_interval() {
        let mut throttle = LogThrottle::new(8);
        let begin = Instant::now();
        throttle.may_log_at(1, begin);
        throttle.may_log_at(1, begin + WAIT_MIN);
        assert_eq!(throttle.may_log_at(1, begin + WAIT_MAX * 3), Some(0));
        assert_eq!(
            throttle.may_log_at(1, begin + WAIT_MAX * 3 + WAIT_MIN),
            Some(0),
            "the interval is reset"
        );
    }

    #[test]
    fn subjects_are_bounded_and_old_ones_are_dropped() {
        let mut throttle = LogThrottle::new(2);
        let begin = Instant::now();
        assert_eq!(
            [1, 2, 3].map(|subject| throttle.may_log_at(subject, begin)),
            [Some(0), Some(0), None]
        );
        assert_eq!(throttle.may_log_at(3, begin + WAIT_MAX), Some(0));
        assert_eq!(throttle.logged.len(), 1);
    }
}
