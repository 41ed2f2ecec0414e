//! Text formatting for a terminal.

pub(crate) use quorate_program::{printable, printable_path};

/// Formats a number with commas as thousands separators.
pub(crate) fn number(number: u64) -> String {
    let digits = number.to_string();
    let groups = digits
        .as_bytes()
        .rchunks(3)
        .rev()
        .map(|group| String::from_utf8_lossy(group).into_owned());
    groups.collect::<Vec<_>>().join(",")
}

/// Formats rows as aligned columns. The columns from index `right` on are right-aligned.
pub(crate) fn table(rows: &[Vec<String>], right: usize) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count())
            .max()
    };
    let widths: Vec<usize> = (0..columns)
        .map(|column| width(column).unwrap_or(0))
        .collect();
    let mut text = String::new();
    for row in rows {
        let cells = row
            .iter()
            .zip(&widths)
            .enumerate()
            .map(|(column, (cell, width))| {
                if column >= right {
                    format!("{cell:>width$}")
                } else {
                    format!("{cell:<width$}")
                }
            });
        text += cells.collect::<Vec<_>>().join("  ").trim_end();
        text.push('\n');
    }
    text
}

/// Formats the `entries` that a member with the match index `matched` lacks. A restored log begins
/// at a high index, so the distance from index 0 is no number of entries.
pub(crate) fn lag(entries: u64, matched: Option<u64>) -> String {
    if entries > 0 && matched == Some(0) {
        "all".to_owned()
    } else {
        number(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_has_thousands_separators() {
        assert_eq!(
            [0, 999, 1_000, 12_345_678].map(number),
            ["0", "999", "1,000", "12,345,678"]
        );
    }

    #[test]
    fn table_aligns_columns() {
        let rows = [["A", "LONG"], ["bc", "1"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&rows, 1), "A   LONG\nbc     1\n");
    }
}
