//! `cargo xtask size`: the size of each crate and of each page of the manual, beside its size in a
//! release.
//!
//! The report shows a reviewer how much a change has added. No step fails because of it.

mod manual;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result};
use cargo_metadata::camino::{Utf8Path, Utf8PathBuf};
use cargo_metadata::{MetadataCommand, Package};

use self::source::{Size, Source};
use crate::project::Project;

/// The commit of the last release, 0.1.3.
pub(crate) const LAST_RELEASE: &str = "df15470e";

const COLUMNS: [&str; 6] = [
    "product lines",
    "test lines",
    "public items",
    "hidden items",
    "options",
    "test binaries",
];

/// The sizes of a workspace's packages, by name.
type Sizes = BTreeMap<String, Size>;

/// Prints the sizes of the working tree, beside the sizes of the commit `base`.
pub(crate) fn report(project: &Project, base: &str) -> Result<()> {
    let directory = project.extract_commit(base)?;
    let base_root =
        Utf8Path::from_path(directory.path()).context("a temporary path is not UTF-8")?;

    let current = measure(project.root())?;
    let before = measure(base_root)?;
    println!(
        "Each cell has the size in the working tree, and in parentheses the size in {base}.\n"
    );
    print_row("crate", COLUMNS.map(String::from));
    let names: BTreeSet<&String> = current.keys().chain(before.keys()).collect();
    for name in names {
        let of = |sizes: &Sizes| sizes.get(name).copied().unwrap_or_default();
        print_row(name, cells(of(&current), of(&before)));
    }
    print_row("all", cells(total(&current), total(&before)));
    println!();
    manual::report(project.root(), base_root)
}

fn total(sizes: &Sizes) -> Size {
    let mut total = Size::default();
    for size in sizes.values() {
        total += *size;
    }
    total
}

fn cells(current: Size, before: Size) -> [String; 6] {
    let columns = |it: Size| {
        [
            it.product_lines,
            it.test_lines,
            it.public_items,
            it.hidden_items,
            it.options,
            it.test_binaries,
        ]
    };
    std::array::from_fn(|column| {
        format!("{} ({})", columns(current)[column], columns(before)[column])
    })
}

fn print_row(name: &str, cells: [String; 6]) {
    println!(
        "{name:<24}{}",
        cells.map(|cell| format!("{cell:>17}")).concat()
    );
}

/// Measures the packages of the workspace in `root`. A file belongs to the innermost package that
/// contains it.
fn measure(root: &Utf8Path) -> Result<Sizes> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let root = &metadata.workspace_root;
    let mut sources = BTreeMap::new();
    read_sources(root, &mut sources)?;
    let test_modules: Vec<Utf8PathBuf> = sources
        .iter()
        .flat_map(|(path, source)| source.test_modules(path))
        .collect();

    let mut sizes = Sizes::new();
    for package in &metadata.packages {
        let test_binaries = package.targets.iter().filter(|target| target.test).count();
        sizes.insert(
            package.name.to_string(),
            Size {
                test_binaries,
                ..Size::default()
            },
        );
    }
    for (path, source) in &sources {
        let containing = metadata
            .packages
            .iter()
            .filter(|package| path.starts_with(directory_of(package)));
        let Some(package) = containing.max_by_key(|package| directory_of(package).as_str().len())
        else {
            continue;
        };
        let is_in_tests = path
            .strip_prefix(root)?
            .iter()
            .any(|part| matches!(part, "tests" | "benches"));
        let is_test_module = test_modules
            .iter()
            .any(|module| path.with_extension("").starts_with(module));
        let size = if is_in_tests || is_test_module {
            source.size_as_tests()
        } else {
            source.size
        };
        *sizes.entry(package.name.to_string()).or_default() += size;
    }
    Ok(sizes)
}

fn directory_of(package: &Package) -> &Utf8Path {
    package
        .manifest_path
        .parent()
        .unwrap_or(&package.manifest_path)
}

/// Parses all Rust files below `directory`, except build output.
fn read_sources(directory: &Utf8Path, sources: &mut BTreeMap<Utf8PathBuf, Source>) -> Result<()> {
    for entry in directory.read_dir_utf8()? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            if entry.file_name() != "target" && !entry.file_name().starts_with('.') {
                read_sources(path, sources)?;
            }
        } else if path.extension() == Some("rs") {
            let source = Source::parse(&fs::read_to_string(path)?);
            sources.insert(
                path.to_owned(),
                source.with_context(|| format!("cannot parse {path}"))?,
            );
        }
    }
    Ok(())
}
