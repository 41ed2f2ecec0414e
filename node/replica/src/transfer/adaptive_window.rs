//! [`AdaptiveWindow`]: the number of chunks that a bulk stream keeps in flight.

use std::time::Duration;

/// Minimum size of a measured window, so that the sender and the receiver work concurrently.
const CHUNKS_MIN: usize = 2;

/// The number of chunks that a bulk stream may have in flight: twice the measured
/// bandwidth-delay product, as in BBR (Cardwell et al. 2016).
///
/// The window begins at one chunk, and doubles in each round trip until chunks wait in a queue. So
/// a slow link, a rate limit or a slow disk gets few chunks at once, and no chunk waits for long.
#[derive(Debug)]
pub struct AdaptiveWindow {
    chunks: usize,
    round_trip_min: Duration,
}

impl AdaptiveWindow {
    /// Maximum size of the window in chunks.
    pub const CHUNKS_MAX: usize = 32;

    /// Returns the number of chunks that may be in flight.
    pub const fn chunks(&self) -> usize {
        self.chunks
    }

    /// Records the `round_trip` of a chunk. `in_flight` is the number of chunks that were in flight
    /// when it was sent, including the chunk itself.
    pub fn record(&mut self, in_flight: usize, round_trip: Duration) {
        let round_trip = round_trip.max(Duration::from_nanos(1));
        self.round_trip_min = self.round_trip_min.min(round_trip);
        let chunks = (2 * in_flight as u128 * self.round_trip_min.as_nanos())
            .div_ceil(round_trip.as_nanos());
        self.chunks = chunks.clamp(CHUNKS_MIN as u128, Self::CHUNKS_MAX as u128) as usize;
    }
}

impl Default for AdaptiveWindow {
    fn default() -> Self {
        Self {
            chunks: 1,
            round_trip_min: Duration::MAX,
        }
    }
}
