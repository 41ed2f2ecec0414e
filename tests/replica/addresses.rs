//! Address discovery by a new node that knows only a single member, and the recording of member
//! addresses in the log.

use std::time::Duration;

use bytes::Bytes;
use quorate::NodeId;
use quorate::admin::Membership;
use quorate::engine::{Engine, EntryKind, Time};
use quorate::machine::{Index, LogTime};
use quorate::transport::{ConnectionState, Frame, PeerConnection};
use quorate_node::AdminRequest;
use quorate_node::low_level::Action;

use crate::replica::stepped::kind;
use crate::replica::trio::Trio;

// Frame kinds; see `transport-tcp/FORMAT.md`.
const MEMBERS_WANTED: u8 = 16;
const MEMBERS: u8 = 17;

/// Advances node 4, which waits to be added, to the time `second`. Returns the kinds of its
/// outgoing frames, and its actions.
fn advance_fourth<E: Engine>(trio: &mut Trio<E>, second: u64) -> (Vec<u8>, Vec<Action>) {
    let replica = trio.replica_mut(4);
    replica.advance(Time::ZERO + Duration::from_secs(second), LogTime::ZERO);
    let out = std::mem::take(replica.outputs());
    (
        out.frames.iter().map(|sent| kind(&sent.frame)).collect(),
        out.actions,
    )
}

fn receive_from_node_2<E: Engine>(trio: &mut Trio<E>, second: u64, kind: u8, contents: &[u8]) {
    let head = [&[kind][..], &2_u128.to_le_bytes(), contents].concat();
    let frame = Frame {
        head: head.into(),
        body: Bytes::new(),
    };
    trio.replica_mut(4)
        .receive(Time::ZERO + Duration::from_secs(second), NodeId(2), frame);
}

pub(crate) fn new_node_requests_addresses_from_connected_member<E: Engine>() {
    let mut trio = Trio::<E>::new(2100);
    trio.start_fourth(false);
    advance_fourth(&mut trio, 1);
    let address = "two:7000".into();
    let calls = true;
    let refusal = None;
    let two = PeerConnection {
        peer: NodeId(2),
        address,
        reach: ConnectionState::Open,
        calls,
        refusal,
    };
    trio.replica_mut(4)
        .connections_changed(Time::ZERO + Duration::from_secs(2), &[two]);
    assert_eq!(
        advance_fourth(&mut trio, 2).0,
        [MEMBERS_WANTED],
        "{}",
        E::NAME
    );

    let addresses = [(1, "one:7000"), (2, "elsewhere:7000"), (4, "four:7000")];
    let members = Membership::of_voters([1, 2, 3, 4].map(NodeId)).unwrap();
    let members = addresses
        .into_iter()
        .fold(members, |members, (node, address)| {
            members.with_address(NodeId(node), address).unwrap()
        });
    receive_from_node_2(&mut trio, 22, MEMBERS, &members.encode());
    let dialled = advance_fourth(&mut trio, 22).1;
    assert_eq!(
        dialled,
        [Action::SetAddress(NodeId(1), Some("one:7000".to_owned()))],
        "node 2 is connected, node 3 has no address, and node 4 is the local node"
    );
}

