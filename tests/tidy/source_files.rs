//! Rules for source files: a length limit, a module comment, a meaningful name, no `path`
//! attributes, and seeded bugs on their own lines.

use crate::assert_none;
use crate::tree::{Source, files};

const LINES_MAX: usize = 800;

/// File and directory names that do not describe their contents.
const EMPTY_NAMES: [&str; 7] = [
    "util", "utils", "common", "helper", "helpers", "types", "misc",
];

fn module_comment_violation(source: &Source) -> Option<String> {
    let has_comment = source.text.starts_with("//! ");
    (!has_comment).then(|| {
        format!(
            "{}: does not begin with a `//!` module comment",
            source.path
        )
    })
}

fn length_violation(source: &Source) -> Option<String> {
    let lines = source.text.lines().count();
    (lines > LINES_MAX).then(|| {
        format!(
            "{}: {lines} lines, at most {LINES_MAX}; split it by subject",
            source.path
        )
    })
}

fn name_violation(source: &Source) -> Option<String> {
    let mut parts = source
        .path
        .split('/')
        .map(|part| part.trim_end_matches(".rs"));
    let empty = parts.find(|part| EMPTY_NAMES.contains(part));
    empty.map(|part| {
        format!(
            "{}: `{part}` names nothing; call it after what is inside",
            source.path
        )
    })
}

/// Rejects modules and code that are included from another file. Only the loom models need that:
/// they compile files of the product against doubles.
fn inclusion_violation(source: &Source) -> Option<String> {
    let includes = |line: &str| {
        let line = line.replace(' ', "");
        let is_attribute = line.starts_with("#[") || line.starts_with("#![");
        (is_attribute && (line.contains("[path=") || line.contains(",path=")))
            || line.starts_with("include!(\"")
    };
    if source.path.starts_with("tests/loom/") {
        return None;
    }
    let number = source.text.lines().position(includes)? + 1;
    Some(format!(
        "{}:{number}: includes a file by its path; move shared code to tests/base or tests/support",
        source.path
    ))
}

/// Returns true if a reader can skip any seeded bug in `line`: the bug is a whole `if` condition,
/// or modifies an existing condition.
fn bug_is_alone(line: &str) -> bool {
    let Some((before, bug)) = line.split_once("mutated(\"") else {
        return true;
    };
    let before = before.trim_start();
    let is_statement = before.trim_end_matches('!') == "if " && bug.ends_with("\") {");
    let changes_condition = ["|= ", "&= !", "^= "]
        .iter()
        .any(|change| before.ends_with(change));
    before.starts_with("//") || is_statement || changes_condition
}

fn hidden_bugs(source: &Source) -> Vec<String> {
    let lines = source
        .text
        .lines()
        .enumerate()
        .filter(|(_, line)| !bug_is_alone(line));
    let violation = |(at, _)| {
        format!(
            "{}:{}: put the seeded bug on a line of its own",
            source.path,
            at + 1
        )
    };
    lines.map(violation).collect()
}

#[test]
fn seeded_bugs_are_on_lines_of_their_own() {
    for hidden in [
        r#"    if is_ready || mutated("raft/ready-too-early") {"#,
        r#"    if mutated("raft/ready-too-early") && !is_ready {"#,
        r#"    if mutated("raft/ready-too-early")"#, // and a condition in the next line
        r#"        Some(_) if mutated("raft/ready-too-early") => return,"#,
        r#"    is_ready &= mutated("raft/ready-too-early");"#, // without this line it would be wrong
    ] {
        assert!(!bug_is_alone(hidden), "{hidden}");
    }
    assert_none(
        files("rs")
            .iter()
            .filter(|source| !source.is_test())
            .flat_map(hidden_bugs),
    );
}

#[test]
fn every_file_has_module_comment() {
    assert_none(files("rs").iter().filter_map(module_comment_violation));
}

#[test]
fn no_file_is_too_long() {
    assert_none(files("rs").iter().filter_map(length_violation));
}

#[test]
fn every_module_has_meaningful_name() {
    assert_none(files("rs").iter().filter_map(name_violation));
}

#[test]
fn file_without_module_comment_is_reported() {
    assert!(module_comment_violation(&Source::new("a.rs", "use a::b;\n")).is_some());
    assert!(module_comment_violation(&Source::new("a.rs", "//! What it is.\n")).is_none());
}

#[test]
fn long_file_is_reported() {
    let text = "line\n".repeat(LINES_MAX + 1);
    assert!(length_violation(&Source::new("src/a.rs", &text)).is_some());
    assert!(length_violation(&Source::new("src/a.rs", &text[5..])).is_none());
}

#[test]
fn meaningless_name_is_reported() {
    for path in ["src/util.rs", "node/src/common/mod.rs", "tests/helpers.rs"] {
        assert!(name_violation(&Source::new(path, "")).is_some(), "{path}");
    }
    assert!(name_violation(&Source::new("src/utility_function.rs", "")).is_none());
}

#[test]
fn no_file_is_included_by_path() {
    assert_none(files("rs").iter().filter_map(inclusion_violation));
}

#[test]
fn inclusion_by_path_is_reported_outside_of_loom() {
    for text in [
        "#[path = \"../a.rs\"]\nmod a;",
        "mod a {\n    #[cfg_attr(test, path = \"b.rs\")]\n    mod b;\n}",
        "include!(\"../a.rs\");",
    ] {
        assert!(inclusion_violation(&Source::new("src/lib.rs", text)).is_some());
        assert!(inclusion_violation(&Source::new("tests/loom/src/main.rs", text)).is_none());
    }
}
