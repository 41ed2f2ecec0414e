//! [`RateLimit`]: a leaky bucket that limits the bytes written per second.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Maximum size of a single write, which avoids bursts.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// Maximum idle time that is credited to later writes.
const BURST: Duration = Duration::from_millis(20);

/// A leaky bucket for the bytes of a connection.
#[derive(Debug)]
pub(crate) struct RateLimit {
    bytes_per_second: u64,
    /// The time at which the bytes written so far have drained at the configured rate.
    drained_at: Instant,
}

impl RateLimit {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second: bytes_per_second.max(1),
            drained_at: Instant::now(),
        }
    }

    /// Returns the maximum size of the next write.
    pub(crate) fn piece_bytes_max(&self) -> usize {
        let in_a_burst = self
            .bytes_per_second
            .saturating_mul(BURST.as_millis() as u64)
            / 1000;
        PIECE_BYTES_MAX
            .min(usize::try_from(in_a_burst).unwrap_or(PIECE_BYTES_MAX))
            .max(1)
    }

    /// Waits until the next write is allowed. Returns whether a wait was needed.
    pub(crate) async fn wait(&self) -> bool {
        let is_early = self.drained_at > Instant::now();
        if is_early {
            sleep_until(self.drained_at).await;
        }
        is_early
    }

    /// Charges `bytes` that were written.
    pub(crate) fn spend(&mut self, bytes: usize) {
        let nanos = (bytes as u64).saturating_mul(1_000_000_000) / self.bytes_per_second;
        let begin = self.drained_at.max(Instant::now() - BURST);
        self.drained_at = begin + Duration::from_nanos(nanos);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn throughput_matches_configured_rate() {
        let mut rate = RateLimit::new(1_000_000);
        let begin = Instant::now();
        let mut sent = 0;
        while sent < 3_000_000 {
            rate.wait().await;
            rate.spend(rate.piece_bytes_max());
            sent += rate.piece_bytes_max();
        }
        let took = begin.elapsed();
        assert!((2_900..=3_100).contains(&took.as_millis()), "{took:?}");
        // Idle time earns no credit beyond `BURST`.
        sleep_until(begin + Duration::from_secs(100)).await;
        let begin = Instant::now();
        for _ in 0..100 {
            rate.wait().await;
            rate.spend(10_000);
        }
        let took = begin.elapsed();
        assert!((960..=1_000).contains(&took.as_millis()), "{took:?}");
    }

    #[test]
    fn low_rate_uses_small_writes() {
        assert_eq!(RateLimit::new(1_000).piece_bytes_max(), 20);
        assert_eq!(RateLimit::new(u64::MAX).piece_bytes_max(), PIECE_BYTES_MAX);
    }
}
