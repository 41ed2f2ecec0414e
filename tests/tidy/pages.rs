//! Checks that the documentation matches the code: crate-level docs, features, dependencies, and
//! links.

use crate::assert_none;
use crate::tree::{Source, files, packages, page, root};

/// The table of contents of the manual.
const INDEX: &str = "docs/SUMMARY.md";

/// The minimum length of the crate-level docs, which state the crate's scope and layout.
const FRONT_PAGE_LINES_MIN: usize = 15;

/// The maximum length of `examples/counter.rs`.
const COUNTER_LINES_MAX: usize = 40;

/// The maximum length of `extensions/cli/examples/service.rs`, without comments and blank lines.
const SERVICE_LINES_MAX: usize = 80;

fn front_page(text: &str) -> impl Iterator<Item = &str> {
    text.lines().take_while(|line| line.starts_with("//!"))
}

fn front_page_violation(source: &Source) -> Option<String> {
    let lines = front_page(&source.text).count();
    let is_front = source.path.ends_with("src/lib.rs") && !source.is_test();
    let holds_something = lines < source.text.lines().count();
    (is_front && holds_something && lines < FRONT_PAGE_LINES_MIN).then(|| {
        format!(
            "{}: a front page of {lines} lines, at least {FRONT_PAGE_LINES_MIN}",
            source.path
        )
    })
}

fn feature_violations(features: &[String], lib: &str) -> Vec<String> {
    let documented =
        |feature: &str| front_page(lib).any(|line| line.contains(&format!("`{feature}`")));
    let missing = features
        .iter()
        .filter(|feature| *feature != "default" && !documented(feature));
    missing
        .map(|feature| format!("src/lib.rs: the feature `{feature}` is not on the front page"))
        .collect()
}

/// Returns the names under `[workspace.dependencies]` that are not path dependencies.
fn third_parties(manifest: &str) -> Vec<&str> {
    let section = manifest
        .lines()
        .skip_while(|line| *line != "[workspace.dependencies]")
        .skip(1);
    let lines = section
        .take_while(|line| !line.starts_with('['))
        .filter(|line| !line.contains("path = "));
    lines
        .filter_map(|line| line.split_once(" = ").map(|(name, _)| name))
        .collect()
}

fn unjustified(manifest: &str, contributing: &str) -> Vec<String> {
    let names = third_parties(manifest).into_iter();
    let unjustified = names.filter(|name| !contributing.contains(&format!("`{name}`")));
    unjustified
        .map(|name| format!("CONTRIBUTING.md: `{name}` is used but not justified"))
        .collect()
}

/// Returns a violation for each workspace dependency that no member uses, and for each used
/// dependency that the workspace does not list.
fn stray_dependencies(manifest: &str, used: &[String]) -> Vec<String> {
    let listed = third_parties(manifest);
    let unused = listed
        .iter()
        .filter(|name| !used.iter().any(|used| used == *name));
    let unused =
        unused.map(|name| format!("Cargo.toml: `{name}` is listed for all but used by none"));
    let unlisted = used.iter().filter(|name| !listed.contains(&name.as_str()));
    let unlisted =
        unlisted.map(|name| format!("Cargo.toml: `{name}` belongs under [workspace.dependencies]"));
    unused.chain(unlisted).collect()
}

/// Returns a violation for each page of `docs/` that the index does not list. The book contains
/// only the listed pages.
fn unlisted_pages(paths: &[String], index: &str) -> Vec<String> {
    let pages = paths
        .iter()
        .filter(|path| *path != INDEX)
        .filter_map(|path| path.strip_prefix("docs/"));
    let unlisted = pages.filter(|page| !index.contains(&format!("]({page})")));
    unlisted
        .map(|page| format!("{INDEX} does not list {page}"))
        .collect()
}

/// Returns a violation for each page of `docs/` that `source` mentions and that does not exist.
fn missing_pages(source: &Source, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mentions = source
        .text
        .split("docs/")
        .skip(1)
        .filter_map(|rest| rest.split_once(".md"));
    let names = mentions.map(|(name, _)| name).filter(|name| {
        name.chars()
            .all(|c| c.is_alphanumeric() || "-/".contains(c))
    });
    let missing = names
        .map(|name| format!("docs/{name}.md"))
        .filter(|path| !exists(path));
    missing
        .map(|path| format!("{}: mentions {path}, which is not there", source.path))
        .collect()
}

/// Returns the lines of a page that are outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// Returns the anchors of a page's headings, as git hosts and mdBook derive them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    prose(text)
        .filter(|line| line.starts_with('#'))
        .map(|heading| {
            let title = heading
                .trim_start_matches('#')
                .trim()
                .to_lowercase()
                .replace(' ', "-");
            title
                .chars()
                .filter(|c| c.is_alphanumeric() || "-_".contains(*c))
                .collect()
        })
}

