//! A node returns to a cluster that has committed other entries in place of its own, because a
//! member has restarted on an older image of its disk.

use std::ops::Range;
use std::time::Duration;

use quorate::engine::{Engine, Entry};
use quorate::machine::{Index, LogTime};
use quorate::transport::{Incarnation, TransportEvent};
use quorate::{NodeConfig, NodeId};
use quorate_testkit::protocol::voters;

use crate::replica::stepped::{SteppedReplica, Store};
use crate::replica::trio::{STEP, Trio};

const A_WHILE: Duration = Duration::from_secs(10);
/// The command that only nodes 1 and 2 acknowledge.
const LOST: u8 = 20;
/// The commands that nodes 2 and 3 commit after the rollback.
const OTHERS: Range<u8> = 30..42;
/// The end of the head of a frame with checksums.
const CHECKSUMS: &[u8] = b"checksums listed";

/// Lets nodes 1 and 2 commit [`LOST`], and restarts nodes 2 and 3 without it. Also returns the disk
/// that a crash leaves of node 1, which stays suspended.
fn lose_write<E: Engine>(config: NodeConfig) -> (Trio<E>, Store) {
    let mut trio = Trio::<E>::with_config(0, config);
    trio.decide(1, 1);
    trio.may_stop = true;
    let image = trio.disk(2).clone();
    let away = trio.disk(3).clone();
    trio.connect(&[1, 2]);
    trio.decide(1, LOST);
    trio.advance(Duration::from_secs(1));
    let disk = trio.disk(1).clone();
    trio.connect(&[2, 3]);
    trio.suspended = Some(1);
    trio.start(2, image);
    trio.start(3, away);
    (trio, disk)
}

/// Lets nodes 2 and 3 commit more entries than node 1 has.
fn commit_other_entries<E: Engine>(trio: &mut Trio<E>) {
    OTHERS.for_each(|command| trio.decide(3, command));
}

fn restart<E: Engine>(trio: &mut Trio<E>, node: u64) {
    trio.start(node, trio.disk(node).clone());
}

/// Starts node 1 on `disk`, and connects `nodes` to each other.
fn bring_back<E: Engine>(trio: &mut Trio<E>, disk: &Store, nodes: &[u64]) {
    trio.suspended = None;
    trio.start(1, disk.clone());
    trio.connect(nodes);
    for peer in nodes.iter().filter(|peer| **peer != 1) {
        let now = trio.now;
        let connected = TransportEvent::Connected(NodeId(1));
        trio.replica_mut(*peer)
            .arrival(now, LogTime::ZERO, connected);
    }
}

fn entries(disk: &Store) -> Vec<Entry> {
    disk.entries(Index(u64::MAX)).cloned().collect()
}

/// Waits until node 1 has stopped for the conflict, and asserts that it refuses to start again.
fn assert_stops<E: Engine>(trio: &mut Trio<E>) {
    trio.advance_until(|trio| trio.replica(1).stopped().is_some());
    trio.advance(STEP);
    let cause = trio.replica(1).stopped().unwrap().to_string();
    for words in [
        "another entry",
        "keep a copy of its data directory",
        "remove node 1, empty its data directory",
    ] {
        assert!(cause.contains(words), "{}: {cause}", E::NAME);
    }
    let refusal = SteppedReplica::<E>::try_start(
        1,
        Incarnation(trio.now.0),
        trio.disk(1).clone(),
        voters(1..=3),
        trio.config.clone(),
        trio.engine.clone(),
        trio.now,
    )
    .err()
    .expect("node 1 must not start again");
    assert!(
        refusal.contains("a peer has committed other entries than node 1"),
        "{}: {refusal}",
        E::NAME
    );
}

/// Asserts that node 1 stops with all entries of `disk`, and applies no entry of the others.
fn assert_stops_with_its_log<E: Engine>(trio: &mut Trio<E>, disk: &Store) {
    assert_stops(trio);
    let kept = entries(trio.disk(1));
    assert!(kept.starts_with(&entries(disk)), "{}: {kept:?}", E::NAME);
    let applied = trio.applied(1);
    assert!(
        applied.contains(&LOST) && !applied.iter().any(|command| OTHERS.contains(command)),
        "{}: {applied:?}",
        E::NAME
    );
}

pub(crate) fn node_with_replaced_entries_stops_and_keeps_its_log<E: Engine>() {
    for restarts in [false, true] {
        let (mut trio, disk) = lose_write::<E>(NodeConfig::default());
        commit_other_entries(&mut trio);
        if restarts {
            restart(&mut trio, 2);
            restart(&mut trio, 3);
        }
        bring_back(&mut trio, &disk, &[1, 2, 3]);
        assert_stops_with_its_log(&mut trio, &disk);
    }
}

pub(crate) fn node_that_meets_one_differing_voter_stops<E: Engine>() {
    let (mut trio, disk) = lose_write::<E>(NodeConfig::default());
    commit_other_entries(&mut trio);
    bring_back(&mut trio, &disk, &[1, 3]);
    assert_stops_with_its_log(&mut trio, &disk);
}

