//! Load generators. In a closed loop, each client sends its next request when it gets a response. In an open loop, requests arrive at a
//! fixed rate, regardless of responses.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// A histogram of latencies.
pub struct Latency(Histogram<u64>);

impl Default for Latency {
    fn default() -> Self {
        Self(
            Histogram::new_with_bounds(1, 60_000_000_000, 3).expect("the bounds and the precision are valid"),
        )
    }
}

impl Latency {
    /// Records one latency.
    pub fn record(&mut self, time: Duration) {
        self.0.saturating_record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Merges `other` into this histogram.
    pub fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("all histograms have the same bounds");
    }

    /// Returns the latency at `quantile` (0 to 1), in milliseconds.
    #[allow(clippy::cast_precision_loss)] // an approximate value suffices
    pub fn ms_at(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e6
    }
}

/// The result of one run of a load generator.
pub struct Outcome {
    /// Completed requests per second.
    pub per_second: f64,
    /// The latencies of the timed requests.
    pub latency: Latency,
}

/// The first phase of a closed-loop run. Responses are counted only in the next phase, `MEASURING`. Clients exit in `FINISHED`.
const WARMING_UP: u8 = 0;
const MEASURING: u8 = 1;
const FINISHED: u8 = 2;

/// Runs `clients` closed-loop clients for `time`, after a warm-up of a fifth of `time`. Fails if any request fails.
///
/// Each client times 1 request in `timed`, because reading the clock costs a tenth of an in-memory write.
pub async fn closed_loop<F, R, E>(
    clients: usize,
    time: Duration,
    timed: usize,
    request: F,
) -> Result<Outcome, E>
where
    F: Fn(usize) -> R + Send + Sync + 'static,
    R: Future<Output = Result<(), E>> + Send + 'static,
    E: Send + 'static,
{
    let (phase, request) = (Arc::new(AtomicU8::new(WARMING_UP)), Arc::new(request));
    let client = |id| {
        let (phase, request) = (phase.clone(), request.clone());
        let mut sampling = (0..timed).cycle().skip(id % timed);
        tokio::spawn(async move {
            let (mut completed, mut latencies) = (0_u32, Vec::new());
            loop {
                let start = (sampling.next() == Some(0)).then(Instant::now);
                request(id).await?;
                match phase.load(Relaxed) {
                    WARMING_UP => {}
                    MEASURING => {
                        completed += 1;
                        latencies.extend(start.map(|start| start.elapsed()));
                    }
                    _ => return Ok((completed, latencies)),
                }
            }
        })
    };
    let running: Vec<_> = (0..clients).map(client).collect();
    sleep(time / 5).await;
    phase.store(MEASURING, Relaxed);
    let begin = Instant::now();
    sleep(time).await;
    phase.store(FINISHED, Relaxed);
    let counted = begin.elapsed();
    let (mut all, mut latency) = (0.0, Latency::default());
    for client in running {
        let (completed, latencies) = client.await.expect("a client does not panic")?;
        all += f64::from(completed);
        latencies.into_iter().for_each(|time| latency.record(time));
    }
    Ok(Outcome { per_second: all / counted.as_secs_f64(), latency })
}

/// Sends `rate` requests per second for `time`. Latency counts from a request's scheduled time, which avoids coordinated omission.
///
/// A thread schedules the requests, because tokio's timer has a resolution of 1 ms.
pub async fn open_loop<F, R, E>(rate: f64, time: Duration, request: F) -> Result<Outcome, E>
where
    F: Fn() -> R,
    R: Future<Output = Result<(), E>> + Send + 'static,
    E: Send + 'static,
{
    let mut latency = Latency::default();
    let (arrivals, mut arrived) = unbounded_channel();
    let begin = Instant::now();
    let clock = thread::spawn(move || {
        for number in 0_u32.. {
            let due = begin + Duration::from_secs_f64(f64::from(number) / rate);
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if due >= begin + time || arrivals.send(due).is_err() {
                return;
            }
        }
    });
    let mut running = JoinSet::new();
    while let Some(due) = arrived.recv().await {
        let response = request();
        running.spawn(async move { response.await.map(|()| due.elapsed()) });
        while let Some(ended) = running.try_join_next() {
            latency.record(ended.expect("a client does not panic")?);
        }
    }
    while let Some(ended) = running.join_next().await {
        latency.record(ended.expect("a client does not panic")?);
    }
    clock.join().expect("the clock does not panic");
    #[allow(clippy::cast_precision_loss)] // an approximate value suffices
    let per_second = latency.0.len() as f64 / time.as_secs_f64();
    Ok(Outcome { per_second, latency })
}
