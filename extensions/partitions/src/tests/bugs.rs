//! The seeded bugs of this crate. Each bug violates a property in a scripted test that passes
//! without the bug.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::properties::{self, Property};
use super::storages::{self, Disk, Memory};
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::Violations;
use super::{balancing, events, reports, scripted};
use super::{old_disks, recovery, restarts};
use crate::{mutation, planner};

/// A bug, the property that it violates, and the script that exposes it.
type Bug = (&'static str, Property, fn() -> Violations);

#[rustfmt::skip] // a table
const BUGS: &[Bug] = &[
    ("shard/reads-any-key", properties::LINEARIZABLE, || scripted::old_map(Raft)),
    ("shard/writes-any-key", properties::ONCE, || scripted::old_map(Raft)),
    ("shard/sealed-keys-served", properties::ONE_GROUP, || scripted::split_under_load(Raft)),
    ("shard/snapshot-without-the-half", properties::CONVERGES, || scripted::power_loss_with_sealed_half(Raft)),
    ("shard/retry-applied", properties::ONCE, storages::retries::<Memory>),
    ("shard/snapshot-without-responses", properties::ONCE, storages::retries::<Memory>),
    ("shard/responses-not-inherited", properties::ONCE, storages::retries::<Memory>),
    ("shard/buckets-not-stored", properties::ONCE, storages::retries::<Disk>),
    ("shard/expired-retry-applied", properties::ONCE, storages::expired_retry::<Memory>),
    ("shard/page-out-of-order", properties::ONCE, storages::split_with_lost_chunks::<Disk>),
    ("shard/fenced-after-a-write", properties::ONCE, storages::write_before_fence::<Disk>),
    ("shard/keys-not-inherited", properties::ONCE, events::splits_and_moves::<events::Memory>),
    ("shard/keys-not-inherited", properties::ONCE, events::restores::<events::Disk>),
    ("shard/origins-not-inherited", properties::EVENT_KEYS, events::splits_and_moves::<events::Disk>),
    ("shard/origins-not-inherited", properties::EVENT_KEYS, events::restores::<events::Memory>),
    ("shard/origins-not-bounded", properties::EVENT_KEYS, events::splits_and_moves::<events::Disk>),
    ("shard/origins-not-bounded", properties::EVENT_KEYS, events::restores::<events::Memory>),
    ("shard/any-event-delivered", properties::EVENTS_DELIVERED, events::slow_deliverer::<events::Memory>),
    ("shard/sealed-event-acknowledged", properties::EVENTS_DELIVERED, events::sealed_events::<events::Disk>),
    ("shard/copies-not-inherited", properties::EVENTS_DELIVERED, events::splits_and_moves::<events::Memory>),
    ("shard/uncopied-event-skipped", properties::EVENTS_DELIVERED, events::mistakes::wrong_key),
    ("shard/split-off-trusted", properties::EVENTS_DELIVERED, events::mistakes::taken_queue),
    ("shard/origin-not-renewed", properties::EVENTS_DELIVERED, events::mistakes::taken_empty_queue),
    ("shard/reused-number-accepted", properties::EVENT_KEYS, events::mistakes::kept_counter),
    ("reconciler/pages-trusted", properties::EVENTS_DELIVERED, events::mistakes::pages_without_events),
    ("export/sealed-half-skipped", properties::LINEARIZABLE, storages::export_of_sealed_half::<Memory>),
    ("map/old-range-kept", properties::ONE_PARTITION, || scripted::split_under_load(Raft)),
    ("rpc/duplicates-executed", properties::ONCE, || scripted::duplicates(Raft)),
    ("server/earlier-incarnation-forgotten", properties::ONCE, || scripted::duplicates(Raft)),
    ("restore/opened-before-all-are-loaded", properties::RESTORED_WHOLE, super::backups::interrupted_restore),
    ("router/unknown-outcome-repeated", properties::ONCE, || scripted::lost_response(Raft)),
    ("remote/unknown-outcome-repeated", properties::ONCE, super::remote_simulation::broken_connections),
    ("remote/acknowledged-too-early", properties::CONVERGES, super::remote_simulation::broken_connections),
    ("remote/unknown-outcome-forgotten", properties::ONCE, super::remote_simulation::lost_response_then_outage),
    ("replica-manager/new-group-bootstrapped-again", properties::VOTES, || scripted::power_loss_after_first_votes(Raft)),
    ("replica-manager/new-group-bootstrapped-again", properties::VOTES, || scripted::power_loss_after_first_votes(MultiPaxos)),
    ("reconciler/released-too-early", properties::CONVERGES, || scripted::split_under_load(Raft)),
    ("reconciler/old-replica-promoted", properties::LOG_RETAINED, scripted::late_map),
    ("reconciler/settled-at-once", properties::CONVERGES, || scripted::last_copy(Raft)),
    ("replica-manager/stale-map-removes-logs", properties::LOG_RETAINED, || restarts::restart_with_stale_map(Raft)),
    ("replica-manager/survivor-without-its-tail", properties::ONCE, || recovery::map_without_split(Raft)),
    ("replica-manager/survivor-without-its-tail", properties::ONCE, || recovery::map_without_split(MultiPaxos)),
    ("gossip/serves-before-asking", properties::FENCED, || recovery::returning_hosts(Raft)),
    ("rpc/any-lineage", properties::FENCED, || old_disks::moved_cluster(Raft)),
    ("rpc/any-lineage", properties::FENCED, || old_disks::recovered_cluster(Raft)),
    ("rpc/any-lineage", properties::FENCED, || old_disks::random_restore(Raft, 1)),
    ("recovery/least-advanced-survivor", properties::SURVIVES, || recovery::two_survivors(Raft)),
    ("recovery/stale-ranges-trusted", properties::CONVERGES, || recovery::map_without_split(Raft)),
    ("recovery/unknown-group-dropped", properties::ONCE, || recovery::map_without_split(Raft)),
    ("recovery/served-keys-copied", properties::ONE_GROUP, || recovery::lost_new_group(Raft)),
    ("planner/leaders-exchanged", properties::BALANCED, || balancing::rolling_restart(Raft)),
    ("planner/moves-in-progress-ignored", properties::MOVES_LIMITED, || balancing::new_host(Raft)),
    ("report/dead-voter-counted", properties::REPORTS_FAULTS, || reports::dead_hosts(Raft)),
];

/// The bugs that only the tests in `map::tests` and `rpc::tests` catch.
const BUGS_OF_THE_MAP: &[&str] = &["map/open-group-given-up", "rpc/token-reused"];

/// The bugs that only the tests in `storages::database` and `events::formats` catch.
const BUGS_OF_THE_DATABASE: &[&str] = &[
    "shard/read-during-release",
    "shard/old-acknowledgement-applied",
];

/// The bugs that only the tests in `storages::finalization` catch.
const BUGS_OF_UPGRADES: &[&str] = &["upgrade/transfer-not-pinned"];

/// `QUORATE_BUG` selects the bugs whose names contain its value.
#[test]
#[ignore = "takes long"]
fn seeded_bugs_violate_their_properties() {
    let selection = std::env::var("QUORATE_BUG").unwrap_or_default();
    for (bug, property, script) in BUGS.iter().filter(|bug| bug.0.contains(&selection)) {
        mutation::ON.set(Some(bug));
        let broken = script();
        mutation::ON.set(None);
        assert!(
            broken.contains_key(property),
            "with {bug}, \"{property}\" holds; broken: {:?}",
            broken.keys()
        );
    }
}

#[test]
fn bug_list_covers_all_properties_and_mutations() {
    assert_eq!(
        BUGS.iter().map(|bug| bug.1).collect::<BTreeSet<_>>(),
        properties::ALL.into()
    );
    let mut in_code = BTreeSet::new();
    collect_bug_names(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &mut in_code,
    );
    let listed = BUGS
        .iter()
        .map(|bug| &bug.0)
        .chain(BUGS_OF_THE_MAP)
        .chain(BUGS_OF_THE_DATABASE)
        .chain(BUGS_OF_UPGRADES)
        .chain(planner::tests::properties::BUGS.iter().map(|bug| &bug.0));
    assert_eq!(in_code, listed.map(|bug| (*bug).to_owned()).collect());
}

fn collect_bug_names(directory: &Path, names: &mut BTreeSet<String>) {
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().path())
    {
        if path.is_dir() {
            collect_bug_names(&path, names);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let found = text
                .split("mutated(\"")
                .skip(1)
                .filter_map(|rest| rest.split_once('"'));
            names.extend(found.map(|(name, _)| name.to_owned()));
        }
    }
}
