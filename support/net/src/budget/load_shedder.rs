//! [`LoadShedder`]: refuses the writes of a port that would time out in the queue.
//!
//! A budget in bytes does not bound the time in a queue. With a slow state machine or a thin link,
//! the queue holds more work than fits into the request timeout. The member then works only for
//! writes that have already timed out, and no write succeeds.
//!
//! Each successful write shows the rate at which the queue drains: the load that was in flight at
//! its arrival, divided by its latency. The limit is the load that drains in half the timeout.

use std::sync::Mutex;
use std::time::Duration;

use quorate_consensus_api::Error;
use quorate_lock::lock;
use tokio::time::Instant;

use super::OVERHEAD_BYTES;

/// A write is slow if it takes this fraction of the request timeout. The latency of a faster write
/// may consist of round trips and syncs, which say nothing about the queue.
const SLOW_DIVISOR: u32 = 20;

/// Limits the writes in flight to the work that a member finishes in half the request timeout.
#[derive(Debug)]
pub struct LoadShedder {
    request_timeout: Duration,
    queue: Mutex<Queue>,
}

/// The writes in flight, and the latency of the recent writes.
#[derive(Default, Debug)]
struct Queue {
    load: Load,
    /// The limit of `load`, or `None` while writes do not wait for each other.
    limit: Option<Load>,
    slow: Option<SlowPeriod>,
}

/// A period in which all successful writes have been slow.
#[derive(Debug)]
struct SlowPeriod {
    since: Instant,
    lowest_latency: Duration,
}

/// An amount of work. It is unknown whether a member spends its time per write or per byte.
#[derive(Clone, Copy, Default, Debug)]
struct Load {
    writes: usize,
    bytes: usize,
}

impl Load {
    const fn reaches(self, limit: Self) -> bool {
        self.writes >= limit.writes && self.bytes >= limit.bytes
    }

    /// Returns the load that drains in `target`, if this load drains in `latency`.
    fn scaled(self, target: Duration, latency: Duration) -> Self {
        let scale = |amount: usize| {
            let scaled = amount as u128 * target.as_nanos() / latency.as_nanos().max(1);
            usize::try_from(scaled).unwrap_or(usize::MAX)
        };
        Self {
            writes: scale(self.writes),
            bytes: scale(self.bytes),
        }
    }
}

/// A write in flight. Dropping the value ends the write.
struct Admitted<'a> {
    shedder: &'a LoadShedder,
    bytes: usize,
    /// The load at the arrival, including this write.
    load: Load,
    arrived: Instant,
    has_succeeded: bool,
}

impl LoadShedder {
    /// Creates the limit for a node with this request timeout.
    pub fn new(request_timeout: Duration) -> Self {
        Self {
            request_timeout,
            queue: Mutex::default(),
        }
    }

