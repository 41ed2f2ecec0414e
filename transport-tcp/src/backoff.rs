//! [`Backoff`]: the wait before the next attempt.

use std::time::Duration;

use consensus_api::Prng;

/// Exponential backoff with full jitter: each wait is drawn evenly from zero to a bound that doubles. So nodes that lost each other at
/// the same time do not reconnect at the same time.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    min: Duration,
    max: Duration,
    bound: Duration,
    prng: Prng,
}

impl Backoff {
    /// Equal seeds give equal waits.
    pub(crate) fn new(min: Duration, max: Duration, seed: u64) -> Self {
        Self { min, max, bound: min, prng: Prng(seed) }
    }

    pub(crate) fn wait(&mut self) -> Duration {
        let wait = self.bound.mul_f64(self.draw());
        self.bound = self.bound.saturating_mul(2).min(self.max);
        wait
    }

    /// Starts again with the shortest wait, after a success.
    pub(crate) fn reset(&mut self) {
        self.bound = self.min;
    }

    /// A number from 0 to 1.
    fn draw(&mut self) -> f64 {
        f64::from(self.prng.roll() as u32) / f64::from(u32::MAX)
    }
}

#[cfg(test)]
mod tests;
