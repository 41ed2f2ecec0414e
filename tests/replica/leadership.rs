//! Leadership transfer, and the cause that a node logs when it loses leadership.

use std::time::Duration;

use quorate::engine::Engine;
use quorate::runtime::Role;
use quorate_node::AdminRequest;

use crate::replica::trio::{FOLLOWER, LEADER, Trio};

/// No time passes, so no election timeout expires.
pub(crate) fn stopping_leader_transfers_leadership<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    let generation = pair.members[LEADER].standing().generation;
    pair.members[LEADER].hand_over(pair.now);
    assert!(
        !pair.members[LEADER].is_quiet(),
        "the leader waits for its successor"
    );
    pair.run(20);
    assert_eq!(pair.members[FOLLOWER].standing().role, Role::Leader);
    assert!(pair.members[LEADER].is_quiet());
    assert_eq!(
        pair.members[LEADER].why_leadership_ended(pair.now, generation),
        "it transferred leadership"
    );
}

/// No proposal waits for a heartbeat, on any member and in any phase of the transfer.
pub(crate) fn leadership_transfer_delays_writes_by_few_round_trips<E: Engine>() {
    for rounds in 0..12 {
        let (mut trio, leader) = Trio::<E>::with_leader();
        trio.replica_mut(leader).defer_commit_notice(true); // the leader sends no separate commit messages
        (1..=3).for_each(|id| trio.propose(id, 10 + id as u8));
        (0..rounds).for_each(|_| trio.round());
        trio.ask(leader, AdminRequest::Transfer { to: None });
        (1..=3).for_each(|id| trio.propose(id, 20 + id as u8));
        trio.advance(Duration::from_millis(80));
        let waiting: Vec<u8> = [11, 12, 13, 21, 22, 23]
            .into_iter()
            .filter(|it| !trio.is_answered(*it))
            .collect();
        assert!(
            waiting.is_empty(),
            "{}, after {rounds} rounds: {waiting:?}",
            E::NAME
        );
        assert_ne!(trio.leader_of(1), leader);
    }
}

/// Applies `inject_fault` to the leader of three nodes, waits until the leader steps down, and
/// returns the cause that it reports.
fn step_down_cause<E: Engine>(inject_fault: impl FnOnce(&mut Trio<E>, u64)) -> &'static str {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let generation = trio.replica(leader).standing().generation;
    inject_fault(&mut trio, leader);
    trio.advance_until(|trio| trio.replica(leader).standing().role != Role::Leader);
    trio.replica(leader)
        .why_leadership_ended(trio.now, generation)
}

pub(crate) fn leader_stepping_down_reports_disk_or_quorum<E: Engine>() {
    // Only the two followers stay connected.
    let isolate =
        |trio: &mut Trio<E>, leader: u64| trio.connect(&[leader % 3 + 1, (leader + 1) % 3 + 1]);
    assert_eq!(step_down_cause(isolate), "it lost contact with a quorum");
    let stall_disk = |trio: &mut Trio<E>, leader: u64| {
        trio.stall(leader);
        trio.propose(leader, 10);
    };
    assert_eq!(step_down_cause(stall_disk), "its disk does not answer");
}

pub(crate) fn suspended_leader_reports_higher_term<E: Engine>() {
    let suspend = |trio: &mut Trio<E>, leader: u64| {
        trio.suspended = Some(leader);
        let leads = |trio: &Trio<E>, id: u64| trio.replica(id).standing().role == Role::Leader;
        trio.advance_until(|trio| (1..=3).any(|id| id != leader && leads(trio, id)));
        trio.suspended = None;
    };
    assert_eq!(step_down_cause(suspend), "it saw a higher term or ballot");
}