/// Node 2 does not hear node 1, which could prove its rollback.
pub(crate) fn voters_that_confirm_each_other_continue_after_conflict<E: Engine>() {
    let (mut trio, disk) = lose_write::<E>(NodeConfig::default());
    commit_other_entries(&mut trio);
    bring_back(&mut trio, &disk, &[1, 3]);
    let has_found_conflict = |trio: &Trio<E>| {
        let mut warnings = trio.replica(3).warnings().iter();
        warnings.any(|warning| warning.contains("node 1 has committed another entry"))
    };
    trio.advance_until(has_found_conflict);
    trio.connect(&[2, 3]);
    trio.advance(A_WHILE);
    assert_eq!([2, 3].map(|node| trio.replica(node).stopped()), [None; 2]);
    trio.decide(3, 50);
}

/// The leader has compacted the differing entries, and the other follower has not.
pub(crate) fn follower_with_replaced_entries_installs_no_snapshot<E: Engine>() {
    let (mut trio, disk) = lose_write::<E>(NodeConfig::default().keep_bytes(0));
    commit_other_entries(&mut trio);
    let leader = trio.leader_of(3);
    trio.replica_mut(leader).take_snapshot(0);
    trio.advance(Duration::from_secs(1));
    let last = entries(&disk).last().unwrap().index;
    assert!(trio.replica(leader).compacted_index() > last, "{}", E::NAME);
    // Node 2 must not stop for its rollback, because it may be the only node with the entries.
    let store = trio.disk(2).id.0.to_le_bytes();
    trio.lost_head_end = Some([&b"states of store:\x02"[..], &store].concat());
    trio.slow_down_snapshots(STEP * 2);
    bring_back(&mut trio, &disk, &[1, 2, 3]);
    assert_stops_with_its_log(&mut trio, &disk);
    assert!(trio.disk(1).snapshot.is_none(), "{}", E::NAME);
}

/// The peers send no checksums, like release 0.1.3, so the engine finds the conflict.
#[cfg(feature = "raft")]
#[test]
fn conflict_that_raft_finds_is_recorded() {
    let (mut trio, disk) = lose_write::<quorate::Raft>(NodeConfig::default());
    commit_other_entries(&mut trio);
    trio.lost_head_end = Some(CHECKSUMS.to_vec());
    bring_back(&mut trio, &disk, &[1, 2, 3]);
    assert_stops_with_its_log(&mut trio, &disk);
}

pub(crate) fn idle_node_knows_its_commit_index_after_a_crash<E: Engine>() {
    let (mut trio, _) = Trio::<E>::with_leader();
    trio.decide(1, 2);
    let commit = trio.replica(1).standing().commit;
    trio.advance(Duration::from_secs(1));
    for node in 1..=3 {
        restart(&mut trio, node);
        let recovered = trio.replica(node).standing().commit;
        assert!(recovered >= commit, "{}: {recovered}, {commit}", E::NAME);
    }
}

pub(crate) fn node_that_is_never_idle_records_its_commit_index<E: Engine>() {
    let (mut trio, _) = Trio::<E>::with_leader();
    let before = trio.replica(1).standing().commit;
    for command in 2..22 {
        trio.propose(1, command);
        trio.advance(STEP * 5);
    }
    let commit = trio.replica(1).standing().commit;
    restart(&mut trio, 1);
    let recovered = trio.replica(1).standing().commit;
    assert!(
        commit >= before.plus(20) && recovered.plus(6) >= commit,
        "{}: {before}, {commit}, {recovered}",
        E::NAME
    );
}

pub(crate) fn members_with_all_entries_get_no_snapshot_after_a_crash<E: Engine>() {
    let mut trio = Trio::<E>::with_config(0, NodeConfig::default().keep_bytes(0));
    (10..30).for_each(|command| trio.decide(1, command));
    trio.replica_mut(1).take_snapshot(0);
    trio.advance(Duration::from_secs(1));
    assert!(trio.replica(1).compacted_index() > Index(1), "{}", E::NAME);
    (1..=3).for_each(|node| restart(&mut trio, node));
    trio.decide(1, 5);
    trio.advance(Duration::from_secs(1));
    for node in 1..=3 {
        assert!(trio.applied(node).contains(&5), "{}", E::NAME);
        assert_eq!(trio.replica(node).restored, 0, "{}", E::NAME);
    }
}

/// A peer that does not respond to queries, like release 0.1.3, delays its entries only briefly.
pub(crate) fn peer_that_sends_no_checksums_is_followed<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let writer = leader.max(1);
    let follower = writer % 3 + 1;
    restart(&mut trio, follower);
    trio.lost_head_end = Some(CHECKSUMS.to_vec());
    trio.propose(writer, 2);
    trio.advance_until(|trio| trio.applied(follower).contains(&2));
}
