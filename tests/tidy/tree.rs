//! The files and the packages of the workspace.

use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{MetadataCommand, Package};
use proc_macro2::TokenTree;

use crate::tokens;

/// A text file of the workspace.
pub(crate) struct Source {
    /// The path relative to the workspace root, with `/` as the separator.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Source {
    pub(crate) fn new(path: &str, text: &str) -> Self {
        Self {
            path: path.into(),
            text: text.into(),
        }
    }

    /// Returns true if the file defines a function called `name`.
    pub(crate) fn has_function(&self, name: &str) -> bool {
        ["(", "<"]
            .iter()
            .any(|behind| self.text.contains(&format!("fn {name}{behind}")))
    }

    /// Returns true if the file contains only tests or benchmarks.
    pub(crate) fn is_test(&self) -> bool {
        self.path
            .split('/')
            .any(|part| matches!(part, "tests" | "benches" | "tests.rs"))
    }

    /// Returns the tokens of the file, without documentation and tests.
    pub(crate) fn tokens(&self) -> Vec<TokenTree> {
        tokens::outside_tests(&self.text)
    }
}

/// Returns the root directory of the workspace.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this package is tests/tidy")
}

/// Returns the spans of `text` that are in backticks.
pub(crate) fn in_backticks(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// Reads a file by its path from the workspace root. Returns an empty string if the file is
/// missing.
pub(crate) fn page(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_default()
}

/// Reads all files with the extension `ending`, sorted by path.
pub(crate) fn files(ending: &str) -> Vec<Source> {
    let mut paths = Vec::new();
    walk(root(), &mut paths);
    paths.retain(|path| path.extension().is_some_and(|found| found == ending));
    paths.sort();
    let read = |path: &PathBuf| {
        let relative = path
            .strip_prefix(root())
            .expect("the walk begins at the root");
        let parts: Vec<_> = relative.iter().map(|part| part.to_string_lossy()).collect();
        let text = fs::read_to_string(path).expect("source is UTF-8");
        Source {
            path: parts.join("/"),
            text,
        }
    };
    paths.iter().map(read).collect()
}

fn walk(directory: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("a readable directory") {
        let path = entry.expect("an entry of the tree").path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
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

/// Returns the packages of the workspace, from `cargo metadata`.
pub(crate) fn packages() -> Vec<Package> {
    MetadataCommand::new()
        .current_dir(root())
        .no_deps()
        .exec()
        .expect("cargo reads the manifests")
        .packages
}
