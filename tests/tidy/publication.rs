//! Rules for the packages that a release publishes. The step `packages` of the `full` tier builds
//! their archives.

use std::fs;

use cargo_metadata::{DependencyKind, Package};

use crate::assert_none;
use crate::pages::links;
use crate::tree::{Source, files, packages, page};

const LICENCES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];

/// The maximum number of keywords that crates.io accepts.
const KEYWORDS_MAX: usize = 5;

/// The texts that precede the path of a file that the compiler reads.
const INCLUDES: [&str; 3] = ["include!(\"", "include_bytes!(\"", "include_str!(\""];

/// The attributes of items that no user of an archive compiles.
const TEST_ONLY: [&str; 4] = [
    "#[cfg(test)]",
    "#[cfg(doctest)]",
    "#[cfg(all(test,",
    "#[cfg(all(doctest,",
];

fn published() -> Vec<Package> {
    let mut packages = packages();
    packages.retain(|package| package.publish.is_none());
    packages
}

fn published_named(name: &str) -> Package {
    let mut packages = published().into_iter();
    packages
        .find(|package| package.name.as_str() == name)
        .expect("a published package")
}

/// Reads a file by its path from the directory of `package`.
fn read(package: &Package, path: &str) -> Option<String> {
    fs::read_to_string(package.manifest_path.with_file_name(path)).ok()
}

/// Returns a violation for each crate of the workspace that `package` accepts in another version.
/// Dev-dependencies without a version are not published.
fn inexact_requirements(package: &Package) -> Vec<String> {
    let exact = format!("={}", package.version);
    let inexact = package.dependencies.iter().filter(|dependency| {
        let requirement = dependency.req.to_string();
        let is_removed = dependency.kind == DependencyKind::Development && requirement == "*";
        dependency.path.is_some() && !is_removed && requirement != exact
    });
    inexact
        .map(|dependency| {
            format!(
                "{}: must require {} as \"{exact}\"",
                package.name, dependency.name
            )
        })
        .collect()
}

/// Returns a violation for each licence file and each field of the manifest that `package` lacks.
fn missing_parts(package: &Package) -> Vec<String> {
    let manifest = read(package, "Cargo.toml").unwrap_or_default();
    let fields = [
        ("description", package.description.is_some()),
        ("license", package.license.is_some()),
        ("rust-version", package.rust_version.is_some()),
        ("readme", package.readme.is_some()),
        (
            "one to five keywords",
            (1..=KEYWORDS_MAX).contains(&package.keywords.len()),
        ),
        ("categories", !package.categories.is_empty()),
        ("include", manifest.contains("\ninclude")),
        (
            "targets for docs.rs",
            package.metadata["docs"]["rs"]["targets"].is_array(),
        ),
    ];
    let licences = LICENCES.map(|name| (name, read(package, name) == Some(page(name))));
    let parts = fields.into_iter().chain(licences);
    parts
        .filter(|(_, is_present)| !is_present)
        .map(|(part, _)| format!("{}: lacks {part}", package.name))
        .collect()
}

/// Returns the links of `readme` that would not work on crates.io: links to a file on docs.rs that
/// its package lacks, and relative links unless `is_relative_allowed`.
fn dead_links<'a>(
    readme: &'a str,
    published: &[Package],
    is_relative_allowed: bool,
) -> Vec<&'a str> {
    let works = |link: &str| {
        let on_docs_rs = link
            .strip_prefix("https://docs.rs/crate/")
            .and_then(|rest| rest.split_once("/latest/source/"));
        match on_docs_rs {
            Some((name, path)) => published
                .iter()
                .any(|package| package.name.as_str() == name && read(package, path).is_some()),
            None if link.contains(':') => link.starts_with("https://"),
            None => link.starts_with('#') || is_relative_allowed,
        }
    };
    links(readme).filter(|link| !works(link)).collect()
}

