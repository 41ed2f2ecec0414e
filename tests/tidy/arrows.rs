//! Which crate may lean on which. The parts meet through the traits of `consensus-api`, never each other.

use serde_json::Value;

use crate::assert_none;
use crate::tree::{Source, files, packages};

/// A package, what of ours it may use, and what of ours its tests may use besides.
const ARROWS: [(&str, &[&str], &[&str]); 16] = [
    ("quorate-consensus-api", &[], &["quorate-testkit"]),
    ("quorate-raft", &["quorate-consensus-api"], &["quorate-testkit"]),
    ("quorate-paxos", &["quorate-consensus-api"], &["quorate-testkit"]),
    ("quorate-registers", &["quorate-consensus-api", "quorate-paxos", "quorate-node"], &[]),
    ("quorate-credentials", &["quorate-consensus-api"], &[]),
    ("quorate-transport-tcp", &["quorate-consensus-api", "quorate-credentials"], &["quorate-testkit"]),
    ("quorate-storage-file", &["quorate-consensus-api"], &["quorate-testkit"]),
    ("quorate-node", &["quorate-consensus-api"], &["quorate-testkit"]),
    (
        "quorate-client",
        &["quorate-consensus-api", "quorate-credentials", "quorate-node"],
        &["quorate-testkit"],
    ),
    (
        "quorate-coordination",
        &["quorate-consensus-api", "quorate-node"],
        &["quorate", "quorate-paxos", "quorate-storage-file", "quorate-testkit"],
    ),
    ("quorate-discovery", &["quorate-consensus-api", "quorate-credentials", "quorate-node"], &["quorate"]),
    (
        "quorate-partitions",
        &["quorate-consensus-api", "quorate-node"],
        &["quorate", "quorate-storage-file", "quorate-testkit"],
    ),
    (
        "quorate-transactions",
        &["quorate-consensus-api", "quorate-node", "quorate-partitions"],
        &["quorate", "quorate-storage-file", "quorate-testkit"],
    ),
    ("quorate-status-page", &["quorate-consensus-api", "quorate-node"], &[]),
    ("quorate-testkit", &["quorate-consensus-api", "quorate-node"], &[]),
    (
        "quorate",
        &[
            "quorate-consensus-api",
            "quorate-raft",
            "quorate-paxos",
            "quorate-registers",
            "quorate-transport-tcp",
            "quorate-storage-file",
            "quorate-node",
            "quorate-client",
        ],
        // Of the manual, and of the example kv.
        &[
            "quorate-coordination",
            "quorate-discovery",
            "quorate-partitions",
            "quorate-status-page",
            "quorate-transactions",
        ],
    ),
];

/// Programs, tests and measurements: no crate builds on them, so they may use all of ours.
const LEAVES: [&str; 10] = [
    "quorate-tests",
    "unified",
    "benches",
    "examples",
    "quorate-kv",
    "quorate-cli",
    "quorate-etcd",
    "http-service",
    "disk-state",
    "bank",
];

fn name(value: &Value) -> &str {
    value["name"].as_str().unwrap_or_default()
}

fn arrow_complaints(package: &Value) -> Vec<String> {
    if LEAVES.contains(&name(package)) {
        return Vec::new();
    }
    let Some((_, uses, tests_use)) = ARROWS.iter().find(|(of, ..)| *of == name(package)) else {
        return vec![format!("{}: a new crate; say in ARROWS what it may use", name(package))];
    };
    let dependencies = package["dependencies"].as_array().into_iter().flatten();
    let ours = dependencies.filter(|dependency| ARROWS.iter().any(|(of, ..)| *of == name(dependency)));
    let complaint = |dependency: &Value| {
        let in_tests = dependency["kind"] == "dev";
        let may = uses.contains(&name(dependency)) || (in_tests && tests_use.contains(&name(dependency)));
        // A package that is published finds the others by version. What tests need besides is not published with it.
        let has_version = dependency["req"] != "*";
        if !may {
            return Some(format!("{} must not use {}", name(package), name(dependency)));
        }
        (has_version == in_tests).then(|| {
            let how = if in_tests { "without" } else { "with" };
            format!("{} must name {} {how} a version", name(package), name(dependency))
        })
    };
    ours.filter_map(complaint).collect()
}

