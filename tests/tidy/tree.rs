//! The files and the packages of the workspace.

use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{MetadataCommand, Package};
use proc_macro2::TokenTree;

use crate::tokens;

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

    /// The tokens of the file, without documentation and tests.
    pub(crate) fn tokens(&self) -> Vec<TokenTree> {
        tokens::outside_tests(&self.text)
    }
}

/// The root directory of the workspace.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this package is tests/tidy")
}

/// The names between backticks.
pub(crate) fn in_backticks(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// A file of the root folder; empty if it is not there.
pub(crate) fn page(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_default()
}

/// Every file with this ending, in order of its path.
pub(crate) fn files(ending: &str) -> Vec<Source> {
    let mut paths = Vec::new();
    walk(root(), &mut paths);
    paths.retain(|path| path.extension().is_some_and(|found| found == ending));
    paths.sort();
    let read = |path: &PathBuf| {
        let relative = path.strip_prefix(root()).expect("the walk begins at the root");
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
pub(crate) fn packages() -> Vec<Package> {
    MetadataCommand::new().current_dir(root()).no_deps().exec().expect("cargo reads the manifests").packages
}