/// Returns the files outside of its package that `source` needs, except for tests. The path of
/// `source` is relative to the package.
fn outside_files(source: &Source) -> Vec<&str> {
    // Any string of a build script may be a path.
    let markers: &[&str] = if source.path == "build.rs" {
        &["\""]
    } else {
        &INCLUDES
    };
    let depth = source.path.matches('/').count();
    let mut paths = Vec::new();
    for paragraph in source.text.split("\n\n") {
        if TEST_ONLY.iter().any(|gate| paragraph.contains(gate)) {
            continue;
        }
        for marker in markers {
            let rests = paragraph.split(marker).skip(1);
            paths.extend(rests.filter_map(|rest| rest.split('"').next()));
        }
    }
    paths.retain(|path| path.split('/').take_while(|part| *part == "..").count() > depth);
    paths
}

#[test]
fn crates_require_each_other_exactly() {
    assert_none(published().iter().flat_map(inexact_requirements));
}

#[test]
fn every_package_has_licences_and_metadata() {
    assert_none(published().iter().flat_map(missing_parts));
}

#[test]
fn links_of_every_readme_work_on_crates_io() {
    let published = published();
    // crates.io resolves a relative link in the package's `repository`, and `no_link_is_broken`
    // checks its target. The workspace gets that address before the first publication.
    let has_address = page("Cargo.toml").contains("\nrepository = ");
    let mut violations = Vec::new();
    for package in &published {
        let is_relative_allowed = package.repository.is_some() || !has_address;
        let path = package.readme.as_ref().expect("a README");
        let readme = read(package, path.as_str()).expect("the README exists");
        for link in dead_links(&readme, &published, is_relative_allowed) {
            violations.push(format!(
                "{}: {path} links to {link}, which would not work on crates.io",
                package.name
            ));
        }
    }
    assert_none(violations);
}

#[test]
fn no_package_needs_files_outside_its_directory() {
    let sources = files("rs");
    let root = published_named("quorate").manifest_path.with_file_name("");
    let mut violations = Vec::new();
    for package in published() {
        let directory = package.manifest_path.with_file_name("");
        for source in sources.iter().filter(|source| !source.is_test()) {
            let absolute = root.join(&source.path);
            let Ok(path) = absolute.strip_prefix(&directory) else {
                continue;
            };
            if path.starts_with("src") || path.as_str() == "build.rs" {
                for file in outside_files(&Source::new(path.as_str(), &source.text)) {
                    violations.push(format!("{}: {file} is not in its package", source.path));
                }
            }
        }
    }
    assert_none(violations);
}

#[test]
fn inexact_requirement_and_missing_parts_are_reported() {
    let mut package = published_named("quorate-retry");
    package.version.major += 1;
    let expected = format!(
        "quorate-retry: must require quorate-consensus-api as \"={}\"",
        package.version
    );
    assert_eq!(inexact_requirements(&package), [expected]);

    package.keywords.clear();
    package.manifest_path = package.manifest_path.with_file_name("src/Cargo.toml");
    let expected = [
        "one to five keywords",
        "include",
        "LICENSE-APACHE",
        "LICENSE-MIT",
    ];
    assert_eq!(
        missing_parts(&package),
        expected.map(|part| format!("quorate-retry: lacks {part}"))
    );
}

#[test]
fn relative_link_and_link_to_missing_file_are_reported() {
    let docs_rs = "https://docs.rs/crate/quorate/latest/source";
    let missing = format!("{docs_rs}/MISSING.md");
    let readme = format!(
        "[a](../a.md) [b](#b) [c](https://example.org) [d]({docs_rs}/README.md) [e]({missing})"
    );
    let published = published();
    assert_eq!(
        dead_links(&readme, &published, false),
        ["../a.md", missing.as_str()]
    );
    assert_eq!(dead_links(&readme, &published, true), [missing.as_str()]);
}

#[test]
fn file_outside_of_package_is_reported() {
    let text = "include_str!(\"../a\");\ninclude_str!(\"../../b\");\n\n#[cfg(test)]\nconst C: &str = include_str!(\"../../c\");\n";
    assert_eq!(outside_files(&Source::new("src/lib.rs", text)), ["../../b"]);
    let script = Source::new("build.rs", "read(\"proto\"); read(\"../d\");");
    assert_eq!(outside_files(&script), ["../d"]);
}
