//! [`Ladder`]: chooses the rates of a [`Series`] of open-loop runs.

use std::iter::successors;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Step, milliseconds};

/// The steps that were measured for one system or one kind of request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Series {
    /// The name in tables and plots.
    pub name: String,
    /// The steps, in the order in which they ran.
    pub steps: Vec<Step>,
}

impl Series {
    /// Creates a series without steps.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            steps: Vec::new(),
        }
    }

    /// Returns the step with the highest rate that succeeded with a median latency of at most
    /// `bound`.
    pub fn highest_sustained(&self, bound: Duration) -> Option<&Step> {
        self.steps
            .iter()
            .filter(|step| !step.failed && step.p50_ms <= milliseconds(bound))
            .max_by_key(|step| step.offered_per_second)
    }

    /// Returns the step with the highest rate that succeeded with a p99 latency of at most `bound`.
    /// One stall can decide the p99 of a short step, so this result varies more between runs than
    /// [`highest_sustained`](Self::highest_sustained).
    pub fn highest_within(&self, bound: Duration) -> Option<&Step> {
        self.steps
            .iter()
            .filter(|step| step.is_within(bound))
            .max_by_key(|step| step.offered_per_second)
    }

    pub(crate) fn by_rate(&self) -> Vec<&Step> {
        let mut steps: Vec<_> = self.steps.iter().collect();
        steps.sort_by_key(|step| step.offered_per_second);
        steps
    }
}

/// A rising sequence of rates that ends at the knee.
///
/// The knee is the first step with an error, a timeout or a median above the latency bound, or the
/// second of two consecutive steps that miss their rate. A high p99 or a single missed rate does
/// not end the ladder, because one stall can cause these at any rate.
#[derive(Clone, Debug)]
pub struct Ladder {
    rates: Vec<u32>,
    /// The highest acceptable latency.
    bound: Duration,
    /// The number of final steps that narrow down the highest sustained rate.
    bisections: usize,
}

impl Ladder {
    /// Creates a ladder of the given rates, in rising order and without bisections.
    pub fn of(rates: impl IntoIterator<Item = u32>, bound: Duration) -> Self {
        let mut rates: Vec<u32> = rates.into_iter().collect();
        rates.sort_unstable();
        rates.dedup();
        Self {
            rates,
            bound,
            bisections: 0,
        }
    }

    /// Creates a ladder that doubles the rate from `first` up to `last`, followed by two
    /// bisections.
    pub fn doubling(first: u32, last: u32, bound: Duration) -> Self {
        let rates = successors(Some(first.max(1)), |rate| rate.checked_mul(2));
        Self::of(rates.take_while(|rate| *rate < last).chain([last]), bound).bisections(2)
    }

    /// Sets the number of final steps that halve the gap between the highest sustained rate and the
    /// next higher rate.
    #[must_use]
    pub fn bisections(self, bisections: usize) -> Self {
        Self { bisections, ..self }
    }

    /// Returns the rate of the next step of `series`, or `None` if the series is complete.
    ///
    /// The caller runs the steps, so it can alternate between the series of several systems.
    pub fn next_rate(&self, series: &Series) -> Option<u32> {
        // The number of steps that use `rates`. All later steps are bisections.
        let rising = match self.knee(series) {
            Some(knee) => self.rates.len().min(knee + 1),
            None => self.rates.len(),
        };
        let Some(bisected) = series.steps.len().checked_sub(rising) else {
            return self.rates.get(series.steps.len()).copied();
        };
        let low = series.highest_sustained(self.bound)?.offered_per_second;
        let high = series
            .steps
            .iter()
            .map(|step| step.offered_per_second)
            .filter(|rate| *rate > low)
            .min()?;
        (bisected < self.bisections && high - low > 1).then(|| low.midpoint(high))
    }

    /// Returns the position of the knee among the steps of `series`, if the series has reached it.
    fn knee(&self, series: &Series) -> Option<usize> {
        let mut has_previous_failed = false;
        for (position, step) in series.steps.iter().enumerate() {
            let has_failed_twice = has_previous_failed && step.failed;
            if has_failed_twice
                || step.errors + step.timeouts > 0
                || step.p50_ms > milliseconds(self.bound)
            {
                return Some(position);
            }
            has_previous_failed = step.failed;
        }
        None
    }
}
