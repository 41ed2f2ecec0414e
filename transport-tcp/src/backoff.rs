//! [`JitteredBackoff`]: the delay before the next attempt to connect.

use std::time::Duration;

use quorate_consensus_api::Prng;
use quorate_retry::Backoff;

/// Exponential backoff with full jitter: each delay is uniform between zero and a bound that
/// doubles. The jitter keeps nodes that were disconnected at the same time from reconnecting at the
/// same time.
#[derive(Clone, Debug)]
pub(crate) struct JitteredBackoff {
    bounds: Backoff,
    /// The bound of the last delay, or zero before the first delay.
    bound: Duration,
    prng: Prng,
}

impl JitteredBackoff {
    /// Creates a backoff whose bound grows from `min` to `max`. Equal seeds give equal delays.
    pub(crate) fn new(min: Duration, max: Duration, seed: u64) -> Self {
        Self {
            bounds: Backoff::new(min, max),
            bound: Duration::ZERO,
            prng: Prng(seed),
        }
    }

    /// Returns the next delay, and doubles the bound.
    pub(crate) fn next_delay(&mut self) -> Duration {
        self.bound = self.bounds.after(self.bound);
        self.bound.mul_f64(self.random_fraction())
    }

    /// Resets the bound to the minimum, after a success.
    pub(crate) fn reset(&mut self) {
        self.bound = Duration::ZERO;
    }

    /// Returns a uniform random number from 0 to 1.
    fn random_fraction(&mut self) -> f64 {
        f64::from(self.prng.roll() as u32) / f64::from(u32::MAX)
    }
}

#[cfg(test)]
mod tests;
