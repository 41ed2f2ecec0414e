//! The tree as the rules see it: source files, their code without comments and literals, and cargo's view.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// A file of Rust.
pub(crate) struct Source {
    /// Relative to the root, with `/` between its parts.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Source {
    pub(crate) fn new(path: &str, text: &str) -> Self {
        Self { path: path.into(), text: text.into() }
    }

    /// Whether the file has a function of exactly that name.
    pub(crate) fn has_function(&self, name: &str) -> bool {
        ["(", "<"].iter().any(|behind| self.text.contains(&format!("fn {name}{behind}")))
    }

    /// Whether the file holds tests only.
    pub(crate) fn is_test(&self) -> bool {
        self.path.split('/').any(|part| matches!(part, "tests" | "benches" | "tests.rs"))
    }

    /// The text with comments and literals blanked out; all else keeps its position.
    pub(crate) fn code(&self) -> String {
        self.opaque().into_iter().fold(self.text.clone(), blank)
    }

    /// The positions of its comments and literals.
    fn opaque(&self) -> Vec<Range<usize>> {
        let (mut found, mut at) = (Vec::new(), 0);
        while let Some(next) = self.text[at..].chars().next() {
            let len = opaque_len(&self.text[at..]);
            found.extend((len > 0).then_some(at..at + len));
            at += len.max(next.len_utf8());
        }
        found
    }

    /// The text between quotes, outside tests, and where.
    pub(crate) fn literals(&self) -> Vec<(usize, String)> {
        let tests = tests_in(&self.code());
        let literals = self.opaque().into_iter().filter(|range| {
            let is_text =
                self.text[range.start..].starts_with('"') && !self.text[..range.start].ends_with('b');
            is_text && !tests.iter().any(|tests| tests.contains(&range.start))
        });
        literals.map(|range| (range.start, unquoted(&self.text[range]))).collect()
    }

    /// The code without the items under `#[cfg(test)]`.
    pub(crate) fn code_outside_tests(&self) -> String {
        let code = self.code();
        tests_in(&code).into_iter().fold(code, blank)
    }
}

/// Blanks out a part, in which everything else stays where it is.
fn blank(mut text: String, part: Range<usize>) -> String {
    let spaces = text[part.clone()].bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' });
    let spaces: String = spaces.collect();
    text.replace_range(part, &spaces);
    text
}

/// The items under `#[cfg(test)]`.
fn tests_in(code: &str) -> Vec<Range<usize>> {
    let mut found: Vec<Range<usize>> = Vec::new();
    for (start, _) in code.match_indices("#[cfg(test)]") {
        let body = code[start..].find(['{', ';']).map_or(code.len(), |at| start + at);
        found.push(start..body + block_len(&code[body..]));
    }
    found
}

/// What a literal says: without its quotes, escaped ends of lines, and the blanks behind these.
fn unquoted(literal: &str) -> String {
    let mut lines = literal.trim_matches('"').split("\\\n");
    let first = lines.next().unwrap_or_default().to_owned();
    lines.fold(first, |text, line| text + line.trim_start())
}

/// The length of the comment or literal that `rest` begins with; 0 if it begins with code.
fn opaque_len(rest: &str) -> usize {
    let upto = |end: &str, from: usize| rest[from..].find(end).map_or(rest.len(), |at| from + at + end.len());
    if rest.starts_with("//") {
        return rest.find('\n').unwrap_or(rest.len());
    }
    if rest.starts_with("/*") {
        return upto("*/", 2);
    }
    if rest.starts_with("'\\") {
        return upto("'", 3);
    }
    if rest.starts_with('\'') {
        // A lifetime has no closing quote behind its first letter.
        let mut chars = rest.char_indices().skip(2);
        return chars.next().filter(|(_, c)| *c == '\'').map_or(0, |(at, _)| at + 1);
    }
    if let Some(raw) = rest.strip_prefix('r') {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        let quote = 1 + hashes;
        return if rest[quote..].starts_with('"') {
            upto(&format!("\"{}", "#".repeat(hashes)), quote + 1)
        } else {
            0
        };
    }
    if rest.starts_with('"') { string_len(rest) } else { 0 }
}

fn string_len(rest: &str) -> usize {
    let mut escaped = false;
    for (at, c) in rest.char_indices().skip(1) {
        match c {
            '"' if !escaped => return at + 1,
            '\\' => escaped = !escaped,
            _ => escaped = false,
        }
    }
    rest.len()
}

/// The length of the `{ ... }` that `code` begins with; 1 if it begins with anything else.
pub(crate) fn block_len(code: &str) -> usize {
    let mut depth = 0_usize;
    for (at, c) in code.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            return at + 1;
        }
    }
    code.len()
}

/// The names between backticks.
pub(crate) fn in_backticks(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// The number of the line that contains `at`.
pub(crate) fn line_of(text: &str, at: usize) -> usize {
    text[..at].matches('\n').count() + 1
}

/// A file of the root folder; empty if it is not there.
pub(crate) fn page(path: &str) -> String {
    fs::read_to_string(tests::root().join(path)).unwrap_or_default()
}

/// Every file with this ending, in order of its path.
pub(crate) fn files(ending: &str) -> Vec<Source> {
    let mut paths = Vec::new();
    walk(tests::root(), &mut paths);
    paths.retain(|path| path.extension().is_some_and(|found| found == ending));
    paths.sort();
    let read = |path: &PathBuf| {
        let relative = path.strip_prefix(tests::root()).expect("the walk begins at the root");
        let parts: Vec<_> = relative.iter().map(|part| part.to_string_lossy()).collect();
        let text = fs::read_to_string(path).expect("source is UTF-8");
        Source { path: parts.join("/"), text }
    };
    paths.iter().map(read).collect()
}

fn walk(folder: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder of the tree") {
        let path = entry.expect("an entry of the tree").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() {
            let is_ours = !name.starts_with('.') && !["target", "kv-data"].contains(&name.as_str());
            if is_ours {
                walk(&path, paths);
            }
        } else {
            paths.push(path);
        }
    }
}

/// The packages of the workspace, as cargo sees them.
pub(crate) fn packages() -> Vec<Value> {
    let arguments = ["metadata", "--format-version", "1", "--no-deps", "--offline"];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(tests::root()).output();
    let output = output.expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo speaks JSON");
    metadata["packages"].as_array().expect("a list of packages").clone()
}

#[test]
fn comments_and_literals_are_no_code() {
    let text = r##"
let a = "a \" unsafe"; // unsafe
let b: &'static str = r#"un"safe"#; /* unsafe */ let c = ['"', '\'', 'é', '\\'];
let d = 1;
"##;
    let code = Source::new("a.rs", text).code();
    assert!(!code.contains("unsafe") && !code.contains("un"), "{code}");
    assert!(
        code.contains("&'static str") && code.contains("let c = [") && code.contains("let d = 1;"),
        "{code}"
    );
    assert_eq!(
        line_of(&code, code.find("let d").expect("it is code")),
        line_of(text, text.find("let d").expect("it is there"))
    );
}

#[test]
fn test_modules_are_left_out() {
    let text = "fn a() { b{} }\n#[cfg(test)]\nmod tests {\n    fn c() { {} }\n}\n#[cfg(test)]\nmod more;\nfn d() {}\n";
    let code = Source::new("a.rs", text).code_outside_tests();
    assert_eq!(code.split_whitespace().collect::<String>(), "fna(){b{}}fnd(){}");
}
