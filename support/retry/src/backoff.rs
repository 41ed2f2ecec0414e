//! [`Backoff`]: a sequence of delays that double up to a limit.

use std::time::Duration;

/// An exponential backoff: the first delay, and the limit up to which the following delays double.
///
/// A backoff has no state, so it can be a constant. The caller keeps either the previous delay, for
/// [`after`](Self::after), or the number of retries, for [`delay`](Self::delay).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff<T = Duration> {
    first: T,
    max: T,
}

/// The type of the delays of a [`Backoff`]: a duration, or a number of rounds or timeouts.
pub trait BackoffUnit: Copy + Ord {
    /// No delay.
    const ZERO: Self;

    /// Returns twice this delay, or the largest value of the type if that overflows.
    #[must_use]
    fn doubled(self) -> Self;
}

impl BackoffUnit for Duration {
    const ZERO: Self = Self::from_secs(0);

    fn doubled(self) -> Self {
        self.saturating_mul(2)
    }
}

impl BackoffUnit for u32 {
    const ZERO: Self = 0;

    fn doubled(self) -> Self {
        self.saturating_mul(2)
    }
}

impl<T: BackoffUnit> Backoff<T> {
    /// Creates a backoff that begins with `first` and doubles up to `max`. The limit does not apply
    /// to `first`, which is usually a user's option.
    pub const fn new(first: T, max: T) -> Self {
        Self { first, max }
    }

    /// Creates a backoff whose delays are all equal.
    pub const fn constant(delay: T) -> Self {
        Self::new(delay, delay)
    }

    /// Returns the delay that follows the delay `previous`. Zero is followed by the first delay.
    pub fn after(&self, previous: T) -> T {
        if previous == T::ZERO {
            return self.first;
        }
        previous.doubled().min(self.max)
    }

    /// Returns the delay after `retries` earlier delays. Zero gives the first delay.
    pub fn delay(&self, retries: u32) -> T {
        let mut delay = self.first;
        for _ in 0..retries {
            let next = self.after(delay);
            if next == delay {
                break;
            }
            delay = next;
        }
        delay
    }
}
