//! [`Report`]: series as a table that is aligned as text, and valid as Markdown.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Series, Step, milliseconds};

const COLUMNS: [&str; 6] = [
    "offered/s",
    "achieved/s",
    "p50 ms",
    "p99 ms",
    "p99.9 ms",
    "max ms",
];

/// Series that were measured under the same conditions. `Display` prints the table and the summary.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The conditions, as the title of the plot.
    pub title: String,
    /// The bound on the latency.
    pub latency_bound_ms: f64,
    /// The series.
    pub series: Vec<Series>,
}

impl Report {
    /// Creates a report whose summary has the highest rates of each series with a latency of at
    /// most `bound`.
    pub fn new(title: impl Into<String>, bound: Duration, series: Vec<Series>) -> Self {
        Self {
            title: title.into(),
            latency_bound_ms: milliseconds(bound),
            series,
        }
    }

    /// Returns the first two lines of the table.
    pub fn header(&self) -> String {
        let width = self.name_width();
        let names = COLUMNS.map(|name| format!("{name:>10}")).join(" | ");
        let rules = COLUMNS.map(|_| "-----------:").join("|");
        format!(
            "| {:width$} | {names} | result |\n|-{:-<width$}-|{rules}|--------|",
            "", ""
        )
    }

    /// Returns the line of the table for a step of the series `name`.
    pub fn row(&self, name: &str, step: &Step) -> String {
        let latencies = [step.p50_ms, step.p99_ms, step.p999_ms, step.max_ms].map(|ms| {
            if step.succeeded == 0 {
                format!("{:>10}", "-")
            } else {
                format!("{ms:>10.2}")
            }
        });
        let result = match step {
            Step { errors: 1.., .. } => format!("failed: {} errors", step.errors),
            Step { timeouts: 1.., .. } => format!("failed: {} timeouts", step.timeouts),
            Step { failed: true, .. } => "failed: rate missed".to_owned(),
            _ if step.is_within(self.bound()) => "ok".to_owned(),
            _ => "p99 above the bound".to_owned(),
        };
        let offered = step.offered_per_second;
        let achieved = step.achieved_per_second;
        let width = self.name_width();
        format!(
            "| {name:width$} | {offered:>10} | {achieved:>10.0} | {} | {result:6} |",
            latencies.join(" | ")
        )
    }

    /// Returns two lists for the series that have steps: the highest rate whose median is within
    /// the bound, with the first error, and the highest rate whose p99 is within the bound.
    pub fn summary(&self) -> String {
        let bound_ms = self.latency_bound_ms;
        let mut sustained = vec![format!(
            "Highest rate that was sustained, with a median of at most {bound_ms} ms:"
        )];
        let mut within = vec![format!(
            "Highest rate with a p99 of at most {bound_ms} ms, which one stall can decide:"
        )];
        for series in self.series.iter().filter(|series| !series.steps.is_empty()) {
            let name = &series.name;
            let error = series
                .steps
                .iter()
                .find_map(|step| step.first_error.as_ref());
            let error = error.map_or_default(|error| format!("; first error: {error}"));
            let highest = Self::describe(series, series.highest_sustained(self.bound()));
            sustained.push(format!("* {name}: {highest}{error}"));
            let highest = Self::describe(series, series.highest_within(self.bound()));
            within.push(format!("* {name}: {highest}"));
        }
        format!("{}\n\n{}", sustained.join("\n"), within.join("\n"))
    }

    /// Describes the rate and the latencies of `step`, which belongs to `series`.
    fn describe(series: &Series, step: Option<&Step>) -> String {
        let Some(step) = step else {
            return "none".to_owned();
        };
        let Step {
            offered_per_second: rate,
            p50_ms,
            p99_ms,
            ..
        } = step;
        let is_last = series
            .steps
            .iter()
            .all(|other| other.offered_per_second <= *rate);
        let note = if is_last {
            "; no higher rate was measured"
        } else {
            ""
        };
        format!("{rate}/s (p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms{note})")
    }

    fn bound(&self) -> Duration {
        Duration::try_from_secs_f64(self.latency_bound_ms / 1e3).unwrap_or(Duration::MAX)
    }

    fn name_width(&self) -> usize {
        self.series
            .iter()
            .map(|series| series.name.chars().count())
            .max()
            .unwrap_or(0)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.header())?;
        for series in &self.series {
            for step in series.by_rate() {
                writeln!(f, "{}", self.row(&series.name, step))?;
            }
        }
        write!(f, "\n{}", self.summary())
    }
}
