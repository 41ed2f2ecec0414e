//! `quorate bench`: measures latency against the rate of writes and reads that do not touch the
//! service's state.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use futures::future::try_join_all;
use quorate::Error;
use quorate::admin::AdminClient;
use quorate::internal::program_name;
use quorate_load::{Ladder, OpenLoop, Report, Series};
use quorate_program::signals::interruption;
use quorate_program::{duration, size};
use serde_json::json;
use tokio::time::timeout;

use crate::console::print;
use crate::failure::Failure;
use crate::options::Options;
use crate::text::printable;

/// Maximum bytes of the writes in flight.
const IN_FLIGHT_BYTES_MAX: usize = 256 << 20;
/// Timeout of the requests that precede a step. It includes the backlog of the step before.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of attempts at each request that precedes a step.
const PROBE_ATTEMPTS: usize = 3;

/// The options of `quorate bench`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// Measure only this kind of request
    #[arg(long, value_name = "KIND")]
    only: Option<Kind>,
    /// The requests per second of each step, separated by commas. By default the rate doubles from
    /// --rate-min until the cluster is overloaded
    #[arg(long, value_name = "RATE", value_delimiter = ',', value_parser = rate, conflicts_with_all = ["rate_min", "rate_max"])]
    rates: Vec<u32>,
    /// The requests per second of the first step
    #[arg(long, value_name = "RATE", default_value_t = 250, value_parser = rate)]
    rate_min: u32,
    /// The limit of the requests per second
    #[arg(long, value_name = "RATE", default_value_t = 1_000_000, value_parser = rate)]
    rate_max: u32,
    /// The size of a write in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = write_bytes)]
    size: u32,
    /// The measured seconds of each step. A warm-up of a fifth of that time precedes them
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = |text: &str| within_a_day(duration::seconds(text)))]
    duration: Duration,
    /// The bound on the median and on the p99 latency, in milliseconds
    #[arg(long, value_name = "MILLISECONDS", default_value = "100", value_parser = |text: &str| within_a_day(duration::milliseconds(text)))]
    latency_bound: Duration,
    /// The number of connections. By default a node serves up to 4096 requests at a time on each
    #[arg(long, value_name = "NUMBER", default_value_t = 32, value_parser = value_parser!(u16).range(1..=1024))]
    connections: u16,
    /// Write a plot of latency against rate to this SVG file, replacing the file if it exists
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

/// Accepts a positive duration of less than a day.
fn within_a_day(time: Result<Duration, String>) -> Result<Duration, String> {
    match time {
        Ok(time) if !time.is_zero() && time.as_secs() < 24 * 3600 => Ok(time),
        _ => Err(
            "use a number above 0, such as 0.5, or a time such as 1m30s, for less than a day"
                .to_owned(),
        ),
    }
}

/// Parses a positive number of requests per second.
fn rate(text: &str) -> Result<u32, String> {
    let rate = size::count(text)?;
    match u32::try_from(rate) {
        Ok(rate) if rate > 0 => Ok(rate),
        _ => Err(format!("{rate} is not in 1..={}", u32::MAX)),
    }
}

/// Parses the size of a write.
fn write_bytes(text: &str) -> Result<u32, String> {
    match u32::try_from(size::bytes(text)?) {
        Ok(bytes) if bytes <= 64 << 20 => Ok(bytes),
        _ => Err("write at most 64Mi".to_owned()),
    }
}

/// A kind of request.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// Writes that are replicated and synced, and that the state machine does not see
    Writes,
    /// Linearizable reads that run no query
    Reads,
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Writes => "writes",
            Self::Reads => "reads",
        }
    }

    async fn send(self, connection: Arc<AdminClient>, padding: Bytes) -> Result<(), Error> {
        match self {
            Self::Writes => connection.noop_write(padding).await,
            Self::Reads => connection.noop_read().await,
        }
    }
}

