//! Membership changes of leaderless Paxos, in which the old and the new voters have disjoint
//! quorums. Any member may propose and read at any time.

use quorate::Paxos;
use quorate_consensus_api::{Membership, NodeId};
use quorate_testkit::protocol::Cluster;
use quorate_testkit::workbench::{Bounds, Workbench};

use crate::{bounds, explore};

fn connected(voters: &[u64], learners: &[u64]) -> Cluster<Paxos> {
    let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
    let members = Membership::new(ids(voters), [], ids(learners)).expect("a few members");
    let mut cluster = Cluster::with_members(members, 1);
    cluster
        .ids()
        .into_iter()
        .for_each(|id| cluster.fire_timer(id));
    cluster.settle();
    cluster
}

fn synced(mut cluster: Cluster<Paxos>) -> Workbench<Paxos> {
    cluster.complete_all_writes();
    let mut bench = Workbench::from(cluster);
    bench.sync_at_once = true;
    bench
}

fn with_read(bounds: Bounds) -> Bounds {
    Bounds {
        reads_max: 1,
        ..bounds
    }
}

/// Returns a state in which node 1 has become the only voter, has written slot 2, and has forgotten
/// that slot 2 is chosen. Only node 2 has accepted the change, and does not know it as chosen.
fn with_lagging_members() -> Workbench<Paxos> {
    let mut cluster = connected(&[1, 2, 3], &[]);
    cluster.change(1, &[1], &[2, 3]);
    while cluster.commit(1) == 0 {
        cluster.deliver_round_where(|packet| packet.to != 3 || packet.entries.is_empty());
    }
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.restart(1);
    cluster.drop_all();
    synced(cluster)
}

#[test]
fn replacement_of_the_only_voter_with_crash_keeps_invariants() {
    let mut cluster = connected(&[1], &[2]);
    cluster.change(1, &[2], &[1]);
    let bounds = Bounds {
        proposals_max: 2,
        ..with_read(bounds(&[], 0, 1))
    };
    explore("a new voter, and a crash", &cluster.into(), bounds);
}

#[test]
fn rival_changes_keep_invariants() {
    let mut cluster = connected(&[1, 2, 3], &[]);
    cluster.change(1, &[1], &[2, 3]);
    cluster.change(3, &[3], &[1, 2]);
    let bounds = with_read(bounds(&[1], 0, 0));
    explore("rival changes", &synced(cluster), bounds);
}

#[test]
fn members_that_missed_a_change_keep_invariants() {
    let bounds = with_read(bounds(&[], 0, 0));
    explore(
        "members that missed a change",
        &with_lagging_members(),
        bounds,
    );
}

#[cfg(feature = "__mutations")]
mod seeded {
    use quorate_mutation::mutate;
    use quorate_testkit::workbench::{Search, search};

    use super::{Bounds, bounds, with_lagging_members, with_read};

    /// Returns the invariant that `bug` violates.
    fn violation(bug: &'static str, bounds: Bounds) -> String {
        let start = with_lagging_members();
        let plan = Search {
            bounds,
            depth_max: 30,
            states_max: 200_000,
        };
        mutate(Some(bug));
        let found = search(&start, &plan);
        mutate(None);
        let (invariant, choices) = found.violation.expect("the search finds the bug");
        println!("{} states, {} choices", found.states, choices.len());
        invariant
    }

    #[test]
    fn search_finds_read_from_replaced_voters() {
        let bounds = Bounds {
            proposals_max: 0,
            ..with_read(bounds(&[3], 0, 0))
        };
        let invariant = violation("paxos/single-read-outlives-its-voters", bounds);
        assert!(invariant.contains("a read sees"), "{invariant}");
    }

    #[test]
    fn search_finds_ballot_promised_by_replaced_voters() {
        let bug = "paxos/single-ballot-outlives-its-voters";
        let invariant = violation(bug, bounds(&[], 0, 0));
        assert!(invariant.contains("entries never change"), "{invariant}");
    }
}
