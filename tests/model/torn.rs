//! Members that have lost their last write, which a quorum had acknowledged.

use std::time::Duration;

use quorate::engine::Engine;
use quorate_consensus_api::{Index, LostTail, NodeId};
use quorate_testkit::protocol::{Cluster, EngineDisk};
use quorate_testkit::workbench::{Bounds, Workbench};

use crate::{bounds, explore};

/// Time for several elections.
const LONG: Duration = Duration::from_secs(10);

/// Returns a cluster whose last entry is committed on nodes 1 and 2, and lost on node 2 in a power
/// failure. Also returns the entry's index.
fn damaged<E: Engine>(is_identified: bool) -> (Cluster<E>, Index) {
    let mut cluster = Cluster::<E>::new(3);
    cluster.run(LONG);
    cluster.write(1);
    cluster.write_without(1, 1, &[3]);
    let index = Index(cluster.last(1));
    assert_eq!(cluster.commit(1), index.0);
    let mut image = cluster.member(2).disk.durable().clone();
    let tail = image.cut(index).expect("node 2 has the entry");
    image.set_lost_tail(Some(if is_identified {
        tail
    } else {
        LostTail::UNKNOWN
    }));
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.member_mut(2).disk = EngineDisk::of(image);
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.drop_all();
    (cluster, index)
}

/// Gives `id` a torn write that was never acknowledged.
fn tear<E: Engine>(cluster: &mut Cluster<E>, id: u64) {
    let mut image = cluster.member(id).disk.durable().clone();
    image.set_lost_tail(Some(LostTail::UNKNOWN));
    cluster.member_mut(id).disk = EngineDisk::of(image);
    cluster.restart(id);
}

/// Returns whether a new entry is committed without the members in `lost`. The cluster checks that
/// no committed entry changes.
fn commits_without<E: Engine>(cluster: &mut Cluster<E>, lost: &[u64]) -> bool {
    cluster.run_without(LONG, lost);
    let proposer = cluster.leader().filter(|id| !lost.contains(id));
    let proposal = cluster.propose(proposer.unwrap_or(2));
    cluster.run_without(LONG, lost);
    let mut committed = cluster.committed.values();
    committed.any(|entry| entry.proposal == proposal)
}

fn cluster_waits_for_the_only_intact_copy<E: Engine>() {
    for is_identified in [false, true] {
        let (mut cluster, index) = damaged::<E>(is_identified);
        assert!(!commits_without(&mut cluster, &[1]));
        cluster.read(3, 1);
        cluster.run_without(LONG, &[1]);
        assert!(!matches!(cluster.answer(3, 1), Some(Ok(_))));
        cluster.run(LONG);
        assert!(commits_without(&mut cluster, &[]));
        assert!(cluster.commit(2) > index.0);
    }
}

fn torn_vote_counts_for_a_log_that_covers_the_tail<E: Engine>() {
    let (mut cluster, _) = damaged::<E>(true);
    assert!(commits_without(&mut cluster, &[3]));
    let (mut cluster, _) = damaged::<E>(false);
    assert!(!commits_without(&mut cluster, &[3]));
}

fn members_that_are_all_torn_recover_together<E: Engine>() {
    let (mut cluster, _) = damaged::<E>(false);
    tear(&mut cluster, 1);
    tear(&mut cluster, 3);
    assert!(commits_without(&mut cluster, &[]));
}

fn accepted_loss_ends_the_wait<E: Engine>() {
    let mut cluster = Cluster::<E>::new(3);
    cluster.run(LONG);
    cluster.write(1);
    cluster.crash(1);
    tear(&mut cluster, 2);
    assert!(!commits_without(&mut cluster, &[1]));
    let engine = cluster.member_mut(2).engine.as_mut();
    engine.expect("node 2 runs").forget_lost_tail();
    assert!(commits_without(&mut cluster, &[1]));
}

/// Returns the start and the bounds of a search in which the members without the entry campaign,
/// propose and read.
fn search_of<E: Engine>(is_identified: bool) -> (Workbench<E>, Bounds) {
    let (mut cluster, _) = damaged::<E>(is_identified);
    if !E::CAPABILITIES.leader {
        // A member proposes only once it has heard of a quorum.
        cluster.fire_timer(2);
        cluster.fire_timer(3);
        cluster.settle_without(&[1]);
    }
    let candidates: &[u64] = if E::CAPABILITIES.leader { &[3] } else { &[] };
    let bounds = Bounds {
        reads_max: 1,
        ..bounds(candidates, cluster.round(3) + 1, 0)
    };
    cluster.wait_long();
    let mut start = Workbench::from(cluster);
    start.sync_at_once = true;
    (start, bounds)
}

fn damaged_last_write_keeps_invariants<E: Engine>() {
    for is_identified in [false, true] {
        let (start, mut bounds) = search_of::<E>(is_identified);
        if E::CAPABILITIES.leader {
            bounds.timeouts = [2, 3].into_iter().map(NodeId).collect();
        }
        explore("a damaged last write", &start, bounds);
    }
}

#[cfg(feature = "__mutations")]
fn search_finds_torn_vote_that_counts<E: Engine>() {
    use quorate_mutation::mutate;
    use quorate_testkit::workbench::{Search, search};

    for bug in ["quorum/torn-vote-counts", "quorum/any-tail-covered"] {
        let (start, bounds) = search_of::<E>(true);
        let plan = Search {
            bounds,
            depth_max: 30,
            states_max: 200_000,
        };
        mutate(Some(bug));
        let found = search(&start, &plan);
        mutate(None);
        println!("{bug}: {found:?}");
        assert!(found.violation.is_some(), "{bug}");
    }
}

quorate_tests::on_every_engine! { quorate_tests::each:
    cluster_waits_for_the_only_intact_copy,
    torn_vote_counts_for_a_log_that_covers_the_tail,
    members_that_are_all_torn_recover_together,
    accepted_loss_ends_the_wait,
    damaged_last_write_keeps_invariants,
}

#[cfg(feature = "__mutations")]
mod seeded {
    use super::search_finds_torn_vote_that_counts;

    quorate_tests::on_every_engine! { quorate_tests::each:
        search_finds_torn_vote_that_counts,
    }
}