/// Returns the targets of a page's links and images.
pub(crate) fn links(text: &str) -> impl Iterator<Item = &str> {
    let inline = prose(text).flat_map(|line| line.split("](").skip(1));
    let inline = inline.filter_map(|rest| rest.split(')').next());
    let defined = prose(text).filter_map(|line| line.strip_prefix('[')?.split_once("]: "));
    inline.chain(defined.map(|(_, target)| target))
}

/// Returns a violation for each link in `page` to a local file or a heading that does not exist.
/// `read` returns the text of a file.
fn broken_links(page: &Source, read: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let directory = page
        .path
        .rsplit_once('/')
        .map_or(String::new(), |(directory, _)| format!("{directory}/"));
    let targets = links(&page.text).filter(|target| !target.contains(':'));
    let broken = targets.filter(|target| {
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let text = if path.is_empty() {
            Some(page.text.clone())
        } else {
            read(&format!("{directory}{path}"))
        };
        text.is_none_or(|text| !anchor.is_empty() && !anchors(&text).any(|found| found == anchor))
    });
    broken
        .map(|target| format!("{}: links to {target}, which is not there", page.path))
        .collect()
}

/// Returns a violation if `page` is in `docs/`, and has Rust code that no doctest of `sources`
/// compiles.
fn uncompiled_code(page: &Source, sources: &[Source]) -> Option<String> {
    let name = page.path.strip_prefix("docs/")?.strip_suffix(".md")?;
    let blocks: Vec<&str> = page
        .text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("```rust"))
        .collect();
    if blocks
        .iter()
        .any(|attributes| attributes.contains("ignore"))
    {
        return Some(format!(
            "{}: has a Rust block with `ignore`; make it compile, with `no_run`",
            page.path
        ));
    }
    let path = format!("/docs/{name}.md\")");
    let in_list = format!(" \"{name}\",");
    let includes = |source: &Source| {
        source.text.lines().any(|line| match source.path.as_str() {
            "src/manual.rs" => line.ends_with(&in_list),
            _ => line.contains("doc = include_str!(") && line.contains(&path),
        })
    };
    (!blocks.is_empty() && !sources.iter().any(includes)).then(|| {
        format!(
            "{}: no doctest compiles its Rust code; include the page under `#[cfg(doctest)]`",
            page.path
        )
    })
}

/// Returns the names of all third-party crates that members use, without duplicates.
fn used_third_parties() -> Vec<String> {
    let dependencies = packages()
        .into_iter()
        .flat_map(|package| package.dependencies);
    let mut names: Vec<String> = dependencies
        .filter(|of| of.path.is_none())
        .map(|of| of.name)
        .collect();
    names.sort();
    names.dedup();
    names
}

#[test]
fn every_crate_has_a_front_page() {
    assert_none(files("rs").iter().filter_map(front_page_violation));
}

#[test]
fn every_feature_is_on_the_front_page() {
    let packages = packages();
    let library = packages
        .iter()
        .find(|package| package.name == "quorate")
        .expect("the root package");
    let features: Vec<String> = library.features.keys().cloned().collect();
    assert_none(feature_violations(&features, &page("src/lib.rs")));
}

#[test]
fn every_dependency_is_justified() {
    assert_none(unjustified(&page("Cargo.toml"), &page("CONTRIBUTING.md")));
}

#[test]
fn every_dependency_is_listed_once_and_used() {
    assert_none(stray_dependencies(
        &page("Cargo.toml"),
        &used_third_parties(),
    ));
}

#[test]
fn every_page_of_docs_is_in_the_index() {
    let paths: Vec<String> = files("md").into_iter().map(|page| page.path).collect();
    assert_none(unlisted_pages(&paths, &page(INDEX)));
}

#[test]
fn no_link_is_broken() {
    let read = |path: &str| exists(path).then(|| page(path));
    assert_none(files("md").iter().flat_map(|page| broken_links(page, read)));
}

#[test]
fn rust_code_of_every_page_is_compiled() {
    let sources = files("rs");
    assert_none(
        files("md")
            .iter()
            .filter_map(|page| uncompiled_code(page, &sources)),
    );
}

#[test]
fn pages_mentioned_in_sources_exist() {
    let sources = files("rs");
    let product = sources.iter().filter(|source| !source.is_test());
    assert_none(product.flat_map(|source| missing_pages(source, exists)));
}

