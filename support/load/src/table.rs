//! [`Table`]: the [`Samples`] of a benchmark, by row and column.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fmt, fs, io};

use serde::Serialize;

use crate::Samples;
use crate::plot::{BarGroup, bar_chart};

/// The environment variable that names the directory for the files of [`Table::publish`].
const RESULTS_VARIABLE: &str = "QUORATE_BENCH_RESULTS";

/// A table of repeated measurements. `Display` prints Markdown, with the median and the range in
/// each cell.
///
/// A row is identified by its labels. Rows and columns appear in the order of their first use.
///
/// ```
/// use quorate_load::{Table, rounds};
///
/// let mut table = Table::new("writes", &["clients"]);
/// for (round, (system, rate)) in rounds(5, [("new", 3000.0), ("old", 1000.0)]) {
///     table.record(&["64"], system, rate + 100.0 * round as f64);
/// }
/// table.add_ratio("ratio", "new", "old");
/// let row = "| 64 | 3,200 (3,000–3,400) | 1,200 (1,000–1,400) | 2.67 (2.43–3) |";
/// assert_eq!(table.to_string().lines().last(), Some(row));
/// ```
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Table {
    name: String,
    /// The headings of the columns that hold the labels.
    headings: Vec<String>,
    /// The headings of the columns that hold samples.
    columns: Vec<String>,
    rows: Vec<Row>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct Row {
    labels: Vec<String>,
    /// The samples, by column.
    cells: BTreeMap<String, Samples>,
}

impl Table {
    /// Creates an empty table. `name` is the stem of its files, and each row has one label for each
    /// of `headings`.
    pub fn new(name: &str, headings: &[&str]) -> Self {
        Self {
            name: name.to_owned(),
            headings: headings.iter().map(ToString::to_string).collect(),
            columns: Vec::new(),
            rows: Vec::new(),
        }
    }

    /// Adds the value of the next round to a cell. Pass NaN for a round without a result.
    pub fn record(&mut self, row: &[&str], column: &str, value: f64) {
        self.cell(row, column).push(value);
    }

    /// Replaces the samples of a cell.
    pub fn set(&mut self, row: &[&str], column: &str, samples: Samples) {
        *self.cell(row, column) = samples;
    }

    /// Returns the samples of a cell. An unused cell has no samples.
    pub fn samples(&self, row: &[&str], column: &str) -> Samples {
        let row = self.rows.iter().find(|it| it.labels == row);
        let samples = row.and_then(|row| row.cells.get(column));
        samples.cloned().unwrap_or_default()
    }

    /// Fills `column` with the ratios of two other columns, in each row that has both.
    pub fn add_ratio(&mut self, column: &str, numerator: &str, denominator: &str) {
        for row in self.rows.clone() {
            if let (Some(value), Some(base)) =
                (row.cells.get(numerator), row.cells.get(denominator))
            {
                let labels: Vec<&str> = row.labels.iter().map(String::as_str).collect();
                self.set(&labels, column, value.relative_to(base));
            }
        }
    }

    /// Prints the table. If the environment variable `QUORATE_BENCH_RESULTS` names a directory,
    /// also writes the table to `NAME.md` there, and all samples to `NAME.json`.
    pub fn publish(&self) -> io::Result<()> {
        println!("\n{self}");
        self.save("json", &serde_json::to_string(self)?)?;
        self.save("md", &self.to_string())
    }

    /// Returns the column among `columns` that has the highest median in `row`.
    pub fn highest<'a>(&self, row: &[&str], columns: &[&'a str]) -> Option<&'a str> {
        let median = |column: &&'a str| Some((*column, self.samples(row, column).median()?));
        let medians = columns.iter().filter_map(median);
        let (column, _) = medians.max_by(|(_, a), (_, b)| a.total_cmp(b))?;
        Some(column)
    }

    /// Returns an SVG bar chart of the medians and ranges in `columns`, with a group of bars for
    /// each row.
    pub fn plot(&self, title: &str, columns: &[&str]) -> io::Result<String> {
        let group = |row: &Row| BarGroup {
            label: row.labels.join(", "),
            bars: columns
                .iter()
                .map(|column| row.cells.get(*column).cloned().unwrap_or_default())
                .collect(),
        };
        bar_chart(
            title,
            columns,
            &self.rows.iter().map(group).collect::<Vec<_>>(),
        )
    }

    /// Writes the [`plot`](Self::plot) to `NAME.svg`, beside the files of
    /// [`publish`](Self::publish).
    pub fn publish_plot(&self, title: &str, columns: &[&str]) -> io::Result<()> {
        self.save("svg", &self.plot(title, columns)?)
    }

    /// Writes the table's file with this extension, if the environment names a directory.
    fn save(&self, extension: &str, text: &str) -> io::Result<()> {
        let Some(directory) = env::var_os(RESULTS_VARIABLE).map(PathBuf::from) else {
            return Ok(());
        };
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(format!("{}.{extension}", self.name)), text)
    }

    /// Returns a cell, and adds its row and its column if they are new.
    fn cell(&mut self, row: &[&str], column: &str) -> &mut Samples {
        if !self.columns.iter().any(|it| it == column) {
            self.columns.push(column.to_owned());
        }
        let known = self.rows.iter().position(|it| it.labels == row);
        let position = known.unwrap_or(self.rows.len());
        if known.is_none() {
            self.rows.push(Row {
                labels: row.iter().map(ToString::to_string).collect(),
                cells: BTreeMap::new(),
            });
        }
        let cells = &mut self.rows[position].cells;
        cells.entry(column.to_owned()).or_default()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headings = [self.headings.as_slice(), &self.columns].concat();
        writeln!(f, "| {} |", headings.join(" | "))?;
        writeln!(f, "|{}", "---|".repeat(headings.len()))?;
        for row in &self.rows {
            let mut cells = row.labels.clone();
            for column in &self.columns {
                let samples = row.cells.get(column);
                cells.push(samples.map_or_default(ToString::to_string));
            }
            writeln!(f, "| {} |", cells.join(" | "))?;
        }
        Ok(())
    }
}
