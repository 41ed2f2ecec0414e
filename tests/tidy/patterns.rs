//! Checks that `docs/dev/patterns.md` lists each of the 30 patterns once, and that every type, file
//! and test that it names exists.

use crate::assert_none;
use crate::tree::{Source, files, in_backticks, page, root};

const PATTERNS: u64 = 30;

/// A table row: the pattern's number, the implementing types and files, the guarantee, and the
/// tests.
struct Row<'a> {
    number: u64,
    built: bool,
    types: Vec<&'a str>,
    modules: Vec<&'a str>,
    guarantee: &'a str,
    tests: Vec<&'a str>,
}

fn rows(page: &str) -> Vec<Row<'_>> {
    page.lines().filter_map(parse).collect()
}

fn parse(line: &str) -> Option<Row<'_>> {
    let mut cells = line.strip_prefix('|')?.split('|').map(str::trim);
    let number = cells.next()?.split(' ').next()?.parse().ok()?;
    let here = cells.next()?;
    let guarantee = cells.next()?;
    let tests = in_backticks(cells.next()?);
    // A partial implementation with tests counts as built.
    let built = !here.starts_with("not built yet") || !tests.is_empty();
    let (modules, types) = in_backticks(here)
        .into_iter()
        .partition(|name| name.contains('/'));
    Some(Row {
        number,
        built,
        types,
        modules,
        guarantee,
        tests,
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
    let missing_tests = row.tests.iter().filter(|test| {
        let Some((path, name)) = test.split_once(": ") else {
            return true;
        };
        !sources
            .iter()
            .any(|source| source.path == path && source.has_function(name))
    });
    let mut violations: Vec<String> = modules
        .chain(types)
        .chain(missing_tests)
        .map(|name| missing(name))
        .collect();
    let cells = [
        ("type", row.types.is_empty()),
        ("module", row.modules.is_empty()),
        ("sentence that holds", row.guarantee.is_empty()),
        ("test", row.tests.is_empty()),
    ];
    let lacking = cells.iter().filter(|(_, is_empty)| row.built && *is_empty);
    violations.extend(lacking.map(|(what, _)| {
        format!(
            "docs/dev/patterns.md: pattern {} is built, but the page names no {what}",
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
    let sources = [Source::new("a/b.rs", "pub struct Log;\nfn holds() {}\n")];
    let violations = |line: &'static str| {
        let row = parse(line).expect("a row");
        row_violations(&row, &sources, |path| path == "a/b.rs").len()
    };
    assert_eq!(
        violations("| 1 WAL | `Log`, `a/b.rs` | it holds | `a/b.rs: holds` |"),
        0
    );
    assert_eq!(
        violations("| 1 WAL | `Lo`, `a/b.rs` | it holds | `a/b.rs: holds` |"),
        1
    );
    assert_eq!(
        violations("| 1 WAL | `Log`, `a/b.rs` | it holds | `a/b.rs: hold` |"),
        1
    );
    assert_eq!(
        violations("| 1 WAL | `Log`, `a/b.rs` | it holds | `a/b.rs: holds_on` |"),
        1
    );
    assert_eq!(
        violations("| 1 WAL | `Log`, `a/c.rs` | it holds | `c.rs: holds` |"),
        2
    );
    assert_eq!(violations("| 1 WAL | `Log`, `a/b.rs` | it holds | |"), 1);
    assert_eq!(
        violations("| 1 WAL | `Log` | it holds | `a/b.rs: holds` |"),
        1
    );
    assert_eq!(
        violations("| 1 WAL | `a/b.rs` | it holds | `a/b.rs: holds` |"),
        1
    );
    assert_eq!(
        violations("| 1 WAL | `Log`, `a/b.rs` | | `a/b.rs: holds` |"),
        1
    );
    assert_eq!(
        violations("| 1 WAL | not built yet as a crate; `a/b.rs` | it holds | `a/b.rs: holds` |"),
        1
    );
    assert_eq!(violations("| 1 WAL | not built yet | | |"), 0);
}
