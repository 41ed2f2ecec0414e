//! [`Lag`]: the time since an archive last had all committed entries.
//!
//! It is measured with the monotonic clock, because log time and the wall clocks may step.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use quorate_consensus_api::Index;
use quorate_lock::lock;
use tokio::time::Instant;

/// Maximum number of remembered ends of the log. A further end replaces the newest end.
const ENDS_MAX: usize = 4096;
/// The least time between two remembered ends, apart from the newest end.
const RESOLUTION: Duration = Duration::from_millis(100);

/// The lag of an archive, which the follower updates and the reporters read.
#[derive(Debug)]
pub(super) struct Lag(Mutex<State>);

#[derive(Debug)]
struct State {
    /// A moment, and the lag at that moment.
    known: (Instant, Duration),
    /// The last committed entry at each of several later moments, the oldest first.
    ends: VecDeque<(Index, Instant)>,
}

impl Lag {
    pub(super) fn new(lag: Duration) -> Self {
        Self(Mutex::new(State {
            known: (Instant::now(), lag),
            ends: VecDeque::new(),
        }))
    }

    /// Records that no entry after `last` was committed at the moment `at`.
    pub(super) fn record_end(&self, last: Index, at: Instant) {
        let ends = &mut lock(&self.0).ends;
        let mut newest = ends.iter().rev().map(|(_, at)| *at);
        let is_dense = newest.next().zip(newest.next());
        if ends.len() >= ENDS_MAX || is_dense.is_some_and(|(a, b)| a - b < RESOLUTION) {
            ends.pop_back();
        }
        ends.push_back((last, at));
    }

    /// Records that the archive has the entries up to `last`.
    pub(super) fn record_archived(&self, last: Index) {
        let mut state = lock(&self.0);
        while let Some((_, at)) = state.ends.pop_front_if(|(end, _)| *end <= last) {
            state.known = (at, Duration::ZERO);
        }
    }

    pub(super) fn current(&self) -> Duration {
        let (at, lag) = lock(&self.0).known;
        lag.saturating_add(at.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lag_is_age_of_newest_end_that_archive_has_reached() {
        let second = Duration::from_secs(1);
        let lag = Lag::new(60 * second);
        for last in [10, 20, 30] {
            lag.record_end(Index(last), Instant::now());
            tokio::time::advance(second).await;
        }
        for (archived, seconds) in [(9, 63), (25, 2), (30, 1)] {
            lag.record_archived(Index(archived));
            assert_eq!(lag.current(), seconds * second);
        }
    }
}