/// A benchmark of one node, and its results so far.
struct Bench<'a> {
    settings: &'a Settings,
    is_json: bool,
    connections: Vec<Arc<AdminClient>>,
    /// The payload of each write.
    padding: Bytes,
    kinds: Vec<Kind>,
    /// Has one series for each of `kinds`.
    report: Report,
}

/// Measures the leader if it is one of `endpoints`, or else the first node that responds. `client`
/// creates a client of some endpoints.
pub(crate) async fn run(
    endpoints: &[&str],
    client: impl Fn(&[&str]) -> AdminClient,
    settings: &Settings,
    options: &Options,
) -> Result<(), Failure> {
    let (endpoint, node) = choose_node(&client(endpoints)).await?;
    let kinds = match settings.only {
        Some(kind) => vec![kind],
        None => vec![Kind::Writes, Kind::Reads],
    };
    let title = options.text_in_group(&format!(
        "{node} at {endpoint}, writes of {} bytes",
        settings.size
    ));
    let series = kinds.iter().map(|kind| Series::new(kind.name())).collect();
    let mut bench = Bench {
        settings,
        is_json: options.json,
        connections: (0..settings.connections)
            .map(|_| Arc::new(client(&[&endpoint])))
            .collect(),
        padding: vec![0; settings.size as usize].into(),
        kinds,
        report: Report::new(printable(&title), settings.latency_bound, series),
    };
    bench.check().await?;
    bench.write_plot()?;
    let interrupted = interruption()?;
    bench.print_text(&format!(
        "{}\n\n{}",
        bench.report.title,
        bench.report.header()
    ))?;
    let measured = tokio::select! {
        measured = bench.measure() => Some(measured),
        () = interrupted => None,
    };
    if options.json {
        print(&format!(
            "{}\n",
            options.json_in_group(bench.to_json(&endpoint, measured == Some(Ok(()))))
        ))?;
    }
    let note = if measured.is_none() {
        "Interrupted. "
    } else {
        ""
    };
    bench.print_text(&format!("\n{note}{}", bench.report.summary()))?;
    Ok(measured.unwrap_or(Ok(()))?)
}

/// Returns the endpoint to measure, and a description of its node.
async fn choose_node(admin: &AdminClient) -> Result<(String, String), Failure> {
    let mut nodes = Vec::new();
    let mut errors = Vec::new();
    for (endpoint, status) in admin.statuses().await {
        match status {
            Ok(status) => nodes.push((endpoint, status)),
            Err(error) => errors.push(error.to_string()),
        }
    }
    let leaders = nodes
        .iter()
        .filter(|(_, status)| status.leader == Some(status.node));
    let leader = leaders.max_by_key(|(_, status)| status.generation);
    let (endpoint, status) = leader
        .or(nodes.first())
        .ok_or_else(|| Failure::of_lines(errors))?;
    Ok((
        (*endpoint).to_owned(),
        format!("Node {} ({})", status.node, status.role.as_str()),
    ))
}

