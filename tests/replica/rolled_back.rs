//! Nodes that restart on an older image of their disk. A witness is a peer that has seen a newer
//! durable state of that disk.

use std::time::Duration;

use quorate::NodeId;
use quorate::engine::Engine;
use quorate::machine::{Index, LogTime};
use quorate::transport::{Frame, TransportEvent};

use crate::replica::stepped::kind;
use crate::replica::trio::{STEP, Trio};

const A_WHILE: Duration = Duration::from_secs(10);

/// Starts a cluster whose nodes may stop. Also returns the node IDs, with the leader first.
fn cluster<E: Engine>() -> (Trio<E>, [u64; 3]) {
    let (mut trio, leader) = Trio::<E>::with_leader();
    trio.may_stop = true;
    (trio, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

fn assert_detected<E: Engine>(trio: &Trio<E>, node: u64, witness: u64) {
    let cause = trio
        .replica(node)
        .stopped()
        .unwrap_or_else(|| panic!("{}: node {node} runs", E::NAME));
    for words in [
        format!("the disk of node {node} was rolled back"),
        format!("node {witness} has seen it"),
        format!("remove node {node}, empty its data directory"),
    ] {
        assert!(cause.to_string().contains(&words), "{}: {cause}", E::NAME);
    }
    assert_eq!(trio.replica(witness).stopped(), None);
}

fn reconnect<E: Engine>(trio: &mut Trio<E>, node: u64, peer: u64) {
    let now = trio.now;
    trio.replica_mut(node)
        .arrival(now, LogTime::ZERO, TransportEvent::Connected(NodeId(peer)));
}

pub(crate) fn follower_that_lost_acknowledged_entries_stops_and_is_not_counted<E: Engine>() {
    let (mut trio, [leader, follower, away]) = cluster::<E>();
    let image = trio.disk(follower).clone();
    trio.connect(&[leader, follower]);
    trio.decide(leader, 2);
    let newest = trio.disk(follower).clone();
    trio.start(follower, image);
    trio.propose(leader, 3);
    trio.advance(A_WHILE);
    assert_detected(&trio, follower, leader);
    assert!(
        !trio.is_answered(3),
        "{}: the old image has completed a quorum",
        E::NAME
    );

    // The witness accepts the newest state of the same store.
    trio.start(follower, newest);
    trio.decide(leader, 4);
    assert!(
        [leader, follower, away]
            .iter()
            .all(|node| trio.replica(*node).stopped().is_none())
    );
}

pub(crate) fn follower_on_an_older_image_has_no_progress<E: Engine>() {
    let (mut trio, [leader, follower, _]) = cluster::<E>();
    let image = trio.disk(follower).clone();
    trio.decide(leader, 2);
    trio.advance(A_WHILE);
    trio.start(follower, image);
    reconnect(&mut trio, leader, follower);
    trio.advance(A_WHILE);
    assert_detected(&trio, follower, leader);
    let mut peers = Vec::new();
    trio.replica(leader).progress(&mut peers);
    assert_eq!(peers.is_empty(), !E::CAPABILITIES.leader);
    for peer in peers {
        assert_eq!(
            peer.matched == Index::ZERO,
            peer.peer == NodeId(follower),
            "{peer:?}"
        );
    }
}

pub(crate) fn leader_that_lost_committed_entries_stops<E: Engine>() {
    let (mut trio, [leader, follower, _]) = cluster::<E>();
    let image = trio.disk(leader).clone();
    trio.connect(&[leader, follower]);
    trio.decide(leader, 2);
    trio.start(leader, image);
    reconnect(&mut trio, follower, leader);
    trio.advance(STEP);
    assert_detected(&trio, leader, follower);
}

/// The old image and the node that was away commit without the witness, so the image is in a later
/// term when the witness returns.
pub(crate) fn witness_that_returns_late_still_detects_the_rollback<E: Engine>() {
    let (mut trio, [leader, follower, away]) = cluster::<E>();
    let image = trio.disk(follower).clone();
    trio.connect(&[leader, follower]);
    (2..6).for_each(|command| trio.decide(leader, command));
    trio.start(follower, image);
    trio.connect(&[follower, away]);
    trio.advance(A_WHILE);
    trio.decide(away, 9);
    assert_eq!(
        trio.replica(follower).stopped(),
        None,
        "no reachable member can know"
    );
    trio.connect(&[leader, follower]);
    reconnect(&mut trio, leader, follower);
    trio.round();
    assert_detected(&trio, follower, leader);
}

pub(crate) fn restarts_and_replayed_reports_stop_no_node<E: Engine>() {
    let (mut trio, [leader, follower, _]) = cluster::<E>();
    trio.connect(&[leader, follower]);
    let mut reports: Vec<(u64, u64, Frame)> = Vec::new();
    for (command, restarted) in (2..).zip([follower, leader, follower, follower]) {
        trio.start(restarted, trio.disk(restarted).clone());
        reconnect(&mut trio, leader + follower - restarted, restarted);
        trio.recorded = Some(Vec::new());
        trio.decide(leader, command);
        let recorded = trio.recorded.take().unwrap().into_iter();
        reports.extend(
            recorded.filter(|(.., frame)| {
                kind(frame) == 11 && frame.head[17..33] == *b"states of store:"
            }),
        );
        for (from, to, frame) in reports.iter().rev().cloned() {
            let now = trio.now;
            trio.replica_mut(to).receive(now, NodeId(from), frame);
        }
        trio.advance(STEP);
        assert_eq!(
            [leader, follower].map(|node| trio.replica(node).stopped()),
            [None; 2],
            "{}",
            E::NAME
        );
    }
    assert!(
        reports.len() > 8,
        "{}: {} reports were replayed",
        E::NAME,
        reports.len()
    );
    trio.propose(leader, 9);
    trio.advance(Duration::from_secs(3));
    assert!(
        trio.is_answered(9),
        "{}: a witness still suspects a rollback",
        E::NAME
    );
}
