//! The acceptor of node 1: which responses it sends, and what its journal holds.

use quorate_consensus_api::{Index, NodeId, StoreId};
use quorate_paxos::register::{Body, Message, State};

use super::cluster::{Packet, RegisterCluster};
use crate::logs::ballot;

#[test]
fn promise_is_written_once_and_survives_a_crash() {
    let mut cluster = RegisterCluster::new(3, 1);
    cluster.flush();
    cluster.inject(2, "a", ballot(2, 2), Body::Prepare);
    assert!(cluster.packets.is_empty(), "the promise is not durable yet");
    let promise = cluster.flush();
    assert_eq!(promise[0].body, Body::Promise(None));
    cluster.crash(0);
    cluster.inject(3, "a", ballot(1, 3), Body::Prepare);
    assert_eq!(cluster.flush()[0].body, Body::Nack(ballot(2, 2)));
    cluster.inject(2, "a", ballot(2, 2), Body::Prepare);
    assert_eq!(cluster.members[0].pending, []);
    assert_eq!(cluster.flush(), promise);
}

#[test]
fn held_vote_after_higher_promise_is_dropped() {
    for request in [Body::Prepare, Body::Accept(State::default())] {
        let mut cluster = RegisterCluster::new(3, 1);
        cluster.flush();
        cluster.inject(2, "a", ballot(1, 2), request);
        cluster.inject(3, "a", ballot(2, 3), Body::Prepare);
        assert!(
            cluster
                .flush()
                .iter()
                .map(|it| it.ballot)
                .eq([ballot(2, 3)])
        );
    }
}

#[test]
fn state_is_reported_to_a_reader_only_once_durable() {
    let mut cluster = RegisterCluster::new(3, 1);
    let is_seen = |body: &Body| matches!(body, Body::Seen(Some(_)));
    cluster.flush();
    for key in ["a", "b"] {
        cluster.inject(2, key, ballot(1, 2), Body::Accept(State::default()));
    }
    cluster.complete_write(0);
    cluster.inject(3, "b", ballot(1, 3), Body::Look);
    assert!(!cluster.is_in_flight(is_seen));
    cluster.complete_write(0);
    assert!(cluster.is_in_flight(is_seen));
}

#[test]
fn message_from_non_member_or_own_node_is_ignored() {
    let mut cluster = RegisterCluster::new(3, 1);
    for from in [1, 9] {
        let message = Message {
            key: "a".into(),
            ballot: ballot(1, from),
            body: Body::Prepare,
        };
        cluster.deliver(&Packet {
            from: NodeId(from),
            to: NodeId(1),
            message,
            store: StoreId(from.into()),
        });
        assert_eq!(cluster.members[0].core.cell(b"a"), None);
    }
}

/// Otherwise a member with many registers would rewrite all of them after a few changes.
#[test]
fn journal_is_compacted_only_once_most_of_it_is_obsolete() {
    const KEYS: u64 = 4200;
    let mut cluster = RegisterCluster::new(3, 1);
    for (round, compacted) in [(1, 0), (2, 0), (3, 3 * KEYS)] {
        let member = &mut cluster.members[0];
        for key in 0..KEYS {
            let message = Message {
                key: key.to_string().into(),
                ballot: ballot(round, 2),
                body: Body::Prepare,
            };
            let from = (NodeId(2), StoreId(2));
            member
                .core
                .message(member.now, from, message, &mut member.effects);
        }
        member.execute_effects();
        cluster.flush();
        let summary = &cluster.members[0].summary;
        let mark = summary.snapshot.as_ref().expect("the stores are recorded");
        assert_eq!(summary.compacted, Index(compacted));
        assert_eq!(
            (mark.index, mark.generation),
            (summary.compacted, summary.compacted_generation)
        );
    }
}
