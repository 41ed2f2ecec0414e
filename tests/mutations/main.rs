//! Mutation tests: each seeded bug in the catalogue is enabled in turn, and some layer of tests
//! must detect it.
//!
//! By default only a sample runs. This command runs every layer against every bug, and writes the
//! results to `target/tmp/seeded-bugs.md`:
//!
//! ```sh
//! cargo test --profile proof --all-features --test mutations full_table -- --ignored
//! ```

mod alone;
mod catalogue;
mod degraded;
mod disks;
mod hosted;
mod incarnations;
#[cfg(feature = "file")]
mod older_copy;
mod services;
mod simulated;
mod table;
mod tested;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use catalogue::{ALL, named};

/// Bugs that are detected quickly, from every area: elections, replication, durability, reads,
/// snapshots and requests.
const SAMPLE: &[&str] = &[
    "raft/vote-before-sync",
    "raft/candidacy-before-sync",
    "raft/old-append-truncates",
    "raft/own-disk-taken-for-granted",
    "raft/read-before-an-own-entry",
    "paxos/promise-before-sync",
    "paxos/nothing-adopted",
    "paxos/ack-over-a-gap",
    "node/nothing-is-held-back",
    "node/snapshot-of-the-wrong-index",
    "node/unknown-proposed-again",
    "node/requests-never-expire",
];

#[test]
fn simulator_detects_sample_of_seeded_bugs() {
    std::panic::set_hook(Box::new(|_| {})); // the bugs are expected to fail assertions
    let escaped: Vec<_> = SAMPLE
        .iter()
        .filter(|name| simulated::search_seeds(named(name), 1, 100).caught == 0)
        .collect();
    assert!(escaped.is_empty(), "not found in 100 seeds: {escaped:?}");
}

#[test]
fn catalogue_matches_code() {
    let root = quorate_tests::root();
    let mut in_code = BTreeSet::new();
    for directory in [
        "consensus-api",
        "extensions/discovery",
        "support/engine",
        "support/net",
        "raft",
        "paxos",
        "node",
        "node/replica",
        "storage-file",
    ] {
        names_in(&root.join(directory).join("src"), &mut in_code);
    }
    let listed: BTreeSet<String> = ALL
        .iter()
        .map(|mutation| mutation.name.to_owned())
        .collect();
    assert_eq!(
        in_code, listed,
        "tests/mutations/catalogue.rs and the code differ"
    );
    assert!(ALL.is_sorted_by_key(|mutation| mutation.name));
    for name in table::LEFT_TO_TESTS {
        assert!(listed.contains(*name), "{name} is not in the catalogue");
    }
}

fn names_in(directory: &Path, names: &mut BTreeSet<String>) {
    for file in fs::read_dir(directory).expect("the source directory exists") {
        let path = file.expect("an entry").path();
        if path.is_dir() {
            names_in(&path, names);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("a source file");
            let code = text
                .lines()
                .filter(|line| !line.trim_start().starts_with("//"))
                .collect::<Vec<_>>()
                .join("\n");
            let found = code
                .split("mutated(\"")
                .skip(1)
                .filter_map(|rest| rest.split_once('"'));
            names.extend(found.map(|(name, _)| name.to_owned()));
        }
    }
}

#[test]
#[ignore = "builds and runs the tests of several crates"]
fn each_bug_is_detected_by_some_layer() {
    assert_eq!(table::undetected(), [""; 0]);
}

#[test]
#[ignore = "takes long: runs everything for every bug, and writes target/tmp/seeded-bugs.md"]
fn full_table_detects_every_bug() {
    table::write();
}
