//! [`RecentSize`]: estimates the size of the next response from the last responses.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The inverse of the weight of the latest response.
const SMOOTHING: usize = 8;

/// The moving average of the sizes of responses, in bytes. It bounds the memory that the responses
/// to the requests in flight will take.
#[derive(Debug)]
pub(crate) struct RecentSize(AtomicUsize);

impl RecentSize {
    /// Creates an average that starts at `bytes`.
    pub(crate) const fn new(bytes: usize) -> Self {
        Self(AtomicUsize::new(bytes))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// Adds a response of `bytes`. A concurrent call may be lost, which an estimate can afford.
    pub(crate) fn record(&self, bytes: usize) {
        let average = self.bytes();
        let kept = average - average.div_ceil(SMOOTHING);
        self.0.store(kept + bytes / SMOOTHING, Relaxed);
    }
}
