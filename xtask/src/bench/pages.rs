//! Replaces the generated tables of a page, and compares a table with the table that it replaces.
//!
//! A generated table stands between the lines `<!-- bench: NAME -->` and `<!-- /bench -->`.

use std::ops::{Range, RangeInclusive};

use anyhow::{Result, ensure};

/// The pages that have generated tables.
pub(super) const PAGES: [&str; 3] = [
    "docs/performance.md",
    "docs/engines.md",
    "examples/sqlite/README.md",
];
const OPENING: &str = "<!-- bench: ";
const CLOSING: &str = "<!-- /bench -->";

/// Returns the position of the text between the markers of the table `name`, if `page` has that
/// table.
pub(super) fn find(page: &str, name: &str) -> Result<Option<Range<usize>>> {
    let marker = format!("{OPENING}{name} -->");
    let Some(start) = page.find(&marker).map(|at| at + marker.len()) else {
        return Ok(None);
    };
    let rest = &page[start..];
    let length = rest.find(CLOSING).unwrap_or(rest.len());
    ensure!(
        length < rest.len() && !rest[..length].contains(OPENING),
        "the table {name} has no end: add the line {CLOSING}"
    );
    Ok(Some(start..start + length))
}

/// Returns the text between the markers for a Markdown table and the conditions of its run.
pub(super) fn block(table: &str, conditions: &str) -> String {
    format!("\n\n{}\n\n*{conditions}*\n\n", table.trim())
}

/// The comparison of a new median with the range that was published before.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Agreement {
    /// The row, the column and both cells.
    pub(super) description: String,
    pub(super) is_within_range: bool,
}

/// Compares each figure that has a range in the Markdown table `old` with its median in `new`.
/// Rows are paired by their position. A row whose words have changed is omitted, as is a table with
/// other columns.
pub(super) fn compare(old: &str, new: &str) -> Vec<Agreement> {
    let old = rows(old);
    let new = rows(new);
    let Some(headings) = new.first().filter(|&it| Some(it) == old.first()) else {
        return Vec::new();
    };
    let mut agreements = Vec::new();
    for (old, new) in old.iter().zip(&new).skip(1) {
        let is_word = |cell: &&&str| median(cell).is_none() && !["", "no result"].contains(*cell);
        if !old.iter().filter(is_word).eq(new.iter().filter(is_word)) {
            continue;
        }
        let label = new.iter().take(1).chain(new.iter().skip(1).filter(is_word));
        let label = label.copied().collect::<Vec<_>>().join(", ");
        for ((old, new), heading) in old.iter().zip(new).zip(headings) {
            if let Some(range) = range(old) {
                agreements.push(Agreement {
                    description: format!("{label}; {heading}: {new}, and before {old}"),
                    is_within_range: median(new).is_some_and(|median| range.contains(&median)),
                });
            }
        }
    }
    agreements
}

/// Returns the cells of each line of a Markdown table.
fn rows(text: &str) -> Vec<Vec<&str>> {
    let lines = text
        .lines()
        .filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    lines
        .map(|line| line.split('|').map(str::trim).collect())
        .collect()
}

/// Returns the median of a cell such as `1,230 (987–1,300) in 4 of 5 rounds`.
fn median(cell: &str) -> Option<f64> {
    number(cell.split(" (").next()?.split(" in ").next()?)
}

/// Returns the range of such a cell.
fn range(cell: &str) -> Option<RangeInclusive<f64>> {
    let (low, high) = cell.split_once('(')?.1.split_once(')')?.0.split_once('–')?;
    Some(number(low)?..=number(high)?)
}

fn number(text: &str) -> Option<f64> {
    text.replace(',', "").parse().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::bench::sections::SECTIONS;

    #[test]
    fn replacement_changes_only_the_named_table() {
        let page = |text: &str| {
            format!(
                "x\n<!-- bench: ab -->1<!-- /bench -->\n<!-- bench: a -->{text}<!-- /bench -->\ny"
            )
        };
        let mut text = page("old");
        let position = find(&text, "a").unwrap().unwrap();
        text.replace_range(position, &block("| t |\n", "today"));
        assert_eq!(text, page("\n\n| t |\n\n*today*\n\n"));
        assert_eq!(find(&text, "b").unwrap(), None);
    }

    #[test]
    fn table_without_closing_marker_is_an_error() {
        assert!(find("<!-- bench: a --> prose", "a").is_err());
        assert!(
            find(
                "<!-- bench: a --> prose <!-- bench: b --><!-- /bench -->",
                "a"
            )
            .is_err()
        );
    }

    #[test]
    fn comparison_checks_new_medians_against_old_ranges() {
        let table = |rows: [&str; 3]| format!("| n | a | b |\n|---|---|---|\n{}", rows.join("\n"));
        let old = table([
            "| 16 | 1,200 (900–1,300) | 2 (1.5–3) |",
            "| 2 ms | 5 (4–6) in 4 of 5 rounds | 7 |",
            "| renamed | 1 (1–2) |  |",
        ]);
        let new = table([
            "| 16 | 1,300 (1,250–2,000) | 1.49 |",
            "| 2 ms | no result | 8 |",
            "| other | 1 (1–2) |  |",
        ]);
        let agreements = compare(&block(&old, "yesterday"), &new);
        let verdicts: Vec<_> = agreements.iter().map(|it| it.is_within_range).collect();
        assert_eq!(verdicts, [true, false, false]);
        assert_eq!(
            agreements[1].description,
            "16; b: 1.49, and before 2 (1.5–3)"
        );
        assert_eq!(compare(&old, &new.replace("| a |", "| c |")), []);
    }

    #[test]
    fn markers_of_the_pages_are_the_tables_of_the_sections() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut marked = BTreeSet::new();
        for page in PAGES {
            let text = fs::read_to_string(root.join(page)).unwrap();
            for rest in text.split(OPENING).skip(1) {
                let name = rest.split_once(" -->").unwrap().0;
                assert!(find(&text, name).unwrap().is_some());
                marked.insert(name.to_owned());
            }
        }
        let tables = SECTIONS.iter().flat_map(|section| section.tables);
        assert_eq!(marked, tables.map(ToString::to_string).collect());
    }
}