/// The testkit depends on these two, so their own `src` would see two copies of their types.
fn testkit_complaint(source: &Source) -> Option<String> {
    let below = source.path.starts_with("consensus-api/src/") || source.path.starts_with("node/src/");
    let names_it = source.code().contains("testkit");
    (below && names_it).then(|| format!("{}: uses the testkit; only tests/ beside src may", source.path))
}

/// A service that uses `quorate` alone can set only what it exports.
fn facade_complaints(source: &Source, facade: &str) -> Vec<String> {
    let word = |c: char| c.is_alphanumeric() || c == '_';
    let code = source.code_outside_tests();
    let declared = code.split("options! {").skip(1).filter_map(|after| {
        let (_, named) = after.split_once("pub struct ")?;
        named.split(|c| !word(c)).next()
    });
    let missing = declared.filter(|options| !facade.split(|c| !word(c)).any(|known| known == *options));
    missing.map(|options| format!("{}: src/lib.rs does not export {options}", source.path)).collect()
}

#[test]
fn all_that_can_be_set_is_exported_by_the_facade() {
    let files = files("rs");
    let facade = files.iter().find(|source| source.path == "src/lib.rs").expect("it is there").code();
    // What is built on the framework has options of its own.
    let parts = files.iter().filter(|source| !source.path.starts_with("extensions/"));
    assert_none(parts.flat_map(|source| facade_complaints(source, &facade)));

    let options = Source::new("client/src/config.rs", "options! {\n    pub struct ClientConfig {}\n}");
    assert_eq!(facade_complaints(&options, "pub use client::ClientConfigs;").len(), 1);
    assert!(facade_complaints(&options, "pub use client::{Client, ClientConfig};").is_empty());
}

#[test]
fn no_arrow_runs_back_or_sideways() {
    assert_none(packages().iter().flat_map(arrow_complaints));
}

#[test]
fn every_crate_of_the_table_exists() {
    let packages = packages();
    let missing = ARROWS.iter().filter(|(of, ..)| !packages.iter().any(|package| name(package) == *of));
    assert_none(missing.map(|(of, ..)| format!("{of} is in ARROWS but not in the workspace")));
}

#[test]
fn what_the_testkit_builds_on_uses_it_from_its_tests_folder_only() {
    assert_none(files("rs").iter().filter_map(testkit_complaint));
}

#[test]
fn a_wrong_arrow_is_complained_about() {
    let package = |of: &str, on: &str, kind: Option<&str>, req: &str| {
        let dependency = serde_json::json!({ "name": on, "kind": kind, "req": req, "path": "/there" });
        arrow_complaints(&serde_json::json!({ "name": of, "dependencies": [dependency] }))
    };
    let sideways = package("quorate-raft", "quorate-paxos", Some("dev"), "*");
    assert_eq!(sideways, ["quorate-raft must not use quorate-paxos"]);
    let back = package("quorate-consensus-api", "quorate-node", None, "*");
    assert_eq!(back, ["quorate-consensus-api must not use quorate-node"]);
    let not_in_tests = package("quorate-node", "quorate-testkit", None, "*");
    assert_eq!(not_in_tests, ["quorate-node must not use quorate-testkit"]);
    let versioned = package("quorate-raft", "quorate-testkit", Some("dev"), "^1");
    assert_eq!(versioned, ["quorate-raft must name quorate-testkit without a version"]);
    let unversioned = package("quorate-raft", "quorate-consensus-api", None, "*");
    assert_eq!(unversioned, ["quorate-raft must name quorate-consensus-api with a version"]);
    assert_eq!(package("quorate-gossip", "serde", None, "^1").len(), 1);
    assert!(package("quorate-raft", "quorate-testkit", Some("dev"), "*").is_empty());
    assert!(package("quorate-raft", "tokio", None, "^1").is_empty());

    let inside = Source::new("node/src/replica.rs", "use testkit::Cluster;");
    assert!(testkit_complaint(&inside).is_some());
    let beside = Source::new("node/tests/replica.rs", "use testkit::Cluster;");
    assert!(testkit_complaint(&beside).is_none());
}
