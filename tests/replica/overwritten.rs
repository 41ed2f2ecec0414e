//! Entries that a newer leader replaces, and the messages that depended on them.

use std::time::Duration;

use quorate::Raft;
use quorate::runtime::Role;

use crate::trio::Trio;

/// A leader, and two followers.
fn led() -> (Trio<Raft>, u64, [u64; 2]) {
    let (trio, leader) = Trio::led();
    (trio, leader, [leader % 3 + 1, (leader + 1) % 3 + 1])
}

/// The same, when both followers have an entry, and the disk of the first does nothing.
fn with_a_write_under_way() -> (Trio<Raft>, u64, [u64; 2]) {
    let (mut trio, leader, followers) = led();
    trio.stall(followers[0]);
    trio.propose(leader, 2);
    (0..8).for_each(|_| trio.round());
    let entry = trio.replica(leader).standing().last;
    assert!(followers.iter().all(|id| trio.replica(*id).standing().last == entry));
    (trio, leader, followers)
}

/// An acknowledgement waits for its write. Meanwhile another term begins: what the acknowledgement asserts may be
/// replaced before it is durable, so it is never sent.
#[test]
fn what_waited_for_its_write_is_not_said_in_another_term() {
    let (mut trio, leader, followers) = with_a_write_under_way();
    trio.connect(&followers);
    let round = |trio: &Trio<Raft>| trio.replica(followers[0]).standing().generation.round;
    let term = round(&trio);
    trio.pass_until(|trio| round(trio) > term);
    let told = trio.end_stall();
    assert!(!told.contains(&leader), "it acknowledges to the leader of a term that is over");
}

/// The other half: as long as its term lasts, it is sent.
#[test]
fn what_waited_for_its_write_is_said_once_that_is_durable() {
    let (mut trio, leader, _) = with_a_write_under_way();
    let told = trio.end_stall();
    assert!(told.contains(&leader), "the leader gets the acknowledgement: {told:?}");
}

/// A leader that is cut off continues to append entries to its log. Its successor removes them, also from memory.
#[test]
fn entries_that_a_successor_removes_leave_memory() {
    let (mut trio, leader, followers) = led();
    trio.connect(&followers);
    // Each an entry of its own, and more of them than the successor has in their place.
    for _ in 0..8 {
        trio.propose_long(leader, 64 << 10);
        (0..8).for_each(|_| trio.round());
    }
    assert!(trio.replica(leader).cached_bytes() > 512 << 10);
    trio.pass_until(|trio| followers.iter().any(|id| trio.replica(*id).standing().role == Role::Leader));
    // A command that did not happen would be proposed again, as long as a client waits for it.
    trio.pass(Duration::from_secs(6));
    trio.connect(&[1, 2, 3]);
    trio.pass_until(|trio| {
        let [one, two] = [leader, followers[0]].map(|id| trio.replica(id).standing());
        one.generation == two.generation && one.last == two.last && one.commit == two.commit
    });
    let cached = trio.replica(leader).cached_bytes();
    assert!(cached < 64 << 10, "{cached} bytes are cached of a log of no-ops");
}
