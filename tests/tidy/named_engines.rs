//! Checks that examples and pages name their engine. Code that names none gets its engine from the
//! features of all its dependencies, and so does a user's copy of that code.

use crate::assert_none;
use crate::tree::{Source, files};

/// The calls that need `.engine::<E>()`.
const BUILDERS: [&str; 4] = [
    "Node::builder(",
    "Host::builder(",
    "Service::in_memory(",
    "Service::on_disk(",
];

/// The items that always follow the unified features.
const UNNAMED: [&str; 3] = ["local::cluster(", "local::cluster;", "DefaultEngine"];

/// Returns the code that readers copy: a whole example, or the code blocks of a page or of doc
/// comments.
fn shown_code(source: &Source) -> Vec<&str> {
    if source.is_test() {
        return Vec::new();
    }
    let is_example = source.path.split('/').any(|part| part == "examples");
    if is_example && source.path.strip_suffix(".rs").is_some() {
        return vec![&source.text];
    }
    source.text.split("```").skip(1).step_by(2).collect()
}

fn violations(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    for code in shown_code(source) {
        found.extend(UNNAMED.iter().filter(|item| code.contains(*item)));
        if !code.contains(".engine::<") {
            found.extend(BUILDERS.iter().filter(|call| code.contains(*call)));
        }
    }
    let violation = |item: &&str| format!("{}: `{item}` names no engine", source.path);
    found.into_iter().map(violation).collect()
}

#[test]
fn examples_and_pages_name_their_engine() {
    let sources = files("rs").into_iter().chain(files("md"));
    assert_none(sources.flat_map(|source| violations(&source)));
}

#[test]
fn code_without_engine_is_reported() {
    let count = |path, text| violations(&Source::new(path, text)).len();
    assert_eq!(count("examples/a.rs", "Host::builder(a).start()"), 1);
    assert_eq!(count("examples/a.rs", "Host::builder(a).engine::<E>()"), 0);
    assert_eq!(count("examples/a/tests/b.rs", "local::cluster(a)"), 0);
    assert_eq!(count("a.rs", "/// ```\n/// local::cluster(a)\n/// ```"), 1);
    assert_eq!(count("a.md", "`Node::builder(a)` in prose"), 0);
    let two_blocks = "```\nNode::builder(a)\n```\n```\nb.engine::<E>()\n```";
    assert_eq!(count("a.md", two_blocks), 1);
}
