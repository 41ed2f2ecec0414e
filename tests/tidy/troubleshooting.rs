//! Checks that the code contains each message that `docs/troubleshooting.md` quotes, so that an
//! operator who searches the page for a message finds it.

use crate::assert_none;
use crate::tokens::{sequences, string};
use crate::tree::{Source, files, in_backticks, page};

const PAGE: &str = "docs/troubleshooting.md";

/// The directories whose code has the quoted messages.
const REPORTERS: [&str; 8] = [
    "consensus-api/src/",
    "support/durable/src/",
    "node/client/src/",
    "node/replica/src/",
    "node/src/",
    "paxos/src/",
    "storage-file/src/",
    "transport-tcp/src/",
];

/// The start of a table whose first column quotes messages.
const HEADER: &str = "| the message contains |";

/// Returns the quotations in the first column of the tables of messages. `...` stands for a
/// variable part, so it separates two fragments.
fn fragments(page: &str) -> Vec<&str> {
    let cells = page
        .split("\n\n")
        .filter(|paragraph| paragraph.starts_with(HEADER))
        .flat_map(str::lines)
        .filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let quotations = cells.flat_map(in_backticks);
    quotations
        .flat_map(|quotation| quotation.split("..."))
        .map(str::trim)
        .collect()
}

/// Returns a violation for each fragment of `page` that no string literal outside of tests contains.
fn unknown_fragments(page: &str, sources: &[Source]) -> Vec<String> {
    let literals: Vec<String> = sources
        .iter()
        .filter(|source| !source.is_test())
        .filter(|source| REPORTERS.iter().any(|it| source.path.starts_with(it)))
        .flat_map(|source| sequences(&source.tokens()))
        .flatten()
        .filter_map(|token| string(&token))
        .collect();
    fragments(page)
        .into_iter()
        .filter(|fragment| !literals.iter().any(|literal| literal.contains(fragment)))
        .map(|fragment| format!("{PAGE}: quotes `{fragment}`, which no message contains"))
        .collect()
}

#[test]
fn every_quoted_message_is_in_the_code() {
    let page = page(PAGE);
    assert!(!fragments(&page).is_empty(), "{PAGE} quotes no message");
    assert_none(unknown_fragments(&page, &files("rs")));
}

#[test]
fn quotation_without_message_is_reported() {
    let text = r#"
        /// only a comment
        fn a() { fail(format!("{path} is damaged \
                               at byte {offset}: {fault}, so wait")) }
        #[cfg(test)]
        mod tests { fn a() { fail("only a test") } }
    "#;
    let sources = [Source::new("storage-file/src/a.rs", text)];
    let count = |cell: &str| {
        let page = format!("| metric |\n| `no message` |\n\n{HEADER}\n| {cell} | `run` |");
        unknown_fragments(&page, &sources).len()
    };
    assert_eq!(count("`is damaged at byte ... so wait`"), 0);
    assert_eq!(count("`is damaged at byte ... so run`"), 1);
    assert_eq!(count("`only a comment`, `only a test`"), 2);
}
