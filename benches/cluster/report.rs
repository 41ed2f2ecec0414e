//! Prints measurements as Markdown tables.

use benches::Failure;
use benches::load::Outcome;
use benches::median::median;

/// The throughput and latency percentiles in a table row: of one run, or the medians of several
/// runs.
pub(crate) struct Figures {
    pub(crate) per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
}

impl From<&Outcome> for Figures {
    fn from(outcome: &Outcome) -> Self {
        let at = |quantile| outcome.latency.ms_at(quantile);
        Self {
            per_second: outcome.per_second,
            p50_ms: at(0.5),
            p99_ms: at(0.99),
            p999_ms: at(0.999),
        }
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
    let median_by =
        |figure: fn(&Figures) -> f64| median(&all.iter().map(figure).collect::<Vec<_>>());
    Ok(Figures {
        per_second: median_by(|it| it.per_second),
        p50_ms: median_by(|it| it.p50_ms),
        p99_ms: median_by(|it| it.p99_ms),
        p999_ms: median_by(|it| it.p999_ms),
    })
}

/// Prints the header of a table of throughput and latency.
pub(crate) fn header(title: &str) {
    println!(
        "\n| {title} | clients | per second | p50 ms | p99 ms | p99.9 ms |\n|---|---|---|---|---|---|"
    );
}

/// Prints a row under a [`header`].
pub(crate) fn row(name: &str, clients: usize, figures: impl Into<Figures>) {
    let Figures {
        per_second,
        p50_ms,
        p99_ms,
        p999_ms,
    } = figures.into();
    println!("| {name} | {clients} | {per_second:.0} | {p50_ms:.3} | {p99_ms:.3} | {p999_ms:.3} |");
}
