//! Clients: closed loop (each asks again as soon as it is answered) and open loop (requests come at a fixed rate, whether
//! or not earlier ones are answered).

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// How long things took.
pub struct Latency(Histogram<u64>);

impl Default for Latency {
    fn default() -> Self {
        Self(
            Histogram::new_with_bounds(1, 60_000_000_000, 3)
                .expect("the bounds and three digits are allowed"),
        )
    }
}

impl Latency {
    /// Counts one more.
    pub fn record(&mut self, time: Duration) {
        self.0.saturating_record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Takes in another's.
    pub fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("all have the same bounds");
    }

    /// The time that this share of all did not exceed.
    #[allow(clippy::cast_precision_loss)] // milliseconds of a benchmark
    pub fn ms_at(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e6
    }
}

/// What came of a run.
pub struct Outcome {
    /// Requests answered per second.
    pub per_second: f64,
    /// How long each took.
    pub latency: Latency,
}

/// The phase of a run: clients warm up, then what they are answered counts, then they end.
const WARMS_UP: u8 = 0;
const COUNTS: u8 = 1;
const IS_OVER: u8 = 2;

/// Runs `clients` of them for `time`, after a fifth of it to warm up. An error of any request ends the run.
///
/// Of each client one request in `timed` is timed: to read the clock takes a tenth of the time of a write in memory.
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
    let (phase, request) = (Arc::new(AtomicU8::new(WARMS_UP)), Arc::new(request));
    let client = |id| {
        let (phase, request) = (phase.clone(), request.clone());
        let mut turns = (0..timed).cycle().skip(id % timed);
        tokio::spawn(async move {
            let (mut answered, mut took) = (0_u32, Vec::new());
            loop {
                let start = (turns.next() == Some(0)).then(Instant::now);
                request(id).await?;
                match phase.load(Relaxed) {
                    WARMS_UP => {}
                    COUNTS => {
                        answered += 1;
                        took.extend(start.map(|start| start.elapsed()));
                    }
                    _ => return Ok((answered, took)),
                }
            }
        })
    };
    let running: Vec<_> = (0..clients).map(client).collect();
    sleep(time / 5).await;
    phase.store(COUNTS, Relaxed);
    let begin = Instant::now();
    sleep(time).await;
    phase.store(IS_OVER, Relaxed);
    let counted = begin.elapsed();
    let (mut all, mut latency) = (0.0, Latency::default());
    for client in running {
        let (answered, took) = client.await.expect("a client does not panic")?;
        all += f64::from(answered);
        took.into_iter().for_each(|time| latency.record(time));
    }
    Ok(Outcome { per_second: all / counted.as_secs_f64(), latency })
}

/// Lets `rate` requests a second come for `time`. What a request waits counts from when it should have come, so a hold-up
/// is seen by all that come meanwhile. A thread keeps the time: the runtime's own timers tick once a millisecond.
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
        let asked = request();
        running.spawn(async move { asked.await.map(|()| due.elapsed()) });
        while let Some(ended) = running.try_join_next() {
            latency.record(ended.expect("a client does not panic")?);
        }
    }
    while let Some(ended) = running.join_next().await {
        latency.record(ended.expect("a client does not panic")?);
    }
    clock.join().expect("the clock does not panic");
    #[allow(clippy::cast_precision_loss)] // a rate, for people
    let per_second = latency.0.len() as f64 / time.as_secs_f64();
    Ok(Outcome { per_second, latency })
}
