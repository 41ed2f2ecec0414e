//! Randomized tests of tables in the host simulator. `QUORATE_SEEDS=7..8` selects the seeds of the
//! ignored tests. By default the three `many_seeds` tests take about a minute of processor time.

mod backups;
mod blind_writes;
mod bugs;
mod clients;
mod clocks;
mod contention;
mod faulty_route;
mod get_many;
mod history;
mod lagging;
mod lock_recovery;
mod memory;
mod model;
mod progress;
mod remote;
mod restore_slips;
mod scans;
mod scripted;
mod segment_rotation;
mod sweeping;
pub(crate) mod trace;
mod turn_host;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_tests::simulation::nemesis::assert_all_occur;

use self::faulty_route::{CommandFault, Mechanism, Phase};
use self::world::{Backend, Report, Scenario, World, simulate};

fn scenario(backend: Backend, seed: u64) -> Scenario {
    let clocks_exceed_bound = backend != Backend::Model && seed % 4 == 3;
    let is_bounded = seed % 2 == 1;
    let is_hashed = seed % 5 == 2;
    let retention_bytes_max = (seed % 3 == 1).then_some(8 << 10);
    Scenario {
        is_bounded,
        is_hashed,
        clocks_exceed_bound,
        retention_bytes_max,
        remote_tables: if seed % 4 >= 2 { 3 } else { 0 },
        ..Scenario::new(backend, seed)
    }
}

fn run_checked(scenario: Scenario) -> Report {
    simulate(scenario).unwrap_or_else(|violation| panic!("seed {}: {violation:?}", scenario.seed))
}

fn assert_enough_commits(reports: &[Report]) {
    let commits = reports.iter().map(|report| report.commits).sum::<usize>();
    let runs = reports.len();
    println!("{commits} commits in {runs} runs");
    assert!(
        commits >= 10 * runs,
        "{commits} commits in {runs} runs are too few"
    );
}

fn check_properties(backend: Backend, seeds: Range<u64>) {
    let mut reports = Vec::new();
    assert_all_occur(seeds, |seed| {
        let report = run_checked(scenario(backend, seed));
        let fault_kinds = report.fault_kinds.clone();
        reports.push(report);
        fault_kinds
    });
    assert_enough_commits(&reports);
    let has_killed_a_primary = reports.iter().any(|report| report.primaries_killed > 0);
    assert!(
        reports.len() == 1 || has_killed_a_primary,
        "no leader of a primary was killed during a transaction"
    );
}

fn check_properties_on_model(seeds: Range<u64>) {
    let reports: Vec<Report> = seeds
        .map(|seed| run_checked(scenario(Backend::Model, seed)))
        .collect();
    assert_enough_commits(&reports);
    let injected: BTreeSet<_> = reports
        .iter()
        .flat_map(|report| &report.command_faults)
        .collect();
    for pair in Phase::ALL
        .into_iter()
        .flat_map(|phase| CommandFault::ALL.map(|fault| (phase, fault)))
    {
        assert!(
            reports.len() == 1 || injected.contains(&pair),
            "{pair:?} has not occurred"
        );
    }
    for mechanism in Mechanism::ALL {
        let is_reached = reports
            .iter()
            .any(|report| report.mechanisms.contains(&mechanism));
        assert!(
            reports.len() == 1 || is_reached,
            "{mechanism:?} was not reached"
        );
    }
}

/// Returns the seeds in `QUORATE_SEEDS`, or `0..count` if the variable is not set.
fn more_seeds(count: u64) -> Range<u64> {
    quorate_testkit::requested_seeds().unwrap_or(0..count)
}

#[test]
fn random_faults_on_raft_keep_properties() {
    check_properties(Backend::Raft, 0..2);
}

#[test]
#[ignore = "takes long"]
fn random_faults_on_multi_paxos_keep_properties() {
    check_properties(Backend::MultiPaxos, 0..2);
}

#[test]
fn random_faults_on_model_keep_properties() {
    check_properties_on_model(0..16);
}

#[test]
fn split_halves_in_one_tablet_keep_properties() {
    for seed in more_seeds(6) {
        let mut world = World::new(scenario(Backend::Model, seed));
        [2, 6, 10]
            .into_iter()
            .for_each(|at| world.model.begin_split(&clients::key(at)));
        world.start_clients(8);
        world.run_with_faults(30);
        let commits = world
            .finish_and_check()
            .unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        assert!(commits >= 10, "{commits} commits are too few");
    }
}

#[test]
fn clocks_beyond_bound_keep_properties_except_real_time() {
    let exceeding = |seed| Scenario {
        is_bounded: true,
        clocks_exceed_bound: true,
        ..Scenario::new(Backend::Model, seed)
    };
    let reports: Vec<Report> = more_seeds(2).map(exceeding).map(run_checked).collect();
    assert_enough_commits(&reports);
    assert!(
        reports.iter().all(|report| report.bound_violations > 0),
        "no clock has left its bound"
    );
}

#[test]
#[ignore = "computes for long"]
fn many_seeds_on_raft() {
    check_properties(Backend::Raft, more_seeds(6));
}

#[test]
#[ignore = "computes for long"]
fn many_seeds_on_multi_paxos() {
    check_properties(Backend::MultiPaxos, more_seeds(6));
}

#[test]
#[ignore = "computes for long"]
fn many_seeds_on_paxos() {
    check_properties(Backend::Paxos, more_seeds(6));
}

#[test]
#[ignore = "computes for long"]
fn many_seeds_on_the_model() {
    check_properties_on_model(more_seeds(100));
}

#[test]
fn simulation_same_seed_gives_same_digest() {
    let digest = || {
        let mut world = World::new(scenario(Backend::Raft, 0));
        world.start_clients(8);
        world.run_with_faults(4);
        world.sim.digest()
    };
    assert_eq!(digest(), digest());
}
