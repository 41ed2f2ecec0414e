//! Checks `paxos/src/pitfalls.rs`, which lists bugs of other implementations. Each row must name
//! existing tests or give a reason why it needs none. Each seeded bug in a row must be in the
//! catalogue, whose bugs `tests/mutations` must all detect.

use crate::assert_none;
use crate::tree::{Source, files, in_backticks, page, root};

/// A table row: its number, the tests or the reason that rule out the pitfall, and the names of
/// seeded bugs.
struct Row<'a> {
    number: &'a str,
    proof: &'a str,
    bugs: Vec<&'a str>,
}

fn rows(table: &str) -> impl Iterator<Item = Row<'_>> {
    let lines = table
        .lines()
        .filter_map(|line| line.trim_start_matches("//! ").strip_prefix("| "));
    let rows = lines.filter_map(|line| {
        let mut cells = line.split(" | ");
        let number = cells.next()?;
        let proof = cells.nth(1)?;
        Some(Row {
            number,
            proof,
            bugs: in_backticks(cells.next().unwrap_or_default()),
        })
    });
    rows.filter(|row| row.number.ends_with(|last: char| last.is_ascii_digit()))
}

/// Returns true if `name` exists. It may be `path/file.rs::test`, a path, or a function name.
fn exists(name: &str, sources: &[Source]) -> bool {
    let Some((place, test)) = name.split_once("::") else {
        return root().join(name).exists()
            || sources.iter().any(|source| source.has_function(name));
    };
    sources
        .iter()
        .any(|source| source.path == place && source.has_function(test))
}

fn violations(row: &Row<'_>, sources: &[Source], catalogue: &str) -> Vec<String> {
    let Row {
        number,
        proof,
        bugs,
    } = row;
    let tests: Vec<&str> = in_backticks(proof)
        .into_iter()
        .filter(|name| !name.contains(' '))
        .collect();
    let missing = tests.iter().filter(|name| !exists(name, sources));
    let unknown = bugs
        .iter()
        .filter(|bug| !catalogue.contains(&format!("mutation(\"{bug}\",")));
    let unproven =
        (tests.is_empty() && proof.len() <= 25).then_some(&"neither a test nor a reason");
    let all = missing.chain(unknown).chain(unproven);
    all.map(|what| format!("pitfall {number} names {what}, which is not there"))
        .collect()
}

/// The numbers of the pitfalls that must have a seeded bug, because they were seeded as one-line
/// bugs in the protocol's model.
const SEEDED: [usize; 17] = [1, 2, 3, 4, 6, 8, 9, 10, 11, 13, 14, 15, 16, 18, 19, 20, 21];

#[test]
fn paxos_pitfalls_are_complete_and_name_existing_tests() {
    let table = page("paxos/src/pitfalls.rs");
    assert!(
        (1..=40)
            .map(|number: usize| number.to_string())
            .eq(rows(&table).map(|row| row.number.to_owned()))
    );
    assert!(SEEDED.iter().all(|number| {
        rows(&table)
            .nth(number - 1)
            .is_some_and(|row| !row.bugs.is_empty())
    }));
    let sources = files("rs");
    let catalogue = page("tests/mutations/catalogue.rs");
    assert_none(rows(&table).flat_map(|row| violations(&row, &sources, &catalogue)));
}

#[test]
fn row_with_unknown_name_is_reported() {
    let sources = [Source::new("a.rs", "fn holds() {}\n")];
    let count = |line: &str| {
        let found: Vec<Row<'_>> = rows(line).collect();
        assert_eq!((found.len(), found[0].number), (1, "7"));
        violations(&found[0], &sources, r#"mutation("a/bug", "it breaks"),"#).len()
    };
    for sound in [
        "`a.rs::holds`",
        "`holds`; `a.rs::holds`",
        "there is one thread, and no other",
    ] {
        assert_eq!(count(&format!("| 7 | x | {sound} |")), 0, "{sound}");
        assert_eq!(
            count(&format!("//! | 7 | x | {sound} | `a/bug` |")),
            0,
            "{sound}"
        );
    }
    for wrong in [
        "`a.rs::hold`",
        "`b.rs::holds`",
        "`hold`",
        "`tests/transcripts/raft/of_nothing.txt`",
        "because",
    ] {
        assert_eq!(count(&format!("| 7 | x | {wrong} |")), 1, "{wrong}");
    }
    assert_eq!(count("//! | 7 | x | `holds` | `no/bug` |"), 1);
}
