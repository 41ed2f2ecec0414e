//! The allowed dependencies between crates. Engines, storage and transports interact only through
//! the traits of `consensus-api`.

use std::path::Path;

use cargo_metadata::DependencyKind;
use proc_macro2::{TokenStream, TokenTree};

use crate::assert_none;
use crate::tokens::{contains, inside, is, sequences};
use crate::tree::{Source, files, packages, root};

/// For each package: its name, its allowed workspace dependencies, and its additional allowed
/// dev-dependencies.
const ALLOWED: &[(&str, &[&str], &[&str])] = &[
    ("quorate-lock", &[], &[]),
    ("quorate-mutation", &[], &[]),
    ("quorate-text", &[], &[]),
    ("quorate-memory", &[], &[]),
    ("quorate-serde-check", &[], &[]),
    ("quorate-consensus-api", &[], &["quorate-testkit"]),
    ("quorate-engine", &["quorate-consensus-api"], &[]),
    ("quorate-options", &["quorate-consensus-api"], &[]),
    ("quorate-retry", &["quorate-consensus-api"], &[]),
    (
        "quorate-raft",
        &["quorate-consensus-api", "quorate-engine"],
        &["quorate-testkit"],
    ),
    (
        "quorate-paxos",
        &["quorate-consensus-api", "quorate-engine"],
        &["quorate-testkit"],
    ),
    (
        "quorate-registers",
        &["quorate-consensus-api", "quorate-paxos", "quorate-node"],
        &[],
    ),
    ("quorate-net", &["quorate-consensus-api"], &[]),
    (
        "quorate-transport-tcp",
        &["quorate-consensus-api", "quorate-net"],
        &["quorate-testkit"],
    ),
    ("quorate-durable", &[], &[]),
    // Only the feature `tool` uses `quorate-program`.
    (
        "quorate-storage-file",
        &[
            "quorate-consensus-api",
            "quorate-durable",
            "quorate-program",
        ],
        &["quorate-testkit"],
    ),
    ("quorate-replica", &["quorate-consensus-api"], &[]),
    (
        "quorate-node",
        &[
            "quorate-consensus-api",
            "quorate-durable",
            "quorate-replica",
        ],
        &["quorate-testkit"],
    ),
    (
        "quorate-client",
        &["quorate-consensus-api", "quorate-net", "quorate-node"],
        &["quorate-testkit"],
    ),
    (
        "quorate-coordination",
        &["quorate-consensus-api", "quorate-node"],
        &["quorate-paxos", "quorate-storage-file", "quorate-testkit"],
    ),
    (
        "quorate-discovery",
        &[
            "quorate-consensus-api",
            "quorate-net",
            "quorate-durable",
            "quorate-node",
            "quorate-storage-file",
        ],
        &[],
    ),
    (
        "quorate-partitions",
        &[
            "quorate-client",
            "quorate-consensus-api",
            "quorate-durable",
            "quorate-net",
            "quorate-node",
        ],
        &["quorate-storage-file", "quorate-testkit"],
    ),
    (
        "quorate-partitions-testkit",
        &[
            "quorate-consensus-api",
            "quorate-node",
            "quorate-partitions",
            "quorate-testkit",
        ],
        &["quorate-redb"],
    ),
    (
        "quorate-transactions",
        &[
            "quorate-client",
            "quorate-consensus-api",
            "quorate-node",
            "quorate-partitions",
        ],
        &["quorate-load", "quorate-storage-file", "quorate-testkit"],
    ),
    (
        "quorate-redb",
        &[
            "quorate-consensus-api",
            "quorate-durable",
            "quorate-node",
            "quorate-partitions",
        ],
        &["quorate-testkit"],
    ),
    ("quorate-load", &[], &[]),
    // Only the feature `credentials` uses `quorate-durable`.
    (
        "quorate-program",
        &["quorate-consensus-api", "quorate-durable"],
        &[],
    ),
    (
        "quorate-status-page",
        &[
            "quorate-consensus-api",
            "quorate-net",
            "quorate-node",
            "quorate-partitions",
        ],
        &[],
    ),
    (
        "quorate-testkit",
        &["quorate-consensus-api", "quorate-node"],
        &[],
    ),
    (
        "quorate",
        &[
            "quorate-consensus-api",
            "quorate-engine",
            "quorate-raft",
            "quorate-paxos",
            "quorate-registers",
            "quorate-transport-tcp",
            "quorate-durable",
            "quorate-storage-file",
            "quorate-node",
            "quorate-client",
        ],
        // For the manual and the kv example.
        &[
            "quorate-coordination",
            "quorate-discovery",
            "quorate-partitions",
            "quorate-status-page",
            "quorate-testkit",
            "quorate-transactions",
        ],
    ),
];

