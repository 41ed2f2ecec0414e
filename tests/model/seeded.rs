//! Tests of the model checker itself: it finds seeded bugs, by short runs.

use quorate::config::RaftConfig;
use quorate::{NodeId, Raft};
use quorate_mutation::mutate;
use quorate_testkit::workbench::{Search, Workbench, search};

use crate::{bounds, led};

#[test]
fn search_finds_two_votes_in_a_term() {
    let mut start = Workbench::<Raft>::new(3, RaftConfig::default(), 1);
    start.sync_at_once = true;
    let plan = Search {
        bounds: bounds(&[1, 2], 1, 0),
        depth_max: 30,
        states_max: 2_000_000,
    };
    mutate(Some("raft/two-votes-in-a-term"));
    let found = search(&start, &plan);
    mutate(None);
    let (invariant, choices) = found.violation.expect("two leaders in a term");
    println!(
        "{} states, {} choices: {invariant}",
        found.states,
        choices.len()
    );
    assert!(choices.len() <= 14, "{choices:?}");
}

#[test]
fn search_finds_ack_before_sync() {
    let mut start = led::<Raft>(RaftConfig::default());
    start.propose(NodeId(1), b"x");
    let plan = Search {
        bounds: bounds(&[], 1, 1),
        depth_max: 30,
        states_max: 2_000_000,
    };
    mutate(Some("raft/ack-before-sync"));
    let found = search(&start, &plan);
    mutate(None);
    let (invariant, choices) = found
        .violation
        .expect("the leader counts an entry that is not durable");
    println!(
        "{} states, {} choices: {invariant}",
        found.states,
        choices.len()
    );
}

#[test]
#[should_panic(expected = "a lease outlasts its leader")]
fn search_finds_lease_renewed_by_host_heartbeat() {
    mutate(Some("raft/lease-from-host-heartbeat"));
    crate::quiescence::on_raft(3);
}
