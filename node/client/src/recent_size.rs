//! [`RecentSize`]: estimates the size of the next response from the last responses.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The inverse of the weight of a response that is smaller than the estimate.
const SMOOTHING: usize = 8;

/// The estimated size of a response, in bytes. It rises at once, and falls as a moving average,
/// because it limits the memory that the responses to the requests in flight will take.
#[derive(Debug)]
pub(crate) struct RecentSize(AtomicUsize);

impl RecentSize {
    /// Creates an estimate that starts at `bytes`.
    pub(crate) const fn new(bytes: usize) -> Self {
        Self(AtomicUsize::new(bytes))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// Adds a response of `bytes`. A concurrent call may be lost, which an estimate can afford.
    pub(crate) fn record(&self, bytes: usize) {
        let estimate = self.bytes();
        let average = estimate - estimate.div_ceil(SMOOTHING) + bytes / SMOOTHING;
        self.0.store(average.max(bytes), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_rises_at_once_and_falls_gradually() {
        let size = RecentSize::new(0);
        size.record(8000);
        assert_eq!(size.bytes(), 8000);
        size.record(0);
        assert_eq!(size.bytes(), 7000);
    }
}
