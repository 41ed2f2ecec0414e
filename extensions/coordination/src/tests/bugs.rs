//! Mutation tests: each property, checked alone, must detect its seeded bugs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate::Raft;
use quorate_consensus_api::Engine;
use quorate_paxos::Paxos;

use super::properties::{self, Property};
use super::service::Service;
use super::{LOG_TIME_JUMPS, SEEDS_MAX, options, run_of};
use crate::mutation;

/// Rows of a property, the name of a seeded bug that violates it, and a description of the bug.
#[rustfmt::skip] // a table
const BUGS: &[(Property, &str, &str)] = &[
    (properties::RESPONSES, "store/conditions-ignored", "a transaction succeeds regardless of its conditions"),
    (properties::STATES, "store/snapshot-detaches-keys", "after a restore, leases have no keys"),
    (properties::READS, "store/snapshot-of-the-newest-keys", "a snapshot begins its history with the newest keys"),
    (properties::REAL_TIME, "store/revision-before-the-change", "a transaction responds with the revision before its own"),
    (properties::FILTER, "watch/whole-revision-shown", "a watch gets the changes of other keys in the same revision"),
    (properties::ORDERED, "watch/newest-first", "the queue of a watch is a stack"),
    (properties::UNIQUE, "watch/history-read-twice", "a watch that is behind reads its last revision again"),
    (properties::ATOMIC, "watch/revision-cut-short", "a watch gets two changes at most"),
    (properties::RELIABLE, "watch/full-queue-dropped", "a slow watch loses its queued changes"),
    (properties::RELIABLE, "watch/snapshot-skipped", "a watch skips the changes in a snapshot"),
    (properties::RELIABLE, "watch/compaction-unnoticed", "a watch skips compacted changes without an error"),
    (properties::RESUMABLE, "watch/begins-at-once", "a watch from a later revision gets earlier ones"),
    (properties::BOOKMARKABLE, "watch/progress-overtakes", "progress is announced while changes wait in the queue"),
    (properties::PREVIOUS, "store/snapshot-without-previous", "after a restore, puts in the history look like creations"),
    (properties::COMPACTED, "watch/refused-at-the-compaction", "a watch from the oldest revision left is refused"),
    (properties::WOKEN, "watch/nobody-woken", "a change is queued, but the watcher is not woken"),
    (properties::NOT_EARLY, "lease/renewal-not-counted", "a renewal succeeds, but does not extend the lease"),
    (properties::NOT_EARLY, "lease/no-slack", "a wait that began before the renewal shortens the lease"),
    (properties::NOT_EARLY, "lease/log-time-counts", "jumps of log time move the lease clock"),
    (properties::LOST_FIRST, "lease/counted-from-the-answer", "a holder counts from the response to its renewal"),
    (properties::ENDS, "lease/wait-begins-at-each-look", "no member ever advances the lease clock"),
];

/// Returns the first seed for which `property`, checked alone, detects `bug`.
fn find_detecting_seed<E: Engine>(
    property: Property,
    bug: &'static str,
    mut seeds: impl Iterator<Item = u64>,
) -> Option<u64> {
    mutation::ON.set(Some(bug));
    let caught = seeds.find(|seed| {
        // The simulator's own checkers are slow and do not cover the store. The "answers" checker
        // runs only at the end.
        let mut run = run_of(*seed)
            .watched_by("answers")
            .serving(Service::new(*seed, Some(property)));
        run.go_with::<E>(|_| options::<E>())
            .is_err_and(|failed| failed.0.property == property)
    });
    mutation::ON.set(None);
    caught
}

#[test]
#[ignore = "takes long"]
fn each_property_alone_detects_its_seeded_bugs() {
    for (property, bug, description) in BUGS {
        // Seeds that are equal modulo 4 have the same fault profile.
        let seeds_with_profile_of = |first: u64| (first..).step_by(4).take(SEEDS_MAX as usize);
        let caught = match *bug {
            "lease/log-time-counts" => {
                find_detecting_seed::<Paxos>(property, bug, seeds_with_profile_of(LOG_TIME_JUMPS))
            }
            _ if bug.contains("snapshot") => {
                find_detecting_seed::<Raft>(property, bug, seeds_with_profile_of(2))
            }
            _ => find_detecting_seed::<Raft>(property, bug, 0..SEEDS_MAX),
        };
        println!("{bug}: seed {caught:?}");
        assert!(
            caught.is_some(),
            "{description} ({bug}), and \"{property}\" holds"
        );
    }
}

#[test]
fn bug_table_covers_all_properties_and_seeded_bugs() {
    assert_eq!(
        BUGS.iter().map(|row| row.0).collect::<BTreeSet<_>>(),
        properties::ALL.into()
    );
    let mut in_code = BTreeSet::new();
    collect_bug_names(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &mut in_code,
    );
    assert_eq!(in_code, BUGS.iter().map(|row| row.1.to_owned()).collect());
}

fn collect_bug_names(directory: &Path, names: &mut BTreeSet<String>) {
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().path())
    {
        if path.is_dir() {
            collect_bug_names(&path, names);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let found = text
                .split("mutated(\"")
                .skip(1)
                .filter_map(|rest| rest.split_once('"'));
            names.extend(found.map(|(name, _)| name.to_owned()));
        }
    }
}
