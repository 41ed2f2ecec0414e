//! [`OpenLoop`]: sends requests on a fixed schedule, regardless of responses.

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{io, thread};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{Latency, milliseconds, task_output};

/// The share of the offered rate that a step must achieve.
const ACHIEVED_SHARE_MIN: f64 = 0.95;
/// The shortest time between two ticks of the [`Ticker`]. More ticks would take processor time from
/// the requests.
const TICK_MIN: Duration = Duration::from_micros(100);
/// The maximum number of overdue requests that the generator starts before it lets them run.
const BURST_REQUESTS_MAX: u64 = 256;
/// The upper limit of each duration of an [`OpenLoop`].
const DURATION_MAX: Duration = Duration::from_hours(365 * 24);

/// The settings of an open-loop run.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct OpenLoop {
    /// The time before the measurement, in which requests are sent but not counted. Default: a
    /// fifth of `duration`.
    pub warm_up: Duration,
    /// The time in which the measured requests are due.
    pub duration: Duration,
    /// How long the run waits for responses after the last request was due. Default: 5 s.
    pub timeout: Duration,
    /// Maximum number of requests in flight. Further requests are sent late, and the delay counts
    /// as latency. Default: 16,384.
    pub in_flight_max: usize,
}

/// The result of an open-loop run at one rate. The latencies cover the successful requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Step {
    /// The rate at which requests were due.
    pub offered_per_second: u32,
    /// The rate at which successful responses arrived. It is at most the offered rate.
    pub achieved_per_second: f64,
    /// The median latency.
    pub p50_ms: f64,
    /// The 99th percentile of the latency.
    pub p99_ms: f64,
    /// The 99.9th percentile of the latency.
    pub p999_ms: f64,
    /// The highest latency.
    pub max_ms: f64,
    /// The 99th percentile of the time from the intended to the actual send time. The latencies
    /// include this time.
    pub send_lag_p99_ms: f64,
    /// The number of successful requests.
    pub succeeded: u64,
    /// The number of requests that returned an error.
    pub errors: u64,
    /// The number of requests that were unsent or without a response at the timeout.
    pub timeouts: u64,
    /// The message of the first error.
    pub first_error: Option<String>,
    /// Whether the step had an error or a timeout, or achieved less than 95 % of the offered rate.
    pub failed: bool,
}

impl Step {
    /// Returns whether the step succeeded with a p99 latency of at most `bound`.
    pub fn is_within(&self, bound: Duration) -> bool {
        !self.failed && self.p99_ms <= milliseconds(bound)
    }
}

impl OpenLoop {
    /// Creates the default settings for a measurement of `duration`.
    pub fn new(duration: Duration) -> Self {
        Self {
            warm_up: duration / 5,
            duration,
            timeout: Duration::from_secs(5),
            in_flight_max: 16_384,
        }
    }

    /// Calls `request` `rate` times per second, and runs each returned future as a task. Dropping
    /// the run aborts these tasks.
    ///
    /// Fails if `rate`, `duration` or `in_flight_max` is 0, if a duration exceeds a year, or if no
    /// thread can be started.
    pub async fn run<R, E>(&self, rate: u32, mut request: impl FnMut() -> R) -> io::Result<Step>
    where
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        self.validate(rate)?;
        let schedule = Schedule {
            start: Instant::now(),
            rate,
        };
        let ticker = Ticker::start(schedule)?;
        let first_measured = schedule.requests_in(self.warm_up);
        let measured = schedule.requests_in(self.duration);
        let deadline = schedule.due(first_measured + measured) + self.timeout;
        let mut tally = Tally::default();
        let mut in_flight = JoinSet::new();
        let send_all = async {
            // The number of consecutive requests that were already overdue.
            let mut burst = 0;
            for number in 0..first_measured + measured {
                let due = schedule.due(number);
                let is_measured = number >= first_measured;
                burst = if ticker.wait_until(due).await {
                    0
                } else {
                    burst + 1
                };
                if burst % BURST_REQUESTS_MAX == BURST_REQUESTS_MAX - 1 {
                    yield_now().await;
                }
                while let Some(response) = in_flight.try_join_next() {
                    tally.record(task_output(response));
                }
                if in_flight.len() >= self.in_flight_max
                    && let Some(response) = in_flight.join_next().await
                {
                    tally.record(task_output(response));
                }
                let response = request();
                in_flight.spawn(async move {
                    let sent = Instant::now();
                    let error = response.await.err().map(|error| error.to_string());
                    is_measured.then(|| Response {
                        due,
                        sent,
                        received: Instant::now(),
                        error,
                    })
                });
            }
            drop(ticker);
            while let Some(response) = in_flight.join_next().await {
                tally.record(task_output(response));
            }
        };
        // `Tally::finish` counts the requests that the timeout cuts off.
        let _ = timeout_at(deadline, send_all).await;
        while let Some(response) = in_flight.try_join_next() {
            tally.record(task_output(response));
        }
        Ok(tally.finish(rate, measured))
    }

    fn validate(&self, rate: u32) -> io::Result<()> {
        let problem = if rate == 0 || self.duration.is_zero() || self.in_flight_max == 0 {
            "the rate, the duration and the limit of requests in flight must be above 0"
        } else if self.warm_up.max(self.duration).max(self.timeout) > DURATION_MAX {
            "the warm-up, the duration and the timeout must be at most a year"
        } else {
            return Ok(());
        };
        Err(io::Error::new(io::ErrorKind::InvalidInput, problem))
    }
}

