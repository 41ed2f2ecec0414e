//! [`Table`]: measures the programs in alternating rounds, and prints a Markdown row for each case.

use quorate_network::Network;

use crate::Failure;
use crate::baseline::Baseline;
use crate::options::Options;
use crate::program::Program;

/// The figures of one measurement, in the order of the row's title. Empty if the case does not
/// apply to the program.
pub type Figures = Vec<f64>;

/// A table with a column for each program.
pub struct Table<'a> {
    pub programs: &'a [Program],
    pub options: &'a Options,
    /// The errors of the measurements that failed.
    pub failures: Vec<String>,
    has_heading: bool,
}

impl<'a> Table<'a> {
    pub const fn new(programs: &'a [Program], options: &'a Options) -> Self {
        Self {
            programs,
            options,
            failures: Vec::new(),
            has_heading: false,
        }
    }

    /// Calls `measure` with the index of each program in each round, and prints the row. The
    /// baseline is that of `network`.
    pub fn row(
        &mut self,
        title: &str,
        network: &Network,
        mut measure: impl FnMut(usize) -> Result<Figures, Failure>,
    ) -> Result<(), Failure> {
        self.print_heading_once();
        let Baseline { round_trip, sync } = Baseline::measure(network)?;
        let mut rounds = vec![Vec::new(); self.programs.len()];
        let mut notes = vec![""; self.programs.len()];
        for round in 0..self.options.rounds.get() {
            for index in order(self.programs.len(), round) {
                match measure(index) {
                    Ok(figures) => rounds[index].push(figures),
                    Err(error) => {
                        self.failures
                            .push(format!("{title}: {}: {error}", self.programs[index].name));
                        notes[index] = " **(a round failed)**";
                    }
                }
            }
        }
        let cells: Vec<_> = rounds
            .iter()
            .zip(notes)
            .map(|(rounds, note)| cell(rounds) + note)
            .collect();
        println!(
            "| {title} | {} | {round_trip} | {sync} |",
            cells.join(" | ")
        );
        Ok(())
    }

    fn print_heading_once(&mut self) {
        if !std::mem::replace(&mut self.has_heading, true) {
            let rounds = self.options.rounds;
            let seconds = self.options.seconds.as_secs_f64();
            println!(
                "\nMedians, with the range of the first figure in parentheses (`--rounds {rounds} --seconds {seconds}`)."
            );
            println!(
                "Clusters have 3 members and values have 256 bytes. CPU is that of all members."
            );
            let names: Vec<_> = self
                .programs
                .iter()
                .map(|program| program.name.as_str())
                .collect();
            heading(&[&["case"], &names[..], &Baseline::COLUMNS].concat());
        }
    }
}

/// Returns the indexes of `count` programs in the order for `round`. Each round starts with another
/// program.
pub fn order(count: usize, round: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |position| (position + round) % count)
}

/// Formats the median of each figure, and the range of the first figure.
fn cell(rounds: &[Figures]) -> String {
    let figure = |index: usize| {
        let values: Vec<f64> = rounds.iter().map(|figures| figures[index]).collect();
        let [low, high] =
            [f64::min, f64::max].map(|pick| number(values.iter().copied().fold(f64::NAN, pick)));
        let range = if index == 0 && values.len() > 1 {
            format!(" ({low} to {high})")
        } else {
            String::new()
        };
        number(median(&values)) + &range
    };
    let figures: Vec<_> = (0..rounds.first().map_or(0, Vec::len))
        .map(figure)
        .collect();
    if figures.is_empty() {
        "unavailable".to_owned()
    } else {
        figures.join("; ")
    }
}

/// Returns the median of `values`, which must not be empty.
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2])
}

/// Formats `value` with up to 2 decimal places, and without decimal places if it is whole or large.
pub fn number(value: f64) -> String {
    let places = match value {
        _ if value.fract() == 0.0 => 0,
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{value:.places$}")
}

/// Prints the header of a Markdown table.
pub fn heading(columns: &[&str]) {
    println!(
        "\n| {} |\n|{}",
        columns.join(" | "),
        "---|".repeat(columns.len())
    );
}
