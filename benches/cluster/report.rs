//! Prints measurements as Markdown tables.

use std::time::Duration;

use benches::Failure;
use benches::clusters::{Cluster, PAYLOAD_BYTES};
use benches::load::Outcome;
use benches::median::median;

/// The throughput and latency percentiles in a table row: of one run, or the medians of several runs.
pub(crate) struct Figures {
    pub(crate) per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
}

impl From<&Outcome> for Figures {
    fn from(outcome: &Outcome) -> Self {
        let at = |quantile| outcome.latency.ms_at(quantile);
        Self { per_second: outcome.per_second, p50_ms: at(0.5), p99_ms: at(0.99), p999_ms: at(0.999) }
    }
}

/// Runs `measure` `rounds` times, and returns the median of each figure.
pub(crate) async fn median_of(
    rounds: usize,
    measure: impl AsyncFn() -> Result<Outcome, Failure>,
) -> Result<Figures, Failure> {
    let mut all = Vec::new();
    for _ in 0..rounds {
        all.push(Figures::from(&measure().await?));
    }
    let median_by = |figure: fn(&Figures) -> f64| median(&all.iter().map(figure).collect::<Vec<_>>());
    Ok(Figures {
        per_second: median_by(|it| it.per_second),
        p50_ms: median_by(|it| it.p50_ms),
        p99_ms: median_by(|it| it.p99_ms),
        p999_ms: median_by(|it| it.p999_ms),
    })
}

/// Prints a row for each number of clients, with each cluster's median writes per second and the median of `ratio` over the rounds.
/// Every round measures each cluster once, in rotating order. Stops the clusters at the end.
pub(crate) async fn compare(
    clusters: Vec<Cluster>,
    clients: &[usize],
    rounds: usize,
    time: Duration,
    ratio: impl Fn(&[f64]) -> f64,
) -> Result<(), Failure> {
    for &clients in clients {
        let mut rates = vec![vec![0.0; clusters.len()]; rounds];
        for (round, rates) in rates.iter_mut().enumerate() {
            for at in (0..clusters.len()).map(|offset| (round + offset) % clusters.len()) {
                rates[at] = clusters[at].writes(clients, 1, PAYLOAD_BYTES, time).await?.per_second;
            }
        }
        let median_by =
            |figure: &dyn Fn(&[f64]) -> f64| median(&rates.iter().map(|it| figure(it)).collect::<Vec<_>>());
        let cells: Vec<_> = (0..clusters.len()).map(|at| format!("{:.0}", median_by(&|it| it[at]))).collect();
        println!("| {clients} | {} | {:.2} |", cells.join(" | "), median_by(&ratio));
    }
    for cluster in clusters {
        cluster.stop().await;
    }
    Ok(())
}

/// Prints the header of a table of throughput and latency.
pub(crate) fn header(title: &str) {
    println!("\n| {title} | clients | per second | p50 ms | p99 ms | p99.9 ms |\n|---|---|---|---|---|---|");
}

/// Prints a row under a [`header`]. If `clients` is 0, the row is labelled as open-loop load.
pub(crate) fn row(name: &str, clients: usize, figures: impl Into<Figures>) {
    let clients = if clients == 0 { "open loop".to_owned() } else { clients.to_string() };
    let Figures { per_second, p50_ms, p99_ms, p999_ms } = figures.into();
    println!("| {name} | {clients} | {per_second:.0} | {p50_ms:.3} | {p99_ms:.3} | {p999_ms:.3} |");
}
