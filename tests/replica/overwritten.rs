//! Entries that a newer leader replaces, and the messages that depended on them.

use std::time::Duration;

use quorate::Raft;
use quorate::runtime::Role;

use crate::replica::trio::Trio;

/// Starts a cluster, and also returns the IDs of the leader and the two followers.
fn with_leader() -> (Trio<Raft>, u64, [u64; 2]) {
    let (trio, leader) = Trio::with_leader();
    (trio, leader, [leader % 3 + 1, (leader + 1) % 3 + 1])
}

/// Starts a cluster in which both followers have received an entry, and the disk of the first
/// follower is stalled.
fn with_write_in_flight() -> (Trio<Raft>, u64, [u64; 2]) {
    let (mut trio, leader, followers) = with_leader();
    trio.stall(followers[0]);
    trio.propose(leader, 2);
    (0..8).for_each(|_| trio.round());
    let entry = trio.replica(leader).standing().last;
    assert!(
        followers
            .iter()
            .all(|id| trio.replica(*id).standing().last == entry)
    );
    (trio, leader, followers)
}

/// An acknowledgement waits for its write while a new term begins. The entry may be replaced before
/// it is durable, so the acknowledgement is never sent.
#[test]
fn pending_acknowledgement_is_dropped_in_new_term() {
    let (mut trio, leader, followers) = with_write_in_flight();
    trio.connect(&followers);
    let round = |trio: &Trio<Raft>| trio.replica(followers[0]).standing().generation.round;
    let term = round(&trio);
    trio.advance_until(|trio| round(trio) > term);
    let receivers = trio.end_stall();
    assert!(
        !receivers.contains(&leader),
        "the follower acknowledges to the leader of an old term"
    );
}

/// Within the same term, the acknowledgement is sent once the write is durable.
#[test]
fn pending_acknowledgement_is_sent_once_durable() {
    let (mut trio, leader, _) = with_write_in_flight();
    let receivers = trio.end_stall();
    assert!(
        receivers.contains(&leader),
        "the leader gets the acknowledgement: {receivers:?}"
    );
}

/// A partitioned leader keeps appending entries. The next leader's log replaces them, and they are
/// freed from the cache.
#[test]
fn truncated_entries_leave_cache() {
    let (mut trio, leader, followers) = with_leader();
    trio.connect(&followers);
    // Each command gets its own entry, and the next leader has fewer entries at these indexes.
    for _ in 0..8 {
        trio.propose_long(leader, 64 << 10);
        (0..8).for_each(|_| trio.round());
    }
    assert!(trio.replica(leader).cached_bytes() > 512 << 10);
    trio.advance_until(|trio| {
        followers
            .iter()
            .any(|id| trio.replica(*id).standing().role == Role::Leader)
    });
    // Wait for the request timeout. Until then a replaced command would be proposed again.
    trio.advance(Duration::from_secs(6));
    trio.connect(&[1, 2, 3]);
    trio.advance_until(|trio| {
        let [one, two] = [leader, followers[0]].map(|id| trio.replica(id).standing());
        one.generation == two.generation && one.last == two.last && one.commit == two.commit
    });
    let cached = trio.replica(leader).cached_bytes();
    assert!(
        cached < 64 << 10,
        "{cached} bytes are cached of a log of no-ops"
    );
}
