//! Checks that each line of `tests/skips.txt` names an existing test. The tests themselves check
//! that every skip is listed.

use crate::assert_none;
use crate::tree::{Source, files, page};

/// Returns a violation if `line` names no existing test. The format is
/// `suite, engine: module::test[, part]: reason`.
fn violation(line: &str, sources: &[Source]) -> Option<String> {
    let named = line.split_once(", ").and_then(|(suite, rest)| {
        let test = rest.split(": ").nth(1)?.split(", ").next()?;
        Some((format!("tests/{suite}"), test.rsplit("::").next()?))
    });
    let is_there = named.is_some_and(|(suite, test)| {
        sources
            .iter()
            .any(|source| source.path.contains(&suite) && source.has_function(test))
    });
    (!is_there).then(|| format!("tests/skips.txt: there is no such test: {line}"))
}

#[test]
fn every_test_that_is_skipped_exists() {
    let skips = page("tests/skips.txt");
    let sources = files("rs");
    assert_none(skips.lines().filter_map(|line| violation(line, &sources)));
}

#[test]
fn skip_of_missing_test_is_reported() {
    let sources = [Source::new(
        "tests/a/b.rs",
        "fn holds() {}\nasync fn moves_on<E: Engine>() {}\n",
    )];
    let is_violation = |line: &str| violation(line, &sources).is_some();
    assert!(
        !is_violation("a, paxos: b::holds: why")
            && !is_violation("a, paxos: b::moves_on, its end: why")
    );
    for wrong in [
        "a, paxos: b::moves: why",
        "c, paxos: b::holds: why",
        "a, paxos",
        "",
    ] {
        assert!(is_violation(wrong), "{wrong}");
    }
}
