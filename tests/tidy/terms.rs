//! Checks that no term is defined in two file headers. A definition has its term in italics, and
//! belongs on the term's type if there is one.

use std::collections::{BTreeMap, BTreeSet};

use crate::assert_none;
use crate::tree::{Source, files};

/// Returns the leading `//!` comment as one line, without its code.
fn header_prose(source: &Source) -> String {
    let lines: Vec<&str> = source
        .text
        .lines()
        .map_while(|line| line.strip_prefix("//!"))
        .map(str::trim)
        .collect();
    let header = lines.join(" ");
    let outside_blocks: String = header.split("```").step_by(2).collect();
    outside_blocks.split('`').step_by(2).collect()
}

/// Returns the spans of `prose` that are in italics.
fn in_italics(prose: &str) -> Vec<&str> {
    let parts: Vec<&str> = prose.split('*').collect();
    let mut spans = Vec::new();
    for around in parts.windows(3) {
        let [before, span, after] = *around else {
            continue;
        };
        // An empty neighbour lies between the two asterisks of bold text. A list item or a product
        // has a space beside its asterisk.
        let opens = before.ends_with([' ', '(']) && span.starts_with(char::is_alphabetic);
        let closes = !span.ends_with(' ') && !after.is_empty();
        if opens && closes {
            spans.push(span);
        }
    }
    spans
}

/// Returns the term in lower case and in the singular, or `None` if the span is the heading of a
/// paragraph or the title of a publication.
fn term(span: &str) -> Option<String> {
    let is_title = span.starts_with(char::is_uppercase) && span.split(' ').count() >= 3;
    if is_title || span.ends_with('.') {
        return None;
    }
    let term = span.to_lowercase();
    Some(match term.strip_suffix("aries") {
        Some(stem) => format!("{stem}ary"),
        None => term.strip_suffix('s').unwrap_or(&term).to_owned(),
    })
}

fn repeated_definitions(sources: &[Source]) -> Vec<String> {
    let mut paths_by_term = BTreeMap::<String, BTreeSet<&str>>::new();
    for source in sources {
        let prose = format!(" {} ", header_prose(source));
        for term in in_italics(&prose).into_iter().filter_map(term) {
            paths_by_term.entry(term).or_default().insert(&source.path);
        }
    }
    paths_by_term
        .iter()
        .filter(|(_, paths)| paths.len() > 1)
        .map(|(term, paths)| {
            format!(
                "\"{term}\" is defined in the headers of {paths:?}; define it once, on its type"
            )
        })
        .collect()
}

#[test]
fn no_term_is_defined_in_two_headers() {
    let mut sources = files("rs");
    // The programs of earlier releases keep their text.
    sources.retain(|source| !source.path.starts_with("tests/released/"));
    assert_none(repeated_definitions(&sources));
}

#[test]
fn term_in_two_headers_is_reported() {
    let violations = |first: &str, second: &str| {
        repeated_definitions(&[Source::new("a.rs", first), Source::new("b.rs", second)]).len()
    };
    let definition = "//! A *host heartbeat* replaces many heartbeats.\n";
    for repeated in [
        definition,
        "//! *Host heartbeats* are periodic.\n",
        "//! A file.\n//!\n//! * A *host\n//!   heartbeat* is a message.\n",
    ] {
        assert_eq!(violations(definition, repeated), 1, "{repeated}");
    }
    for no_definition in [
        "//! A file.\n\n/// A *host heartbeat* is a message.\nstruct HostHeartbeat;\n",
        "//! Only **one** of `a *b* c`, and 2 * n * m.\n",
        "//! * one\n//! * two\n//! * three\n",
        "//! *Reads.* See *Paxos Made Simple*.\n",
        "//! ```\n//! let c = (*a*b);\n//! ```\n",
    ] {
        assert_eq!(
            violations(no_definition, no_definition),
            0,
            "{no_definition}"
        );
    }
}