/// The small crates of `support/` that any crate may use. Cargo rejects a cycle among them.
const COMMON: [&str; 7] = [
    "quorate-lock",
    "quorate-mutation",
    "quorate-options",
    "quorate-retry",
    "quorate-serde-check",
    "quorate-memory",
    "quorate-text",
];

/// Programs, tests and benchmarks. No crate builds on them, so they may depend on any workspace
/// crate.
const LEAVES: [&str; 23] = [
    "quorate-tests",
    "released",
    "tidy",
    "nemesis",
    "xtask",
    "benches",
    "interfaces",
    "quorate-network",
    "quorate-test-base",
    "examples",
    "quorate-kv",
    "quorate-cli",
    "quorate-service",
    "quorate-etcd",
    "reminders",
    "grpc-service",
    "http-service",
    "own-port",
    "disk-state",
    "disk-partitions",
    "bank",
    "carts",
    "replicated-sqlite",
];

/// The pure crates, and the third-party crates for I/O and randomness that they must not use.
/// `clippy.toml` has the corresponding items of the standard library.
const PURE: [&str; 5] = [
    "quorate-consensus-api",
    "quorate-engine",
    "quorate-raft",
    "quorate-paxos",
    "quorate-replica",
];
const IMPURE: [&str; 3] = ["tokio", "rand", "getrandom"];

fn dependency_violation(
    package: &str,
    dependency: &str,
    kind: DependencyKind,
    has_version: bool,
) -> Option<String> {
    if LEAVES.contains(&package) {
        return None;
    }
    let Some((_, uses, tests_use)) = ALLOWED.iter().find(|(name, ..)| *name == package) else {
        return Some(format!(
            "{package}: a new crate; list its dependencies in `ALLOWED`"
        ));
    };
    let in_tests = kind == DependencyKind::Development;
    let forbidden = format!("{package} must not use {dependency}");
    if !ALLOWED.iter().any(|(name, ..)| *name == dependency) {
        let is_pure = PURE.contains(&package) || COMMON.contains(&package);
        return (!in_tests && is_pure && IMPURE.contains(&dependency)).then_some(forbidden);
    }
    let is_allowed = uses.contains(&dependency) || COMMON.contains(&dependency);
    // The examples of the API documentation import from the facade, as a service does.
    let is_allowed_in_tests = tests_use.contains(&dependency) || dependency == "quorate";
    if !(is_allowed || (in_tests && is_allowed_in_tests)) {
        return Some(forbidden);
    }
    // A published package needs versions for its dependencies. Dev-dependencies without a version
    // are not published.
    (has_version == in_tests).then(|| {
        let how = if in_tests { "without" } else { "with" };
        format!("{package} must name {dependency} {how} a version")
    })
}

/// Rejects the testkit in `src` of `consensus-api` and `node`. The testkit depends on both, so unit
/// tests would see two copies of their types.
fn testkit_violation(source: &Source) -> Option<String> {
    let below =
        source.path.starts_with("consensus-api/src/") || source.path.starts_with("node/src/");
    let uses_testkit = || {
        contains(
            &source
                .text
                .parse()
                .into_iter()
                .flat_map(TokenStream::into_iter)
                .collect::<Vec<_>>(),
            "quorate_testkit",
        )
    };
    (below && uses_testkit()).then(|| {
        format!(
            "{}: uses the testkit; only tests/ beside src may",
            source.path
        )
    })
}

/// Returns a violation if `user` is the manifest of an extension, and `used` is in `benches/`. Both paths
/// are relative to the workspace root.
fn benches_violation(user: &Path, used: &Path) -> Option<String> {
    if !user.starts_with("extensions") {
        return None;
    }
    if !used.starts_with("benches") {
        return None;
    }
    Some(format!(
        "{} uses {}; move what both need to tests/",
        user.display(),
        used.display()
    ))
}

/// Returns a violation for each `options!` struct in `source` that the facade does not export.
/// Users of `quorate` could not set it.
fn facade_violations(source: &Source, facade: &[TokenTree]) -> Vec<String> {
    let sequences = sequences(&source.tokens());
    let calls = sequences.iter().flat_map(|tokens| tokens.windows(3));
    let bodies = calls
        .filter(|call| is(&call[0], "options") && is(&call[1], "!"))
        .filter_map(|call| inside(&call[2]));
    let declared = bodies.filter_map(|body| {
        Some(
            body.windows(3)
                .find(|item| is(&item[0], "pub") && is(&item[1], "struct"))?[2]
                .to_string(),
        )
    });
    let missing = declared.filter(|options| !contains(facade, options));
    missing
        .map(|options| format!("{}: src/config.rs does not export {options}", source.path))
        .collect()
}

