//! Members whose disk is completely full.

use std::time::Duration;

use quorate::NodeId;
use quorate::engine::Engine;
use quorate::runtime::Role;
use quorate::storage::DiskSpace;

use crate::replica::trio::{FOLLOWER, LEADER, Trio};

/// The follower accepts no entries, because its votes would have to wait behind their writes.
pub(crate) fn follower_with_full_disk_refuses_entries_and_keeps_following<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.write(1);
    let before = pair.members[FOLLOWER].standing().last;
    pair.members[FOLLOWER].set_room(DiskSpace::Exhausted);
    pair.propose(1, 2);
    pair.advance(Duration::from_secs(5));
    let status = pair.members[FOLLOWER].standing();
    assert_eq!(
        (status.role, status.leader, status.last),
        (Role::Follower, Some(NodeId(1)), before)
    );
    assert_eq!(pair.members[LEADER].standing().last, before.next());
    pair.members[FOLLOWER].set_room(DiskSpace::Low);
    pair.advance(Duration::from_secs(1));
    assert_eq!(pair.members[FOLLOWER].standing().last, before.next());
}

/// Multi-Paxos can elect a member that lacks entries. A member with a full disk cannot store them,
/// so it never reaches the point where it would transfer leadership.
pub(crate) fn member_with_full_disk_does_not_block_elections<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let full = leader % 3 + 1;
    trio.replica_mut(full).set_room(DiskSpace::Exhausted);
    // More entries than the window of a Multi-Paxos leader.
    for _ in 0..1100 {
        trio.propose(leader, 2);
        (0..3).for_each(|_| trio.round());
    }
    for command in 3..10 {
        let leader = trio.leader_of(full);
        assert!(
            leader != 0 && leader != full,
            "{}: node {full} follows {leader}",
            E::NAME
        );
        trio.connect(&[full, 6 - full - leader]);
        trio.advance(Duration::from_secs(5));
        trio.connect(&[1, 2, 3]);
        trio.decide(leader, command);
    }
}
