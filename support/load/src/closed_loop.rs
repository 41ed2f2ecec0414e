//! [`closed_loop`]: each client sends its next request when it gets a response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::{Latency, task_output};

/// The result of a [`closed_loop`] or of a [`Saturation`](crate::Saturation).
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Completed requests per second.
    pub per_second: f64,
    /// The latencies of the timed requests.
    pub latency: Latency,
}

/// The first phase of a closed-loop run. Responses are counted only in the next phase, `MEASURING`.
/// Clients exit in `FINISHED`.
const WARMING_UP: u8 = 0;
const MEASURING: u8 = 1;
const FINISHED: u8 = 2;

/// Runs `clients` closed-loop clients for `time`, after a warm-up of a fifth of `time`. Fails if
/// any request fails.
///
/// Each client times one request in `timed`, because reading the clock costs a tenth of an
/// in-memory write. `request` gets the number of the client.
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
    let phase = Arc::new(AtomicU8::new(WARMING_UP));
    let request = Arc::new(request);
    let mut running = JoinSet::new();
    let timed = timed.max(1);
    for id in 0..clients {
        let phase = phase.clone();
        let request = request.clone();
        // Each client starts at another offset, so that the clients time different rounds.
        let mut sampling = (0..timed).cycle().skip(id % timed);
        running.spawn(async move {
            let mut completed = 0_u64;
            let mut latencies = Vec::new();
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
        });
    }
    sleep(time / 5).await;
    phase.store(MEASURING, Relaxed);
    let begin = Instant::now();
    sleep(time).await;
    phase.store(FINISHED, Relaxed);
    let counted = begin.elapsed();
    let mut all = 0.0;
    let mut latency = Latency::default();
    while let Some(client) = running.join_next().await {
        let (completed, latencies) = task_output(client)?;
        all += completed as f64;
        for time in latencies {
            latency.record(time);
        }
    }
    Ok(Outcome {
        per_second: all / counted.as_secs_f64(),
        latency,
    })
}