#[test]
fn facade_exports_every_config() {
    let files = files("rs");
    let facade = files
        .iter()
        .find(|source| source.path == "src/config.rs")
        .expect("src/config.rs exists")
        .tokens();
    // Extensions export their own options.
    let parts = files
        .iter()
        .filter(|source| !source.path.starts_with("extensions/"));
    assert_none(parts.flat_map(|source| facade_violations(source, &facade)));

    let options = Source::new(
        "node/client/src/config.rs",
        "options! {\n    pub struct ClientConfig {}\n}",
    );
    let violations_with =
        |facade| facade_violations(&options, &Source::new("src/lib.rs", facade).tokens());
    assert_eq!(violations_with("pub use client::ClientConfigs;").len(), 1);
    assert_eq!(
        violations_with("pub use client::{Client, ClientConfig};"),
        [""; 0]
    );
}

#[test]
fn crate_dependencies_are_allowed() {
    assert_none(packages().iter().flat_map(|package| {
        let dependencies = package.dependencies.iter();
        dependencies.filter_map(|on| {
            dependency_violation(
                &package.name,
                &on.name,
                on.kind,
                !on.req.comparators.is_empty(),
            )
        })
    }));
}

#[test]
fn every_crate_of_the_table_exists() {
    let packages = packages();
    let missing = ALLOWED
        .iter()
        .filter(|(name, ..)| !packages.iter().any(|package| package.name == *name));
    assert_none(
        missing.map(|(name, ..)| format!("{name} is in `ALLOWED` but not in the workspace")),
    );
}

#[test]
fn dependencies_of_testkit_use_it_only_in_integration_tests() {
    assert_none(files("rs").iter().filter_map(testkit_violation));
}

#[test]
fn extensions_use_nothing_of_benches() {
    let relative = |path: &Path| {
        path.strip_prefix(root())
            .expect("a path in the workspace")
            .to_owned()
    };
    let mut violations = Vec::new();
    for package in packages() {
        let manifest = relative(package.manifest_path.as_std_path());
        let dependencies = package
            .dependencies
            .iter()
            .filter_map(|dependency| dependency.path.as_ref());
        let targets = package.targets.iter().map(|target| &target.src_path);
        for used in dependencies.chain(targets) {
            violations.extend(benches_violation(&manifest, &relative(used.as_std_path())));
        }
    }
    assert_none(violations);
}

#[test]
fn extension_that_uses_benches_is_reported() {
    let is_reported = |user, used| benches_violation(Path::new(user), Path::new(used)).is_some();
    assert!(is_reported("extensions/kv/Cargo.toml", "benches/network"));
    assert!(!is_reported(
        "extensions/kv/Cargo.toml",
        "extensions/kv/benches/main.rs"
    ));
    assert!(!is_reported("benches/Cargo.toml", "benches/shared/mod.rs"));
}

#[test]
fn forbidden_dependency_is_reported() {
    use DependencyKind::{Development, Normal};
    for (package, dependency, kind, has_version, expected) in [
        (
            "quorate-raft",
            "quorate-paxos",
            Development,
            false,
            "must not use quorate-paxos",
        ),
        (
            "quorate-consensus-api",
            "quorate-node",
            Normal,
            false,
            "must not use quorate-node",
        ),
        (
            "quorate-node",
            "quorate-testkit",
            Normal,
            false,
            "must not use quorate-testkit",
        ),
        ("quorate-raft", "tokio", Normal, true, "must not use tokio"),
        (
            "quorate-raft",
            "quorate-testkit",
            Development,
            true,
            "without a version",
        ),
        (
            "quorate-raft",
            "quorate-consensus-api",
            Normal,
            false,
            "with a version",
        ),
        ("quorate-gossip", "serde", Normal, true, "a new crate"),
    ] {
        let found = dependency_violation(package, dependency, kind, has_version);
        assert!(
            found.as_ref().is_some_and(|found| found.contains(expected)),
            "{found:?}"
        );
    }
    assert_eq!(
        dependency_violation("quorate-raft", "quorate-testkit", Development, false),
        None
    );
    assert_eq!(
        dependency_violation("quorate-node", "tokio", Normal, true),
        None
    );

    let inside = Source::new("node/src/replica.rs", "use quorate_testkit::Cluster;");
    assert!(testkit_violation(&inside).is_some());
    let beside = Source::new("node/tests/replica.rs", "use quorate_testkit::Cluster;");
    assert!(testkit_violation(&beside).is_none());
}