#[test]
fn readme_matches_counter_example() {
    let counter = page("examples/counter.rs");
    assert!(
        counter.lines().count() <= COUNTER_LINES_MAX,
        "the smallest program has grown"
    );
    assert!(
        page("README.md").contains(&format!("```rust\n{counter}```")),
        "README.md shows another counter"
    );
}

#[test]
fn tutorial_matches_service_example() {
    let example = page("examples/counter_service.rs");
    let (_, program) = example.split_once("\n\n").expect("a module comment");
    assert!(
        page("docs/getting-started.md").contains(&format!("```rust,no_run\n{program}```")),
        "docs/getting-started.md shows another program"
    );
}

#[test]
fn service_example_is_short() {
    let service = page("extensions/cli/examples/service.rs");
    let code = service
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("//"));
    assert!(
        code.count() <= SERVICE_LINES_MAX,
        "make the interface shorter, not the lines"
    );
}

fn exists(path: &str) -> bool {
    root().join(path).exists()
}

#[test]
fn crate_without_front_page_is_reported() {
    let line = "//! In short.\n";
    let code = "mod a;\n";
    let short = format!("{line}{code}");
    assert!(front_page_violation(&Source::new("node/src/lib.rs", &short)).is_some());
    assert!(front_page_violation(&Source::new("src/lib.rs", &short)).is_some());
    assert!(front_page_violation(&Source::new("src/lib.rs", &(line.repeat(20) + code))).is_none());
    assert!(front_page_violation(&Source::new("src/local.rs", &short)).is_none());
    assert!(
        front_page_violation(&Source::new("src/lib.rs", line)).is_none(),
        "a crate that holds nothing yet"
    );
}

#[test]
fn undocumented_feature_is_reported() {
    let features = ["default", "raft", "tls"].map(String::from);
    let found = feature_violations(
        &features,
        "//! * `raft`: the engine\nfn tls() {} // `tls`\n",
    );
    assert_eq!(
        found,
        ["src/lib.rs: the feature `tls` is not on the front page"]
    );
}

#[test]
fn unjustified_unused_or_unlisted_dependency_is_reported() {
    let manifest = "[workspace.dependencies]\nraft = { path = \"raft\" }\n# why\nbytes = \"1\"\ntokio = \"1\"\n[lints]\nx = 1\n";
    let found = unjustified(manifest, "| `bytes` | shared buffers |");
    assert_eq!(
        found,
        ["CONTRIBUTING.md: `tokio` is used but not justified"]
    );
    let found = stray_dependencies(manifest, &["bytes", "serde"].map(String::from));
    let expected = [
        "Cargo.toml: `tokio` is listed for all but used by none",
        "Cargo.toml: `serde` belongs under [workspace.dependencies]",
    ];
    assert_eq!(found, expected);
}

#[test]
fn unlisted_page_and_broken_link_are_reported() {
    let paths = ["README.md", INDEX, "docs/a.md", "docs/dev/a.md"].map(String::from);
    assert_eq!(
        unlisted_pages(&paths, "- [A](a.md)"),
        ["docs/SUMMARY.md does not list dev/a.md"]
    );
    let text = "# Here\n[a](a.md#the-x_y) [b] [c](#here) [d](https://example.org/d.md) [e](a.md#code) [f](#there)\n\n[b]: b.md";
    let read =
        |path: &str| (path == "docs/a.md").then(|| "## The `X_y`?\n```sh\n# code\n```".to_owned());
    let expected = ["a.md#code", "#there", "b.md"]
        .map(|to| format!("docs/index.md: links to {to}, which is not there"));
    assert_eq!(
        broken_links(&Source::new("docs/index.md", text), read),
        expected
    );
    let source = Source::new("src/lib.rs", "//! See `docs/a.md`, docs/b.md and docs/.\n");
    let found = missing_pages(&source, |path| path == "docs/a.md");
    assert_eq!(
        found,
        ["src/lib.rs: mentions docs/b.md, which is not there"]
    );
}

#[test]
fn ignored_or_untested_rust_block_is_reported() {
    let sources = [
        Source::new("src/manual.rs", "    a \"a\",\n"),
        Source::new(
            "c/src/lib.rs",
            "#[doc = include_str!(\"../../docs/c.md\")]\n",
        ),
    ];
    let is_reported = |name: &str, block: &str| {
        uncompiled_code(&Source::new(&format!("docs/{name}.md"), block), &sources).is_some()
    };
    assert!(
        !is_reported("a", "```rust,no_run")
            && !is_reported("c", "```rust")
            && !is_reported("d", "```sh")
    );
    assert!(
        is_reported("a", "```rust,ignore")
            && is_reported("b", "```rust")
            && is_reported("d", "  ```rust")
    );
}
