//! [`Saturation`]: measures the highest rate that a server sustains within a latency bound.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::{Latency, Outcome, task_output};

/// The number of requests in flight at the start.
const FIRST_WINDOW: f64 = 256.0;
/// The change of the number of requests in flight at each response. A stall delays only the
/// requests in flight, so a stall of any length lowers their number by this share.
const GAIN: f64 = 0.25;

/// The settings of a closed loop that holds the median latency at a bound.
///
/// Each response within the bound raises the number of requests in flight, and each later response
/// lowers that number by as much. So half of the responses are within the bound, and the server
/// always has work. The result is a mean over the whole run: a stall costs its duration, but does
/// not decide the result.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Saturation {
    /// The median latency that the run holds. A server that is slower gets one request at a time.
    pub latency_bound: Duration,
    /// The time before the measurement, in which the number of requests in flight adapts. Default:
    /// a fifth of `duration`.
    pub warm_up: Duration,
    /// The minimum time of the measurement.
    pub duration: Duration,
    /// The minimum number of measured requests, such as the writes between two snapshots. Default:
    /// 0.
    pub requests_min: u64,
    /// The run fails if no response arrives for this time. Default: 30 s.
    pub timeout: Duration,
}

impl Saturation {
    /// Creates the default settings for a measurement of `duration`.
    pub fn new(duration: Duration, latency_bound: Duration) -> Self {
        Self {
            latency_bound,
            warm_up: duration / 5,
            duration,
            requests_min: 0,
            timeout: Duration::from_secs(30),
        }
    }

    /// Calls `request` repeatedly, and runs each returned future as a task. Fails if any request
    /// fails.
    pub async fn run<R, E>(&self, mut request: impl FnMut() -> R) -> io::Result<Outcome>
    where
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        let start = Instant::now();
        let mut window = FIRST_WINDOW;
        let mut in_flight = JoinSet::new();
        let mut latency = Latency::default();
        let measured = loop {
            while (in_flight.len() as f64) < window {
                let response = request();
                let sent = Instant::now();
                in_flight.spawn(async move {
                    let result = response.await.map(|()| sent.elapsed());
                    result.map_err(|error| io::Error::other(error.to_string()))
                });
            }
            let time = self.next_latency(&mut in_flight).await?;
            window = if time <= self.latency_bound {
                window + GAIN
            } else {
                (window - GAIN).max(1.0)
            };
            let measured = start.elapsed().saturating_sub(self.warm_up);
            if !measured.is_zero() {
                latency.record(time);
                if measured >= self.duration && latency.count() >= self.requests_min {
                    break measured;
                }
            }
        };
        // Requests that remain in the server would slow down the caller's next measurement.
        while !in_flight.is_empty() {
            self.next_latency(&mut in_flight).await?;
        }
        Ok(Outcome {
            per_second: latency.count() as f64 / measured.as_secs_f64(),
            latency,
        })
    }

    /// Waits for the next response, and returns its latency.
    async fn next_latency(
        &self,
        in_flight: &mut JoinSet<io::Result<Duration>>,
    ) -> io::Result<Duration> {
        if let Ok(Some(joined)) = timeout(self.timeout, in_flight.join_next()).await {
            return task_output(joined);
        }
        let message = format!("no response arrived in {:?}", self.timeout);
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    }
}
