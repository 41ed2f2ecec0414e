//! Tests of partitions in the host simulator: with random faults here, and with scripted faults in
//! `scripted`. `hosts` runs in real time.
//!
//! These are unit tests, because only unit tests can switch the seeded bugs on. `QUORATE_SEEDS=100`
//! runs more seeds, `QUORATE_SEEDS=7..8` runs one seed, and `QUORATE_TELL=1` prints the events.

mod actors;
mod backups;
mod balancing;
mod bugs;
mod changed_types;
mod copies;
mod disasters;
mod events;
mod hosts;
mod indexes;
mod leaderless;
mod old_disks;
mod old_members;
mod overload;
pub(crate) mod properties;
mod recovery;
mod redundancy;
mod remote;
mod remote_simulation;
mod reports;
mod restarts;
mod retries;
mod scans;
mod scripted;
mod slow_replicas;
mod sockets;
mod storages;
pub(crate) mod table;
mod votes;
mod world;

use std::ops::Range;

use quorate_tests::simulation::nemesis::{FaultKinds, assert_all_occur};

use self::world::TestEngine::{MultiPaxos, Paxos, Raft};
use self::world::{ClusterSpec, SECOND, TestEngine, Violations, World};

/// Returns the seeds in `QUORATE_SEEDS`, or `usual` if the variable is not set.
pub(crate) fn seeds(usual: Range<u64>) -> Range<u64> {
    quorate_testkit::requested_seeds().unwrap_or(usual)
}

#[track_caller]
fn assert_no_violation(what: impl std::fmt::Display, violations: Violations) {
    if let Some((property, details)) = violations.first_key_value() {
        panic!("{what}: \"{property}\" is broken: {details}");
    }
}

/// Runs five hosts with clients, operators and random faults. Host 5 joins later. Every third seed
/// uses hash partitions.
fn run_nemesis(engine: TestEngine, seed: u64, seconds: u32) -> (World, FaultKinds) {
    let slots = (seed % 3 == 2).then_some(3);
    let mut world = World::new(
        engine,
        seed,
        ClusterSpec {
            first_hosts: 4,
            slots,
            has_operators: true,
            ..ClusterSpec::busy(5)
        },
    );
    world
        .sim
        .spawn(1, async |actor, _| actor.partitions.add_host(5, "").await);
    let occurred = world.run_with_faults(seconds * SECOND, |_| ());
    (world, occurred)
}

fn check_random_faults(engine: TestEngine, seeds: Range<u64>) {
    let mut acknowledged = 0;
    let mut splits = 0;
    let mut moves = 0;
    assert_all_occur(seeds.clone(), |seed| {
        let (mut world, occurred) = run_nemesis(engine, seed, 20);
        assert_no_violation(format_args!("seed {seed}"), world.finish());
        let map = world.map(1);
        acknowledged += world.history().acknowledged();
        splits += map
            .partitions()
            .iter()
            .skip(1)
            .filter(|partition| partition.span.range().is_some())
            .count();
        moves += world.history().moved_groups();
        occurred
    });
    println!(
        "{acknowledged} writes were acknowledged, {splits} ranges split, {moves} groups moved"
    );
    assert!(
        seeds.count() == 1 || (acknowledged > 50 && splits > 0 && moves > 0),
        "too few writes, splits or moves have occurred"
    );
}

#[test]
fn random_faults_on_raft_keep_properties() {
    check_random_faults(Raft, seeds(0..2));
}

#[test]
fn random_faults_on_multi_paxos_keep_properties() {
    check_random_faults(MultiPaxos, seeds(0..2));
}

/// Takes about a minute in the test profile. `QUORATE_SEEDS` sets a higher number of seeds.
#[test]
#[ignore = "takes long"]
fn many_seeds_keep_properties() {
    check_random_faults(Raft, seeds(0..6));
    check_random_faults(MultiPaxos, seeds(0..6));
    scripted::power_fails_amid_splits(&[Raft, MultiPaxos, Paxos], seeds(0..48));
}

#[test]
#[ignore = "takes long"]
fn many_seeds_on_paxos_keep_properties() {
    check_random_faults(Paxos, seeds(0..6));
}

#[test]
fn simulation_same_seed_gives_same_digest() {
    assert_eq!(
        run_nemesis(Raft, 1, 5).0.sim.digest(),
        run_nemesis(Raft, 1, 5).0.sim.digest()
    );
}