    /// Starts a write of `bytes` with `write`, and returns its result.
    ///
    /// # Errors
    /// [`Error::Busy`] if the queue is too long. `write` is then not called.
    pub async fn run<T, E, F>(
        &self,
        bytes: usize,
        write: impl FnOnce() -> F,
    ) -> Result<Result<T, E>, Error>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut admitted = self.admit(bytes + OVERHEAD_BYTES)?;
        let result = write().await;
        admitted.has_succeeded = result.is_ok();
        Ok(result)
    }

    fn admit(&self, bytes: usize) -> Result<Admitted<'_>, Error> {
        let arrived = Instant::now();
        let mut queue = lock(&self.queue);
        if let Some(limit) = queue.limit.filter(|limit| queue.load.reaches(*limit)) {
            let bytes_max = limit.bytes;
            return Err(Error::Busy { bytes_max });
        }
        queue.load.writes += 1;
        queue.load.bytes += bytes;
        Ok(Admitted {
            shedder: self,
            bytes,
            load: queue.load,
            arrived,
            has_succeeded: false,
        })
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let timeout = self.shedder.request_timeout;
        let slow = timeout / SLOW_DIVISOR;
        let now = Instant::now();
        let latency = now - self.arrived;
        let mut queue = lock(&self.shedder.queue);
        queue.load.writes -= 1;
        queue.load.bytes -= self.bytes;
        if queue.load.writes == 0 || (self.has_succeeded && latency <= slow) {
            queue.limit = None;
            queue.slow = None;
        } else if self.has_succeeded {
            let period = queue.slow.get_or_insert(SlowPeriod {
                since: now,
                lowest_latency: latency,
            });
            period.lowest_latency = period.lowest_latency.min(latency);
            // A constant latency is that of the network. A queue makes the latency grow.
            let has_grown = latency >= period.lowest_latency.saturating_mul(2).min(timeout / 4);
            // After an election, many slow writes succeed at once. That is no overload.
            let is_lasting = now - period.since >= slow;
            queue.limit = (has_grown && is_lasting).then(|| self.load.scaled(timeout / 2, latency));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::task::JoinSet;
    use tokio::time::{sleep, sleep_until, timeout_at};

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const TIMEOUT: Duration = Duration::from_secs(5);

    /// The writes that were sent in the second half of a run.
    #[derive(Default, PartialEq, Eq, Debug)]
    struct Outcomes {
        succeeded: u32,
        timed_out: u32,
        refused: u32,
    }

    /// Sends a write every `interval` for 40 s. `completion` returns the time at which the member
    /// finishes an admitted write, even if that write has timed out by then.
    async fn offer(
        interval: Duration,
        completion: impl FnMut() -> Instant + Send + 'static,
    ) -> Outcomes {
        let shedder = Arc::new(LoadShedder::new(TIMEOUT));
        let completion = Arc::new(Mutex::new(completion));
        let begun = Instant::now();
        let mut writes = JoinSet::new();
        while begun.elapsed() < 40_000 * MS {
            let is_counted = begun.elapsed() >= 20_000 * MS;
            let shedder = shedder.clone();
            let completion = completion.clone();
            let write =
                move || timeout_at(Instant::now() + TIMEOUT, sleep_until(lock(&completion)()));
            writes.spawn(async move { (is_counted, shedder.run(100, write).await) });
            sleep(interval).await;
        }
        let mut outcomes = Outcomes::default();
        for (is_counted, result) in writes.join_all().await {
            let count = match result {
                Ok(Ok(())) => &mut outcomes.succeeded,
                Ok(Err(_)) => &mut outcomes.timed_out,
                Err(_) => &mut outcomes.refused,
            };
            *count += u32::from(is_counted);
        }
        outcomes
    }

    #[tokio::test(start_paused = true)]
    async fn overload_keeps_throughput_and_times_nothing_out() {
        for factor in [2, 10, 20] {
            let mut free_at = Instant::now();
            let one_at_a_time = move || {
                free_at = free_at.max(Instant::now()) + 40 * MS;
                free_at
            };
            let outcomes = offer(40 * MS / factor, one_at_a_time).await;
            assert!(outcomes.succeeded >= 490, "{factor}: {outcomes:?}");
            assert_eq!(outcomes.timed_out, 0, "{factor}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn high_latency_without_queue_refuses_nothing() {
        for latency in [10, 400, 2000] {
            let outcomes = offer(10 * MS, move || Instant::now() + latency * MS).await;
            assert_eq!((outcomes.succeeded, outcomes.refused), (2000, 0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn burst_at_constant_latency_is_admitted() {
        let shedder = Arc::new(LoadShedder::new(TIMEOUT));
        let mut writes = JoinSet::new();
        for count in [1; 20].into_iter().chain([500]) {
            for _ in 0..count {
                let shedder = shedder.clone();
                let write = || timeout_at(Instant::now() + TIMEOUT, sleep(300 * MS));
                writes.spawn(async move { shedder.run(100, write).await });
            }
            sleep(100 * MS).await;
        }
        assert!(writes.join_all().await.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn election_refuses_nothing() {
        let lost = Instant::now() + 25_000 * MS;
        let mut recovered_at = lost + 3000 * MS;
        let completion = move || {
            if Instant::now() < lost {
                return Instant::now() + 5 * MS;
            }
            recovered_at += MS / 10;
            recovered_at.max(Instant::now() + 5 * MS)
        };
        let outcomes = offer(10 * MS, completion).await;
        assert_eq!((outcomes.succeeded, outcomes.refused), (2000, 0));
    }
}
