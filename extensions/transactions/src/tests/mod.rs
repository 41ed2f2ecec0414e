//! Tables in the simulator of hosts. The ignored tests try `QUORATE_SEEDS` seeds, from `QUORATE_SEED` on.

mod bugs;
mod clients;
mod clocks;
#[path = "../../../../tests/groups/files.rs"]
mod files;
mod history;
mod mischief;
mod model;
mod stories;
mod sweeping;
mod world;

use std::ops::Range;

use self::world::{Ground, Scenario, World, simulate};

fn scenario(ground: Ground, seed: u64) -> Scenario {
    Scenario { ground, seed, is_bounded: seed % 2 == 1, is_hashed: seed % 5 == 2 }
}

fn all_laws_hold(ground: Ground, seeds: Range<u64>) {
    let run =
        |seed| simulate(scenario(ground, seed)).unwrap_or_else(|breach| panic!("seed {seed}: {breach:?}"));
    let (commits, runs) = (seeds.clone().map(run).sum::<usize>(), seeds.count());
    println!("{ground:?}: {commits} commits in {runs} runs");
    assert!(commits >= 10 * runs, "{commits} commits in {runs} runs prove little");
}

/// Those that `QUORATE_SEED` and `QUORATE_SEEDS` ask for.
fn more_seeds(count: u64) -> Range<u64> {
    let set = |name| std::env::var(name).ok().map(|number| number.parse().expect("a number"));
    let first = set("QUORATE_SEED").unwrap_or(0);
    first..first + set("QUORATE_SEEDS").unwrap_or(count)
}

#[test]
fn all_laws_hold_on_raft_under_faults_splits_and_moves() {
    all_laws_hold(Ground::Raft, 0..1);
}

#[test]
fn all_laws_hold_on_multi_paxos_under_faults_splits_and_moves() {
    all_laws_hold(Ground::MultiPaxos, 1..2);
}

#[test]
fn all_laws_hold_on_the_model_of_partitions() {
    all_laws_hold(Ground::Model, 0..12);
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
    all_laws_hold(Ground::Model, more_seeds(100));
}

#[test]
fn one_seed_is_one_run() {
    let digest = || {
        let mut world = World::new(scenario(Ground::Raft, 0));
        world.start_clients(8);
        world.storm(4);
        world.sim.digest()
    };
    assert_eq!(digest(), digest());
}
