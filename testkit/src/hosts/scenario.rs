//! [`Scenario`]: the runner that advances a [`Simulation`] with clients, faults and checkers.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use super::Simulation;
use crate::kernel::coverage::{Counts, hit};

/// Clients, faults and checkers on a [`Simulation`].
///
/// The provided methods advance the time in intervals. They call [`step`](Self::step) before each
/// interval, and [`check`](Self::check) after it.
pub trait Scenario: Sized {
    /// The value that the program of a process returns at its start.
    type App: Clone + Send + 'static;

    /// Returns the simulation.
    fn simulation(&mut self) -> &mut Simulation<Self::App>;

    /// Returns the longest time between two checks.
    fn poll_interval(&self) -> Duration;

    /// Starts the requests and the faults of the next interval.
    fn step(&mut self) {}

    /// Runs the checkers. Calls [`Simulation::fail`] for a violation that ends the run.
    fn check(&mut self) {}

    /// Runs for `duration`.
    fn run_for(&mut self, duration: Duration) {
        self.run_until(duration, |_| false);
    }

    /// Runs until `holds` returns true, but for at most `limit`. `holds` is called after each
    /// check. Returns its last result.
    fn run_until(&mut self, limit: Duration, mut holds: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.simulation().now() + limit;
        let interval = self.poll_interval();
        loop {
            self.step();
            let left = end.saturating_sub(self.simulation().now());
            self.simulation().run_for(left.min(interval));
            self.check();
            if holds(self) {
                return true;
            }
            if left <= interval {
                return false;
            }
        }
    }

    /// Runs until `attempt` succeeds, but for at most `limit`. The first attempt precedes the first
    /// interval.
    ///
    /// # Errors
    /// The error of the last attempt.
    fn retry_for<T, E>(
        &mut self,
        limit: Duration,
        mut attempt: impl FnMut(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut result = attempt(self);
        if result.is_err() {
            self.run_until(limit, |scenario| {
                result = attempt(scenario);
                result.is_ok()
            });
        }
        result
    }

    /// Runs `script`, and returns the [digest](Simulation::digest) of the run.
    ///
    /// # Errors
    /// The message of a failed check or of another panic.
    fn run(&mut self, script: impl FnOnce(&mut Self)) -> Result<u64, String> {
        quorate_node::internal::caught(|| script(self))?;
        Ok(self.simulation().digest())
    }
}

/// The violations and the coverage marks of a run. `P` names a property.
#[derive(Debug)]
pub struct Findings<P> {
    watched_by: Option<P>,
    /// The first violation of each property, in the order of their occurrence.
    violations: Vec<(P, String)>,
    counts: Counts,
}

impl<P> Default for Findings<P> {
    fn default() -> Self {
        Self::new(None)
    }
}

impl<P> Findings<P> {
    /// Returns empty findings. If `watched_by` is a property, they ignore all other properties.
    pub const fn new(watched_by: Option<P>) -> Self {
        Self {
            watched_by,
            violations: Vec::new(),
            counts: Counts::new(),
        }
    }

    /// Records a violation, unless its property is ignored or was violated before.
    pub fn violate(&mut self, property: P, what: impl Display)
    where
        P: PartialEq,
    {
        let is_watched = self
            .watched_by
            .as_ref()
            .is_none_or(|only| *only == property);
        if is_watched
            && self
                .violations
                .iter()
                .all(|(violated, _)| *violated != property)
        {
            self.violations.push((property, what.to_string()));
        }
    }

    /// Returns the first violation of each property, beginning with the earliest.
    pub fn violations(&self) -> &[(P, String)] {
        &self.violations
    }

    /// Counts one hit of a coverage mark.
    pub fn count(&mut self, mark: &'static str) {
        hit(&mut self.counts, mark);
    }

    /// Returns the number of hits of each coverage mark.
    pub const fn counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.counts
    }
}
