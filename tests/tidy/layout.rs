//! The layout of the workspace: ARCHITECTURE.md shows each directory, no crate outside of
//! `extensions/` needs an extension, and each crate is imported by its package name.

use std::path::Path;

use cargo_metadata::{Dependency, DependencyKind, Package};

use crate::assert_none;
use crate::tree::{packages, page, root};

/// The directories whose packages use quorate as a service would.
const USERS: [&str; 4] = ["extensions", "examples", "tests", "benches"];

/// Returns the directory of `package`, relative to the workspace root.
fn directory(package: &Package) -> &Path {
    let directory = package
        .manifest_path
        .parent()
        .expect("a manifest is a file");
    let relative = directory.as_std_path().strip_prefix(root());
    relative.expect("a package of the workspace")
}

/// Returns whether `dependency` makes the library of `package` depend on an extension.
fn is_core_using_extension(package: &Package, dependency: &Dependency) -> bool {
    let is_core = !USERS
        .iter()
        .any(|name| directory(package).starts_with(name));
    let extensions = root().join("extensions");
    let is_extension = dependency
        .path
        .as_ref()
        .is_some_and(|path| path.starts_with(&extensions));
    is_core && is_extension && dependency.kind != DependencyKind::Development
}

#[test]
fn core_crates_depend_on_no_extension() {
    let mut violations = Vec::new();
    for package in packages() {
        for dependency in &package.dependencies {
            if is_core_using_extension(&package, dependency) {
                violations.push(format!("{} uses {}", package.name, dependency.name));
            }
        }
    }
    assert_none(violations);
}

/// A user could not paste an example that names a crate differently.
#[test]
fn dependencies_keep_their_package_names() {
    let mut violations = Vec::new();
    for package in packages() {
        for dependency in &package.dependencies {
            if let Some(alias) = &dependency.rename {
                violations.push(format!(
                    "{} calls {} {alias}",
                    package.name, dependency.name
                ));
            }
        }
    }
    assert_none(violations);
}

#[test]
fn architecture_opens_with_every_directory() {
    let architecture = page("ARCHITECTURE.md");
    let tree = architecture.split("```").nth(1).unwrap_or_default();
    let shown: Vec<_> = tree
        .lines()
        .filter_map(|line| line.split_whitespace().next()?.strip_suffix('/'))
        .collect();
    let mut violations = Vec::new();
    for package in packages() {
        let directory = directory(&package);
        // The tree has a single line for all examples, and a single line for all tests.
        if directory.starts_with("examples") || directory.starts_with("tests") {
            continue;
        }
        let name = directory.file_name().unwrap_or("src".as_ref());
        if !shown.iter().any(|shown| name == *shown) {
            violations.push(format!("the tree lacks {}", directory.display()));
        }
    }
    assert_none(violations);
}
