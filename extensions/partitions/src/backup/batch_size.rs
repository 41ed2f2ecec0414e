//! [`BatchSize`]: the amount of data that a backup or a restore transfers in one round trip.

use std::time::Duration;

/// Size in bytes of the first batch, and of the batches on the slowest links.
const BYTES_MIN: usize = 256 << 10;
/// Duration beyond which batches shrink. It is far above a round trip, and far below the deadline of
/// a request.
const DURATION_MAX: Duration = Duration::from_secs(1);

/// The size of the next batch. It doubles while batches are fast, so that a distant cluster needs few
/// round trips, and a slow link misses no deadline.
#[derive(Debug)]
pub(super) struct BatchSize {
    bytes: usize,
    bytes_max: usize,
}

impl BatchSize {
    pub(super) fn up_to(bytes_max: usize) -> Self {
        Self {
            bytes: BYTES_MIN.min(bytes_max),
            bytes_max,
        }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records the duration of a batch.
    pub(super) fn record(&mut self, duration: Duration) {
        let bytes = if duration <= DURATION_MAX / 2 {
            self.bytes * 2
        } else if duration <= DURATION_MAX {
            self.bytes
        } else {
            self.bytes / 2
        };
        self.bytes = bytes.max(BYTES_MIN).min(self.bytes_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_grows_on_fast_link_and_shrinks_on_slow_link() {
        let mut size = BatchSize::up_to(3 << 20);
        let kibibytes = [60, 60, 60, 60, 60, 900, 2_000, 2_000, 2_000, 2_000].map(|millis| {
            size.record(Duration::from_millis(millis));
            size.bytes() >> 10
        });
        assert_eq!(
            kibibytes,
            [512, 1024, 2048, 3072, 3072, 3072, 1536, 768, 384, 256]
        );
    }
}
