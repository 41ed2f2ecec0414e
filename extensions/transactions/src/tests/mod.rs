//! Randomized tests of tables in the host simulator. The ignored tests run `QUORATE_SEEDS` seeds, starting at `QUORATE_SEED`. By default
//! the 3 `many_seeds` tests take about a minute of processor time together.

mod blind_writes;
mod bugs;
mod clients;
mod clocks;
mod faulty_route;
#[path = "../../../../tests/groups/files.rs"]
mod files;
mod history;
mod lagging;
mod model;
#[path = "../../../partitions/src/tests/nemesis.rs"]
mod nemesis;
mod scripted;
mod segment_rotation;
mod sweeping;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_partitions::{Map, Partition, Partitions};

use self::faulty_route::{Phase, Prank};
use self::nemesis::assert_all_occur;
use self::world::{Ground, Report, Scenario, World, simulate};

fn scenario(ground: Ground, seed: u64) -> Scenario {
    let clocks_lie = ground != Ground::Model && seed % 4 == 3;
    Scenario { ground, seed, is_bounded: seed % 2 == 1, is_hashed: seed % 5 == 2, clocks_lie }
}

fn lawful(scenario: Scenario) -> Report {
    simulate(scenario).unwrap_or_else(|breach| panic!("seed {}: {breach:?}", scenario.seed))
}

fn assert_busy(reports: &[Report]) {
    let (commits, runs) = (reports.iter().map(|report| report.commits).sum::<usize>(), reports.len());
    println!("{commits} commits in {runs} runs");
    assert!(commits >= 10 * runs, "{commits} commits in {runs} runs prove little");
}

fn all_laws_hold(ground: Ground, seeds: Range<u64>) {
    let mut reports = Vec::new();
    assert_all_occur(seeds, |seed| {
        let report = lawful(scenario(ground, seed));
        let troubles = report.troubles.clone();
        reports.push(report);
        troubles
    });
    assert_busy(&reports);
    let has_lost_a_home = reports.iter().any(|report| report.homes_killed > 0);
    assert!(reports.len() == 1 || has_lost_a_home, "no leader of a home has died amid a transaction");
}

fn all_laws_hold_on_the_model(seeds: Range<u64>) {
    let reports: Vec<Report> = seeds.map(|seed| lawful(scenario(Ground::Model, seed))).collect();
    assert_busy(&reports);
    let played: BTreeSet<_> = reports.iter().flat_map(|report| &report.pranks).collect();
    for pair in Phase::ALL.into_iter().flat_map(|phase| Prank::ALL.map(|prank| (phase, prank))) {
        assert!(reports.len() == 1 || played.contains(&pair), "{pair:?} has not occurred");
    }
}

/// Returns the seeds given by `QUORATE_SEED` and `QUORATE_SEEDS`; by default `0..count`.
fn more_seeds(count: u64) -> Range<u64> {
    let set = |name| std::env::var(name).ok().map(|number| number.parse().expect("a number"));
    let first = set("QUORATE_SEED").unwrap_or(0);
    first..first + set("QUORATE_SEEDS").unwrap_or(count)
}

#[test]
fn all_laws_hold_on_raft_under_faults_splits_and_moves() {
    all_laws_hold(Ground::Raft, 0..2);
}

#[test]
fn all_laws_hold_on_multi_paxos_under_faults_splits_and_moves() {
    all_laws_hold(Ground::MultiPaxos, 0..2);
}

#[test]
fn all_laws_hold_on_the_model_of_partitions() {
    all_laws_hold_on_the_model(0..12);
}

#[test]
fn all_laws_hold_while_both_halves_of_a_split_are_still_one_tablet() {
    for seed in more_seeds(6) {
        let mut world = World::new(scenario(Ground::Model, seed));
        [2, 6, 10].into_iter().for_each(|at| world.model.begin_split(&clients::key(at)));
        world.start_clients(8);
        world.nemesis(30);
        let commits = world.verdict().unwrap_or_else(|breach| panic!("seed {seed}: {breach:?}"));
        assert!(commits >= 10, "{commits} commits prove little");
    }
}

#[test]
fn all_laws_but_those_of_real_time_hold_when_clocks_leave_their_bounds() {
    let lying = |seed| Scenario { is_bounded: true, clocks_lie: true, ..Scenario::new(Ground::Model, seed) };
    let reports: Vec<Report> = more_seeds(2).map(lying).map(lawful).collect();
    assert_busy(&reports);
    assert!(reports.iter().all(|report| report.lies > 0), "no clock has left its bound");
}

#[test]
#[ignore = "computes for long"]
fn many_seeds_on_raft() {
    all_laws_hold(Ground::Raft, more_seeds(6));
}

#[test]
#[ignore = "computes for long"]
fn many_seeds_on_multi_paxos() {
    all_laws_hold(Ground::MultiPaxos, more_seeds(6));
}

#[test]
#[ignore = "computes for long"]
fn many_seeds_on_the_model() {
    all_laws_hold_on_the_model(more_seeds(100));
}

#[test]
fn one_seed_is_one_run() {
    let digest = || {
        let mut world = World::new(scenario(Ground::Raft, 0));
        world.start_clients(8);
        world.nemesis(4);
        world.sim.digest()
    };
    assert_eq!(digest(), digest());
}
