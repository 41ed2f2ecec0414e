//! [`Load`]: open-loop writes at a fixed rate.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use benches::Failure;
use futures::future::join_all;
use hdrhistogram::Histogram;
use quorate::Node;
use quorate_kv::internal::Store;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use crate::state::State;

/// Interval at which writes are issued.
const TICK: Duration = Duration::from_millis(1);
/// Maximum rate of log entries. The writes of one [`TICK`] share an entry.
pub(crate) const ENTRIES_PER_SECOND_MAX: u64 = 1000;
/// Initial period in which latencies are not recorded.
const WARM_UP: Duration = Duration::from_millis(200);
/// The latency that is recorded for a failed write.
const FAILED_LATENCY: Duration = Duration::from_secs(60);

/// A task that writes until [`end`](Self::end) is called.
pub(crate) struct Load {
    writer: JoinHandle<()>,
    shared: Arc<Shared>,
}

/// The state that the writer task shares with its [`Load`].
struct Shared {
    should_stop: AtomicBool,
    written: AtomicU64,
    latency: Mutex<Latency>,
}

struct Latency {
    /// Latencies of the whole run, in microseconds.
    whole: Histogram<u64>,
    /// Latencies since the last call of [`Load::lap`], in microseconds.
    lap: Histogram<u64>,
    /// The longest time between two ticks. The writer shares the runtime's only thread with the
    /// node's task, so a stall of the node delays a tick.
    longest_stall: Duration,
}

/// The latencies of a whole run, in milliseconds.
pub(crate) struct LoadSummary {
    pub(crate) p99: f64,
    pub(crate) slowest: f64,
    pub(crate) longest_stall: f64,
}

impl Load {
    /// Starts to overwrite random keys, on the current runtime. A write's latency counts from its
    /// scheduled time.
    pub(crate) fn begin(node: Node<Store>, per_second: u64, state: State) -> Result<Self, Failure> {
        let histogram = || Histogram::new_with_bounds(1, 120_000_000, 3);
        let latency = Mutex::new(Latency {
            whole: histogram()?,
            lap: histogram()?,
            longest_stall: Duration::ZERO,
        });
        let shared = Arc::new(Shared {
            should_stop: AtomicBool::new(false),
            written: AtomicU64::new(0),
            latency,
        });
        Ok(Self {
            writer: tokio::spawn(write(node, per_second, state, Arc::clone(&shared))),
            shared,
        })
    }

    /// Returns the number of completed writes.
    pub(crate) fn written(&self) -> u64 {
        self.shared.written.load(Ordering::Relaxed)
    }

    /// Returns the p99 latency, in milliseconds, of the writes that completed since the previous
    /// call.
    pub(crate) fn lap(&self) -> f64 {
        let mut latency = self
            .shared
            .latency
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let p99 = p99_ms(&latency.lap);
        latency.lap.reset();
        p99
    }

    /// Stops the load, waits for the writes in flight, and returns the latencies of the whole run.
    pub(crate) async fn end(self) -> Result<LoadSummary, Failure> {
        self.shared.should_stop.store(true, Ordering::Relaxed);
        self.writer.await?;
        let latency = self
            .shared
            .latency
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if latency.whole.is_empty() {
            return Err("nothing was written".into());
        }
        let [slowest, longest_stall] = [
            Duration::from_micros(latency.whole.max()),
            latency.longest_stall,
        ]
        .map(|time| time.as_secs_f64() * 1000.0);
        Ok(LoadSummary {
            p99: p99_ms(&latency.whole),
            slowest,
            longest_stall,
        })
    }
}

#[allow(clippy::cast_precision_loss)] // an approximate value suffices
fn p99_ms(latency: &Histogram<u64>) -> f64 {
    latency.value_at_quantile(0.99) as f64 / 1000.0
}

/// Issues the due writes at every [`TICK`], and records their latencies, until the load is stopped.
async fn write(node: Node<Store>, per_second: u64, state: State, shared: Arc<Shared>) {
    let begin = Instant::now();
    let mut due = begin;
    let mut owed_milliwrites = 0;
    let mut running = JoinSet::new();
    let mut number = 0_u64;
    let mut last_tick = begin;
    let mut longest_stall = Duration::ZERO;
    while !shared.should_stop.load(Ordering::Relaxed) {
        due += TICK;
        sleep_until(due).await;
        longest_stall = longest_stall.max(last_tick.elapsed());
        last_tick = Instant::now();
        owed_milliwrites += per_second;
        let write = |_| {
            // Knuth's 64-bit linear congruential generator. Only its upper bits are random.
            number = number
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            node.propose(state.overwrite(number >> 20))
        };
        let writes: Vec<_> = (0..owed_milliwrites / 1000).map(write).collect();
        owed_milliwrites %= 1000;
        let shared = Arc::clone(&shared);
        running.spawn(async move {
            let responses = join_all(writes).await;
            let took = if responses.iter().all(Result::is_ok) {
                due.elapsed()
            } else {
                FAILED_LATENCY
            };
            let micros = took.as_micros() as u64;
            let count = responses.len() as u64;
            shared.written.fetch_add(count, Ordering::Relaxed);
            if due > begin + WARM_UP {
                let mut latency = shared
                    .latency
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                latency.whole.saturating_record_n(micros, count);
                latency.lap.saturating_record_n(micros, count);
            }
        });
        while running.try_join_next().is_some() {}
    }
    shared
        .latency
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .longest_stall = longest_stall.max(last_tick.elapsed());
    while running.join_next().await.is_some() {}
}