/// The intended send times: evenly spaced, from `start`.
#[derive(Clone, Copy)]
struct Schedule {
    start: Instant,
    rate: u32,
}

impl Schedule {
    /// Returns the intended send time of the request with this number, counted from 0.
    fn due(self, number: u64) -> Instant {
        self.start + Duration::from_secs(number) / self.rate
    }

    /// Returns the number of requests that are due before `time` has passed.
    fn requests_in(self, time: Duration) -> u64 {
        (time.as_nanos() * u128::from(self.rate)).div_ceil(1_000_000_000) as u64
    }
}

/// A thread that wakes the generator when a request is due. tokio's timer alone would send each
/// request up to 2 ms late.
struct Ticker {
    tick: Arc<Notify>,
    /// The thread exits when this sender is dropped.
    _running: mpsc::Sender<Infallible>,
}

impl Ticker {
    fn start(schedule: Schedule) -> io::Result<Self> {
        let tick = Arc::new(Notify::new());
        let (running, stopped) = mpsc::channel();
        let ticker = Self {
            tick: Arc::clone(&tick),
            _running: running,
        };
        let start = schedule.start.into_std();
        thread::Builder::new()
            .name("load-ticker".to_owned())
            .spawn(move || {
                let mut earliest = Duration::from_nanos(1);
                loop {
                    let due = schedule.due(schedule.requests_in(earliest)).into_std();
                    let wait = due.saturating_duration_since(std::time::Instant::now());
                    if stopped.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                    // Read the clock before the tick, so that every request that is due later gets
                    // another tick.
                    earliest = start.elapsed().max(due - start + TICK_MIN);
                    tick.notify_one();
                }
            })?;
        Ok(ticker)
    }

    /// Waits until `due`, and returns whether `due` was in the future.
    async fn wait_until(&self, due: Instant) -> bool {
        let mut waited = false;
        while Instant::now() < due {
            waited = true;
            tokio::select! {
                biased;
                () = self.tick.notified() => {}
                // The thread does not follow tokio's clock while that is paused.
                () = sleep_until(due) => {}
            }
        }
        waited
    }
}

/// The times and the result of a measured request.
struct Response {
    due: Instant,
    sent: Instant,
    received: Instant,
    error: Option<String>,
}

/// The responses so far.
#[derive(Default)]
struct Tally {
    latency: Latency,
    send_lag: Latency,
    /// The times of the first and the last successful response.
    span: Option<(Instant, Instant)>,
    errors: u64,
    first_error: Option<String>,
}

impl Tally {
    /// Records a response. `None` is a response of the warm-up.
    fn record(&mut self, response: Option<Response>) {
        let Some(Response {
            due,
            sent,
            received,
            error,
        }) = response
        else {
            return;
        };
        self.send_lag.record(sent - due);
        if let Some(error) = error {
            self.errors += 1;
            self.first_error.get_or_insert(error);
            return;
        }
        self.latency.record(received - due);
        let (first, last) = self.span.unwrap_or((received, received));
        self.span = Some((first.min(received), last.max(received)));
    }

    fn finish(self, rate: u32, requests: u64) -> Step {
        let succeeded = self.latency.count();
        let offered = f64::from(rate);
        // The span of the responses excludes the latency itself, so a long round trip does not
        // lower the rate.
        let span = self.span.map_or(0.0, |(first, last)| {
            (last - first).as_secs_f64() + 1.0 / offered
        });
        let achieved_per_second = succeeded as f64 / span.max(requests as f64 / offered);
        Step {
            offered_per_second: rate,
            achieved_per_second,
            p50_ms: self.latency.ms_at(0.5),
            p99_ms: self.latency.ms_at(0.99),
            p999_ms: self.latency.ms_at(0.999),
            max_ms: self.latency.ms_at(1.0),
            send_lag_p99_ms: self.send_lag.ms_at(0.99),
            succeeded,
            errors: self.errors,
            timeouts: requests - succeeded - self.errors,
            first_error: self.first_error,
            failed: succeeded < requests || achieved_per_second < ACHIEVED_SHARE_MIN * offered,
        }
    }
}
