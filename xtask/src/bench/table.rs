//! Reads figures from the Markdown tables that benchmarks print.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// A table, as rows of cells. The first row is the header.
pub(super) struct Table(Vec<Vec<String>>);

impl Table {
    /// Reads the first table of a file whose header contains `title`.
    pub(super) fn read(file: &Path, title: &str) -> Result<Self> {
        let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        Self::find(&text, title).with_context(|| format!("{} has no table {title:?}", file.display()))
    }

    fn find(text: &str, title: &str) -> Option<Self> {
        let lines: Vec<&str> = text.lines().collect();
        let mut tables = lines.split(|line| !line.starts_with('|'));
        let rows = tables.find(|rows| rows.first().is_some_and(|header| header.contains(title)))?;
        Some(Self(rows.iter().map(|row| split(row.trim().trim_matches('|'))).collect()))
    }

    /// All rows, including the header.
    pub(super) fn rows(&self) -> &[Vec<String>] {
        &self.0
    }

    /// Returns a cell of the row that starts with the cells of `key`, such as `"puts | 64"`. The first column is 1.
    pub(super) fn cell(&self, key: &str, column: usize) -> Result<&str> {
        let first_cells = split(key);
        let row = self.0.iter().find(|row| row.starts_with(&first_cells));
        let cell = row.and_then(|row| row.get(column - 1)).map(String::as_str);
        cell.with_context(|| format!("the table {:?} has no row {key:?} with a column {column}", self.0[0]))
    }

    /// Returns the number at the start of a cell.
    pub(super) fn number(&self, key: &str, column: usize) -> Result<f64> {
        let cell = self.cell(key, column)?;
        let digits = cell.split(' ').next().unwrap_or_default().replace(',', "");
        digits.parse().with_context(|| format!("column {column} of the row {key:?} is no number: {cell:?}"))
    }
}

fn split(row: &str) -> Vec<String> {
    row.split('|').map(|cell| cell.trim().to_owned()).collect()
}

/// Formats a number without decimals, and with commas between the thousands.
pub(super) fn thousands(number: f64) -> String {
    let mut digits = format!("{number:.0}");
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "| reads | rate |\n|---|---|\n| 1 | 7 |\n\n| writes | clients | rate |\n|---|---|---|\n\
                        | puts | 16 | 3 |\n| puts | 1 | 1,200 ms |\n";

    #[test]
    fn number_with_separator_and_unit_is_read_from_the_exact_row() {
        let table = Table::find(TEXT, "writes").unwrap();
        assert_eq!(table.number("puts | 1", 3).map(thousands).unwrap(), "1,200");
    }

    #[test]
    fn missing_table_row_or_column_is_an_error() {
        assert!(Table::find(TEXT, "puts").is_none());
        let table = Table::find(TEXT, "reads").unwrap();
        assert!(table.cell("puts", 1).is_err() && table.cell("1", 3).is_err());
    }

    #[test]
    fn thousands_separates_groups_of_3_digits() {
        let formatted = [0.0, 999.0, 1000.0, 123_456.0, 1_234_567.0].map(thousands);
        assert_eq!(formatted, ["0", "999", "1,000", "123,456", "1,234,567"]);
    }
}
