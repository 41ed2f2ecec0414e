//! Checks that `docs/storage-errors.md` lists every storage message for operators, and every reason
//! why a node refuses a log.

use proc_macro2::{TokenStream, TokenTree};

use crate::assert_none;
use crate::tokens::{inside, is, is_block, outside_tests, sequences, string};
use crate::tree::{Source, files, page};

/// The exempt paths: tests, test disks, and the log tool, whose output is self-explanatory.
const EXEMPT: [&str; 4] = [
    "storage-file/src/tool/",
    "storage-file/src/simulated",
    "storage-file/src/faulty.rs",
    "/tests.rs",
];

/// The directories whose code decides whether a node accepts a log at its start.
const STARTERS: [&str; 5] = [
    "consensus-api/src/",
    "node/src/",
    "node/replica/src/",
    "raft/src/",
    "paxos/src/",
];

/// Returns the messages in `source` if it belongs to the file storage or defines `StorageError`.
fn storage_messages(source: &Source) -> Vec<String> {
    let is_checked = !EXEMPT.iter().any(|part| source.path.contains(part));
    let from = match source.path.as_str() {
        "consensus-api/src/error.rs" => source.text.find("pub enum StorageError"),
        path => (path.starts_with("storage-file/src/") && is_checked).then_some(0),
    };
    from.map(|from| messages(&outside_tests(&source.text[from..])))
        .unwrap_or_default()
}

/// Returns the string literals in `tokens`, except those of assertions and attributes, which are
/// for programmers.
fn messages(tokens: &[TokenTree]) -> Vec<String> {
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let is_for_programmers = match &tokens[..at] {
            [.., name, bang] if is(bang, "!") => name.to_string().contains("assert"),
            [.., name, equals] if is(equals, "=") => is(name, "note") || is(name, "reason"),
            [.., name] => is(name, "expect"),
            [] => false,
        };
        if !is_for_programmers {
            found.extend(string(token));
            found.extend(inside(token).into_iter().flat_map(|inner| messages(&inner)));
        }
    }
    found
}

/// Returns the messages of the functions in `source` that refuse a log.
fn reasons(source: &Source) -> Vec<String> {
    if !STARTERS
        .iter()
        .any(|directory| source.path.starts_with(directory))
    {
        return Vec::new();
    }
    let sequences = sequences(&source.tokens());
    let items = sequences
        .iter()
        .flat_map(|tokens| tokens.split_inclusive(|token| is(token, ";") || is_block(token)));
    let functions =
        items.filter_map(|item| Some(&item[item.iter().position(|token| is(token, "fn"))?..]));
    let refusing = functions.filter(|function| {
        let code = function
            .iter()
            .cloned()
            .collect::<TokenStream>()
            .to_string()
            .replace(' ', "");
        let refuses = ["StartError::Log", "Self::Log", "refuse("]
            .iter()
            .any(|it| code.contains(it));
        refuses && (code.contains("StartError") || code.contains("->Self"))
    });
    refusing.flat_map(messages).collect()
}

/// Returns the first fixed phrase of a message, by which an operator searches the page.
fn first_phrase(sentence: &str) -> Option<&str> {
    let fixed = sentence.split('{').flat_map(|piece| {
        piece
            .split_once('}')
            .map_or(piece, |(_, rest)| rest)
            .split(BREAKS)
    });
    fixed.map(str::trim).find(|piece| piece.contains(' '))
}

const BREAKS: [char; 6] = [';', ':', ',', '.', '(', ')'];

fn unknown(source: &Source, page: &str) -> Vec<String> {
    let quoted: Vec<String> = page
        .split('`')
        .skip(1)
        .step_by(2)
        .map(normalize_whitespace)
        .collect();
    let sentences = storage_messages(source).into_iter().chain(reasons(source));
    let unknown = sentences.filter(|sentence| {
        first_phrase(sentence)
            .is_some_and(|words| !quoted.iter().any(|quoted| quoted.contains(words)))
    });
    let violation = |sentence| {
        format!(
            "{}: has the message {sentence:?}, which docs/storage-errors.md does not list",
            source.path
        )
    };
    unknown.map(violation).collect()
}

fn normalize_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn every_message_about_a_log_is_on_the_page() {
    let page = page("docs/storage-errors.md");
    assert_none(files("rs").iter().flat_map(|source| unknown(source, &page)));
}

#[test]
fn undocumented_message_is_reported() {
    let text = r#"
        fn a() { fail(format!("{path}: the moon is {phase}, so wait"), b"no words", "single") }
        fn b() { assert!(c, "nobody hears that"); }
        #[cfg(test)]
        mod tests { fn a() { fail("only a test says that"); } }
    "#;
    let storage = Source::new("storage-file/src/a.rs", text);
    assert_eq!(unknown(&storage, "says `the moon\nis ...`: wait").len(), 0);
    assert_eq!(unknown(&storage, "says the moon is `full`").len(), 1);
    assert!(unknown(&Source::new("storage-file/src/tool/a.rs", text), "").is_empty());

    let text = "fn a() -> StartError { StartError::Log { problem: \"it is too \\\n    old\" } }\nfn b() { c(\"a word\") }";
    let found = unknown(&Source::new("raft/src/a.rs", text), "");
    assert!(
        found.len() == 1 && found[0].contains("it is too old"),
        "{found:?}"
    );
    assert!(unknown(&Source::new("transport-tcp/src/a.rs", text), "").is_empty());
}