impl Bench<'_> {
    /// Sends a request of each kind, and explains a failure. A node closes the connection at a call
    /// that is too large.
    async fn check(&self) -> Result<(), Failure> {
        let connection = &self.connections[..1];
        let read = probe(Kind::Reads, connection, &Bytes::new()).await;
        read.map_err(|error| probe_failure(Kind::Reads, error))?;
        if !self.kinds.contains(&Kind::Writes) {
            return Ok(());
        }
        let small = probe(Kind::Writes, connection, &Bytes::new()).await;
        small.map_err(|error| probe_failure(Kind::Writes, error))?;
        probe(Kind::Writes, connection, &self.padding).await.map_err(|error| {
            let failure = probe_failure(Kind::Writes, error);
            let size = self.settings.size;
            let advice = format!("an empty write succeeds, so {size} bytes may exceed the node's `command_bytes_max`; lower --size");
            Failure::of_lines(vec![failure, advice])
        })
    }

    /// Runs the ladder of each kind. Dropping the future keeps the finished steps.
    async fn measure(&mut self) -> Result<(), String> {
        let Settings {
            rates,
            rate_min,
            rate_max,
            latency_bound,
            duration,
            ..
        } = self.settings;
        let ladder = if rates.is_empty() {
            Ladder::doubling(*rate_min, *rate_max, *latency_bound)
        } else {
            Ladder::of(rates.iter().copied(), *latency_bound)
        };
        let mut load = OpenLoop::new(*duration);
        load.in_flight_max = load
            .in_flight_max
            .min(IN_FLIGHT_BYTES_MAX / self.padding.len().max(1));
        for (position, kind) in self.kinds.clone().into_iter().enumerate() {
            while let Some(rate) = ladder.next_rate(&self.report.series[position]) {
                // Opens the connections, and waits for the backlog of an overloaded step.
                let ready = probe(kind, &self.connections, &Bytes::new()).await;
                ready.map_err(|error| probe_failure(kind, error))?;
                let mut next = 0;
                let request = || {
                    next = (next + 1) % self.connections.len();
                    kind.send(self.connections[next].clone(), self.padding.clone())
                };
                let mut step = load
                    .run(rate, request)
                    .await
                    .map_err(|error| error.to_string())?;
                step.first_error = step.first_error.as_deref().map(printable);
                self.print_text(&self.report.row(kind.name(), &step))?;
                self.report.series[position].steps.push(step);
                self.write_plot()?;
            }
        }
        Ok(())
    }

    fn write_plot(&self) -> Result<(), String> {
        let Some(file) = &self.settings.plot else {
            return Ok(());
        };
        quorate_load::plot(std::slice::from_ref(&self.report))
            .and_then(|svg| std::fs::write(file, svg))
            .map_err(|error| format!("the plot cannot be written to {}: {error}", file.display()))
    }

    /// Prints lines, unless the output is JSON.
    fn print_text(&self, text: &str) -> Result<(), String> {
        if self.is_json {
            return Ok(());
        }
        print(&format!("{text}\n"))
    }

    fn to_json(&self, endpoint: &str, is_complete: bool) -> serde_json::Value {
        let series = self.report.series.iter().map(|series| {
            let highest = series.highest_within(self.settings.latency_bound);
            let highest = highest.map(|step| step.offered_per_second);
            let sustained = series.highest_sustained(self.settings.latency_bound);
            json!({
                "name": series.name,
                "sustained_per_second": sustained.map(|step| step.offered_per_second),
                "highest_per_second": highest,
                "steps": series.steps,
            })
        });
        json!({
            "endpoint": endpoint,
            "size_bytes": self.settings.size,
            "latency_bound_ms": self.report.latency_bound_ms,
            "complete": is_complete,
            "series": series.collect::<Vec<_>>(),
        })
    }
}

/// The reason why a [`probe`] has failed.
enum ProbeError {
    TimedOut,
    Failed(Error),
}

/// Sends one request on each connection, and waits for all responses.
async fn probe(
    kind: Kind,
    connections: &[Arc<AdminClient>],
    padding: &Bytes,
) -> Result<(), ProbeError> {
    let requests = connections.iter().map(async |connection| {
        let send = || kind.send(connection.clone(), padding.clone());
        // The backlog of an overloaded step can make a request time out, or close its connection.
        for _ in 1..PROBE_ATTEMPTS {
            if send().await.is_ok() {
                return Ok(());
            }
        }
        send().await
    });
    timeout(PROBE_TIMEOUT, try_join_all(requests))
        .await
        .map_err(|_| ProbeError::TimedOut)?
        .map(drop)
        .map_err(ProbeError::Failed)
}

/// Returns the message for a failed probe.
fn probe_failure(kind: Kind, error: ProbeError) -> String {
    let cause = match error {
        ProbeError::TimedOut => format!(
            "no response in {} s; check `{} status`",
            PROBE_TIMEOUT.as_secs(),
            program_name()
        ),
        ProbeError::Failed(error) => error.to_string(),
    };
    format!("{} cannot be measured: {cause}", kind.name())
}