type Addresses = [&'static str; 3];

/// Reports to all three nodes that they were started with the addresses `addresses`, and are
/// connected to each other there.
fn connect_at<E: Engine>(trio: &mut Trio<E>, addresses: Addresses) {
    for id in 1..=3 {
        let others = (1..=3)
            .filter(|other| *other != id)
            .map(|other| PeerConnection {
                peer: NodeId(other),
                address: addresses[other as usize - 1].into(),
                reach: ConnectionState::Open,
                calls: true,
                refusal: None,
            });
        let others: Vec<_> = others.collect();
        for other in &others {
            trio.report_unreachable(id, other.peer.0);
        }
        let replica = trio.replica_mut(id);
        replica.advertise(Some(addresses[id as usize - 1].to_owned()));
        replica.connections_changed(Time::ZERO, &[]);
        replica.connections_changed(Time::ZERO, &others);
    }
}

/// Waits until the cluster is idle. Returns the member addresses on which all logs agree, and the
/// index of the last membership entry.
fn logged_addresses<E: Engine>(trio: &mut Trio<E>) -> (Vec<String>, Option<Index>) {
    let written = |trio: &Trio<E>| {
        let entries = trio.disk(1).entries(Index(u64::MAX));
        entries
            .filter(|entry| entry.kind == EntryKind::Membership)
            .map(|entry| entry.index)
            .last()
    };
    trio.advance(Duration::from_secs(10));
    let last = written(trio);
    trio.advance(Duration::from_secs(40));
    assert_eq!(
        written(trio),
        last,
        "{}: an idle cluster writes no membership entry",
        E::NAME
    );
    let contents = |id: u64| {
        let members = trio.replica(id).engine().membership();
        (1..=3)
            .map(|node| members.address(NodeId(node)).unwrap_or_default().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (contents(2), contents(3)),
        (contents(1), contents(1)),
        "{}",
        E::NAME
    );
    (contents(1), last)
}

/// Restarts each node from its disk.
fn restart_all<E: Engine>(trio: &mut Trio<E>) {
    for id in 1..=3 {
        let disk = trio.disk(id).clone();
        trio.start(id, disk);
    }
}

pub(crate) fn announced_address_change_is_not_reverted<E: Engine>() {
    const FIRST: Addresses = ["one:7000", "two:7000", "three:7000"];
    const ANNOUNCED: Addresses = ["one:7000", "new:7000", "three:7000"];
    const CHANGED: Addresses = ["two:7000", "one:7000", "three:7000"];
    let mut trio = Trio::<E>::new(2200);
    assert_eq!(logged_addresses(&mut trio).0, ["", "", ""]);
    connect_at(&mut trio, FIRST);
    let (known, written) = logged_addresses(&mut trio);
    assert_eq!(
        known,
        FIRST,
        "{}: the log has the configured addresses",
        E::NAME
    );
    connect_at(&mut trio, FIRST);
    assert_eq!(
        logged_addresses(&mut trio),
        (known, written),
        "{}: unchanged addresses are not written again",
        E::NAME
    );

    let node = NodeId(2);
    for receiver in [1, 2, 3] {
        trio.execute(
            receiver,
            AdminRequest::SetAddress {
                node,
                address: "new:7000".to_owned(),
            },
        );
    }
    for _ in 0..3 {
        assert_eq!(logged_addresses(&mut trio).0, ANNOUNCED, "{}", E::NAME);
        (1..=3).for_each(|id| trio.replica_mut(id).take_snapshot(1));
        trio.advance(Duration::from_secs(1));
        restart_all(&mut trio);
        trio.advance(Duration::from_secs(10));
        connect_at(&mut trio, FIRST);
    }
    let before = logged_addresses(&mut trio);
    assert_eq!(
        before.0,
        ANNOUNCED,
        "{}: node 2 has restarted, but has not moved yet",
        E::NAME
    );
    connect_at(&mut trio, ANNOUNCED);
    assert_eq!(logged_addresses(&mut trio).0, ANNOUNCED);
    // Node 2 has reached the announced address, so its later reports count as new moves.
    connect_at(&mut trio, FIRST);
    assert_eq!(
        logged_addresses(&mut trio).0,
        FIRST,
        "{}: the move back needs no admin request",
        E::NAME
    );
    // Nodes 1 and 2 swap addresses.
    connect_at(&mut trio, CHANGED);
    assert_eq!(logged_addresses(&mut trio).0, CHANGED, "{}", E::NAME);
}

/// The member receives all messages, but has no connection on which to respond to the leader. With
/// a leaderless engine, node 1 takes the leader's part.
pub(crate) fn member_asks_for_address_of_peer_that_it_only_hears<E: Engine>() {
    const FIRST: Addresses = ["one:7000", "two:7000", "three:7000"];
    let (mut trio, leader) = Trio::<E>::with_leader();
    connect_at(&mut trio, FIRST);
    assert_eq!(logged_addresses(&mut trio).0, FIRST);
    let witness = leader % 3 + 1;
    let outdated = witness % 3 + 1;
    let connection = |peer, address: &str, reach| PeerConnection {
        peer: NodeId(peer),
        address: address.into(),
        reach,
        calls: true,
        refusal: None,
    };
    let at_first = |peer: u64, reach| connection(peer, FIRST[peer as usize - 1], reach);
    let of_outdated = [
        at_first(leader, ConnectionState::Closed),
        at_first(witness, ConnectionState::Open),
    ];
    trio.replica_mut(outdated)
        .connections_changed(Time::ZERO, &of_outdated);
    trio.advance(Duration::from_secs(10));
    let hints = &trio.address_hints;
    assert!(hints.is_empty(), "{hints:?}: that address has failed");

    let of_witness = [
        connection(leader, "new:7000", ConnectionState::Open),
        at_first(outdated, ConnectionState::Open),
    ];
    trio.replica_mut(witness)
        .connections_changed(Time::ZERO, &of_witness);
    trio.advance(Duration::from_secs(10));
    assert_eq!(
        Vec::from_iter(trio.address_hints),
        [(outdated, NodeId(leader), "new:7000".to_owned())],
        "{}",
        E::NAME
    );
}

/// A proxy or NAT shows two members under the same address. Connections to one of these members
/// would reach the other.
pub(crate) fn shared_address_is_logged_for_one_member_only<E: Engine>() {
    let mut trio = Trio::<E>::new(2400);
    connect_at(&mut trio, ["one:7000", "one:7000", "three:7000"]);
    let mut known = logged_addresses(&mut trio).0;
    known.sort();
    assert_eq!(known, ["", "one:7000", "three:7000"], "{}", E::NAME);
}
