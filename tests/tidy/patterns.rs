//! Checks that `docs/dev/patterns.md` lists each of the 30 patterns once, and that every type and
//! file that it names exists.

use crate::assert_none;
use crate::tree::{Source, files, in_backticks, page, root};

const PATTERNS: u64 = 30;

/// A table row: the pattern's number, and the types and files that implement the pattern.
struct Row<'a> {
    number: u64,
    types: Vec<&'a str>,
    modules: Vec<&'a str>,
}

fn rows(page: &str) -> Vec<Row<'_>> {
    page.lines().filter_map(parse).collect()
}

fn parse(line: &str) -> Option<Row<'_>> {
    let mut cells = line.strip_prefix('|')?.split('|').map(str::trim);
    let number = cells.next()?.split(' ').next()?.parse().ok()?;
    Some(Row {
        number,
        types: in_backticks(cells.next()?),
        modules: in_backticks(cells.next()?),
    })
}

/// Returns true if a source file declares a type or trait called `name`.
fn is_declared(name: &str, sources: &[Source]) -> bool {
    let declarations = ["struct", "enum", "trait", "type"].map(|what| format!("{what} {name}"));
    let ends = |rest: &str| !rest.starts_with(|next: char| next.is_alphanumeric() || next == '_');
    let declares = |source: &Source, declaration: &str| {
        source
            .text
            .match_indices(declaration)
            .any(|(at, found)| ends(&source.text[at + found.len()..]))
    };
    sources.iter().any(|source| {
        declarations
            .iter()
            .any(|declaration| declares(source, declaration))
    })
}

fn row_violations(row: &Row<'_>, sources: &[Source], exists: impl Fn(&str) -> bool) -> Vec<String> {
    let missing = |what: &str| {
        format!(
            "docs/dev/patterns.md: pattern {} names {what}, which is not there",
            row.number
        )
    };
    let modules = row.modules.iter().filter(|name| !exists(name));
    let types = row.types.iter().filter(|name| !is_declared(name, sources));
    let mut violations: Vec<String> = modules.chain(types).map(|name| missing(name)).collect();
    let cells = [
        ("type", row.types.is_empty()),
        ("module", row.modules.is_empty()),
    ];
    let lacking = cells.iter().filter(|(_, is_empty)| *is_empty);
    violations.extend(lacking.map(|(what, _)| {
        format!(
            "docs/dev/patterns.md: pattern {} names no {what}",
            row.number
        )
    }));
    violations
}

#[test]
fn every_pattern_is_on_the_page_once() {
    let page = page("docs/dev/patterns.md");
    let mut numbers: Vec<u64> = rows(&page).iter().map(|row| row.number).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=PATTERNS).collect::<Vec<_>>());
}

#[test]
fn names_on_patterns_page_exist() {
    let page = page("docs/dev/patterns.md");
    let sources = files("rs");
    let exists = |path: &str| root().join(path).exists();
    assert_none(
        rows(&page)
            .iter()
            .flat_map(|row| row_violations(row, &sources, exists)),
    );
}

#[test]
fn unknown_name_in_pattern_row_is_reported() {
    let sources = [Source::new("a/b.rs", "pub struct Log;\n")];
    let violations = |line: &'static str| {
        let row = parse(line).expect("a row");
        row_violations(&row, &sources, |path| path == "a/b.rs").len()
    };
    assert_eq!(violations("| 1 WAL | `Log` | `a/b.rs` |"), 0);
    assert_eq!(violations("| 1 WAL | `Lo` | `a/b.rs` |"), 1);
    assert_eq!(violations("| 1 WAL | `Log` | `a/c.rs` |"), 1);
    assert_eq!(violations("| 1 WAL | | |"), 2);
}
