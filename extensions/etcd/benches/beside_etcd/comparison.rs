//! [`Comparison`]: measures programs in alternating rounds, and collects the failures.

use quorate_load::{Table, rounds};

use crate::Failure;
use crate::options::Options;
use crate::program::Program;

/// The values of one measurement, in the order of their names. Empty if the case does not apply to
/// the program.
pub type Figures = Vec<f64>;

/// The settings of a run, and its failures so far.
pub struct Comparison<'a> {
    pub programs: &'a [Program],
    pub options: &'a Options,
    /// The errors of the measurements that failed.
    pub failures: Vec<String>,
}

/// Creates a table with a column for each program, for [`Comparison::rows`].
pub fn table_of_cases(name: &str) -> Table {
    Table::new(name, &["case", "figure"])
}

impl Comparison<'_> {
    /// Calls `measure` with the index of each program in each round, and adds a row for each
    /// of `figures` to `table`.
    pub fn rows(
        &mut self,
        table: &mut Table,
        case: &str,
        figures: &[&str],
        mut measure: impl FnMut(usize) -> Result<Figures, Failure>,
    ) {
        let programs = self.programs.iter().enumerate();
        for (_, (index, program)) in rounds(self.options.rounds.get(), programs) {
            let title = format!("{case}: {}", program.name);
            let values = self.report(&title, figures.len(), measure(index));
            for (figure, value) in figures.iter().zip(values) {
                table.record(&[case, figure], &program.name, value);
            }
        }
    }

    /// Prints the result of a measurement, and returns its `count` figures. After a failure, these
    /// figures are NaN.
    pub fn report(
        &mut self,
        title: &str,
        count: usize,
        result: Result<Figures, Failure>,
    ) -> Figures {
        match result {
            Ok(figures) => {
                eprintln!("{title}: {figures:.1?}");
                figures
            }
            Err(error) => {
                eprintln!("{title}: {error}");
                self.failures.push(format!("{title}: {error}"));
                vec![f64::NAN; count]
            }
        }
    }
}
