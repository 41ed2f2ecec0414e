//! Tests that a node refuses mismatched peers with a reason, and reports each refusal once.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorate_consensus_api::{
    ClusterName, EngineName, Identity, Lane, NodeId, PeerRefusalKind, StoreId, Transport,
    TransportEvent,
};
use tokio::net::TcpListener;

use crate::member::{Member, config, frame, identity, listen};
use crate::raw_peer::{HELLO, REFUSAL, RawFrame, RawPeer, hello};

/// Long enough for several further attempts, which must not be reported.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// Returns the kind of refusal in the member's status for its only peer.
fn status_refusal_kind(member: &Member) -> Option<PeerRefusalKind> {
    member.tcp.peers()[0]
        .refusal
        .as_ref()
        .map(|refusal| refusal.kind)
}

/// Starts two members that must refuse each other. Asserts that both report the refusal once with
/// the given text fragments, that both show `kind` in their status, and that no frame arrives.
async fn refuse_each_other(identities: [Identity; 2], kind: PeerRefusalKind, text: &[&str]) {
    let (mut a, mut b) = Member::pair_as(identities, config()).await;
    for (member, other) in [(&mut a, 2), (&mut b, 1)] {
        member.send(other, Lane::Data, &frame(b"not for you"));
        let (peer, reason) = member.refusal().await;
        assert_eq!(peer, Some(NodeId(other)));
        for word in text {
            assert!(reason.contains(word), "{reason:?} lacks {word:?}");
        }
        assert_eq!(status_refusal_kind(member), Some(kind));
    }
    for member in [&mut a, &mut b] {
        for event in member.events_within(QUIET_PERIOD).await {
            assert!(
                matches!(event, TransportEvent::Unreachable(_)),
                "{event:?} came after the refusal"
            );
        }
    }
}

#[tokio::test]
async fn other_cluster_is_refused() {
    let other = Identity {
        cluster: ClusterName::new("vineyard").unwrap(),
        ..identity(2)
    };
    let text = ["node 1", "node 2", "\"orchard\"", "\"vineyard\""];
    refuse_each_other([identity(1), other], PeerRefusalKind::Cluster, &text).await;
}

#[tokio::test]
async fn other_engine_is_refused() {
    let other = Identity {
        engine: EngineName("multi-paxos"),
        ..identity(2)
    };
    let text = [
        "node 1",
        "node 2",
        "\"raft\"",
        "\"multi-paxos\"",
        "one engine",
    ];
    refuse_each_other([identity(1), other], PeerRefusalKind::Engine, &text).await;
}

#[tokio::test]
async fn same_store_is_refused() {
    let copy = Identity {
        store: identity(1).store,
        ..identity(2)
    };
    refuse_each_other(
        [identity(1), copy],
        PeerRefusalKind::SameStore,
        &["node 1", "node 2", "same store"],
    )
    .await;
}

#[tokio::test]
async fn wrong_node_at_address_is_refused() {
    let a = listen().await;
    let c = listen().await;
    let a_at = a.local_addr();
    let c_at = c.local_addr();
    let mut a = Member::start(a, &identity(1), &[(1, a_at), (2, c_at)], config());
    let mut c = Member::start(c, &identity(3), &[(1, a_at), (3, c_at)], config());
    // Node 1 dials node 3 as node 2, and refuses the connection from node 3 as unknown.
    let mut reports = [a.refusal().await, a.refusal().await];
    reports.sort();
    assert_eq!(
        [reports[0].0, reports[1].0],
        [Some(NodeId(2)), Some(NodeId(3))]
    );
    assert!(
        reports[0]
            .1
            .contains("looked for node 2 where node 3 answers"),
        "{reports:?}"
    );
    assert!(
        reports[1]
            .1
            .contains("node 3 is not among the peers of node 1"),
        "{reports:?}"
    );
    assert_eq!(status_refusal_kind(&a), Some(PeerRefusalKind::WrongNode));
    let mut reports = [c.refusal().await.1, c.refusal().await.1];
    // The status of node 3 shows whichever refusal came last.
    let kinds = [PeerRefusalKind::WrongNode, PeerRefusalKind::UnknownPeer];
    assert!(status_refusal_kind(&c).is_some_and(|kind| kinds.contains(&kind)));
    reports.sort();
    assert!(
        reports[0].contains("looked for node 2 where node 3 answers"),
        "{reports:?}"
    );
    assert!(
        reports[1].contains("node 3 is not among the peers of node 1"),
        "{reports:?}"
    );
    let unknown = TransportEvent::UnknownPeer {
        peer: NodeId(3),
        address: c_at.to_string(),
    };
    a.until(&unknown).await;
    for member in [&mut a, &mut c] {
        let later = member.events_within(QUIET_PERIOD).await;
        let is_expected =
            |event| matches!(event, &TransportEvent::Unreachable(_)) || *event == unknown;
        assert!(later.iter().all(is_expected), "{later:?}");
    }
}

#[tokio::test]
async fn own_node_id_is_refused() {
    let a = listen().await;
    let address = a.local_addr();
    let mut a = Member::start(a, &identity(1), &[(2, address)], config());
    let twin = identity(1);
    for _ in 0..3 {
        let mut raw_peer = RawPeer::dial_with_hello(address, &hello([1, 1], &twin, 1)).await;
        let refusal = raw_peer.read_frame().await.unwrap();
        assert_eq!(refusal.kind, REFUSAL);
        let both_addresses =
            format!("two processes call themselves node 1, at {address} and at 127.0.0.1:");
        assert!(String::from_utf8_lossy(&refusal.head).contains(&both_addresses));
        raw_peer.wait_closed().await;
    }
    let later = a.events_within(QUIET_PERIOD).await;
    let is_about_twin = |event: &&TransportEvent| matches!(event, TransportEvent::Refused { reason, .. } if reason.contains("two processes"));
    assert_eq!(later.iter().filter(is_about_twin).count(), 1, "{later:?}");
}

#[tokio::test]
async fn own_address_given_for_peer_is_reported_as_such() {
    let a = listen().await;
    let address = a.local_addr();
    let mut a = Member::start(a, &identity(1), &[(2, address)], config());
    let (_, reason) = a.refusal().await;
    assert!(
        reason.starts_with("node 1 reached itself at the address of node 2"),
        "{reason}"
    );
}

#[tokio::test]
async fn second_process_with_same_id_is_refused() {
    let (mut a, address, _reserved_port) = Member::alone().await;
    let first = identity(2);
    let second = identity(2);
    let mut older = RawPeer::connect_as(address, &first, 1).await;
    let _newer = RawPeer::connect_as(address, &second, 1).await;
    older.wait_closed().await;
    // A replaced incarnation that connects again must still be running, so two processes share the
    // ID.
    let mut older = RawPeer::dial_with_hello(address, &hello([1, 1], &first, 1)).await;
    assert_eq!(older.read_frame().await.unwrap().kind, REFUSAL);
    let (peer, reason) = a.refusal().await;
    assert_eq!(peer, Some(NodeId(2)));
    assert!(
        reason.contains("two processes call themselves node 2"),
        "{reason}"
    );
    assert_eq!(status_refusal_kind(&a), Some(PeerRefusalKind::SameNode));
}

/// An operator starts a second node with the ID of a running member and its own data directory.
#[tokio::test]
async fn duplicate_id_does_not_displace_connected_member() {
    let (mut a, address, _reserved_port) = Member::alone().await;
    let member = identity(2);
    let mistaken = Identity {
        store: StoreId(99),
        ..identity(2)
    };
    let mut connected = RawPeer::connect_as(address, &member, 1).await;
    assert!(!accepts(address, &mistaken).await);
    assert!(
        a.refusal()
            .await
            .1
            .contains("two processes call themselves node 2")
    );
    connected
        .write(&RawFrame::message(1, b"still here").bytes())
        .await;
    assert_eq!(a.frame().await.1, frame(b"still here"));
}

/// The member restarts, and a process with the same ID and another store has connected first.
#[tokio::test]
async fn duplicate_id_does_not_lock_out_restarted_member() {
    let (mut a, address, _reserved_port) = Member::alone().await;
    let member = identity(2);
    let mistaken = Identity {
        store: StoreId(99),
        ..identity(2)
    };
    a.tcp.set_store(member.node, Some(member.store));
    let mut duplicate = RawPeer::connect_as(address, &mistaken, 1).await;
    let mut returned = RawPeer::connect_as(address, &member, 1).await;
    duplicate.wait_closed().await;
    returned
        .write(&RawFrame::message(1, b"back again").bytes())
        .await;
    assert_eq!(a.frame().await.1, frame(b"back again"));
    assert!(
        !accepts(address, &mistaken).await,
        "the member is connected"
    );
}

/// Returns whether the node at `address` accepts this incarnation of node 2, and then disconnects.
async fn accepts(address: SocketAddr, incarnation: &Identity) -> bool {
    let mut raw_peer = RawPeer::dial_with_hello(address, &hello([1, 1], incarnation, 1)).await;
    raw_peer.read_frame().await.unwrap().kind == HELLO
}

#[tokio::test]
async fn late_hello_of_dead_process_does_not_lock_out_successor() {
    let (mut a, address, _reserved_port) = Member::alone().await;
    let dead = identity(2);
    let live = identity(2);
    let mut before = RawPeer::connect_as(address, &live, 1).await;
    assert!(
        accepts(address, &dead).await,
        "an unknown incarnation counts as newer"
    );
    before.wait_closed().await;
    // The live process is refused only until the node sees the dead connection close.
    let deadline = Instant::now() + Duration::from_secs(20);
    while !accepts(address, &live).await {
        assert!(
            Instant::now() < deadline,
            "the live process stays locked out"
        );
    }
    // An incarnation that has sent frames is not replaced by an earlier incarnation, even while
    // disconnected.
    let newer = identity(2);
    let mut raw_peer = RawPeer::connect_as(address, &newer, 1).await;
    raw_peer
        .write(&RawFrame::message(1, b"alive").bytes())
        .await;
    assert_eq!(a.frame().await.1, frame(b"alive"));
    drop(raw_peer);
    while a.tcp.peers()[0].calls {
        tokio::task::yield_now().await;
    }
    assert!(!accepts(address, &live).await);
    assert!(
        a.refusal()
            .await
            .1
            .contains("two processes call themselves node 2")
    );
    assert!(accepts(address, &newer).await);
}

#[tokio::test]
async fn inbound_incompatible_version_is_refused() {
    let (mut a, address, _reserved_port) = Member::alone().await;
    let newer = identity(2);
    for _ in 0..3 {
        let mut raw_peer = RawPeer::dial_with_hello(address, &hello([2, 9], &newer, 1)).await;
        assert_eq!(raw_peer.read_frame().await.unwrap().kind, REFUSAL);
    }
    let (_, reason) = a.refusal().await;
    assert!(
        reason.contains("node 2 speaks the protocol versions 2 to 9, node 1 1 to 1"),
        "{reason}"
    );
    assert_eq!(status_refusal_kind(&a), Some(PeerRefusalKind::Version));
    let later = a.events_within(QUIET_PERIOD).await;
    assert!(
        !later
            .iter()
            .any(|event| matches!(event, TransportEvent::Refused { .. })),
        "{later:?}"
    );
    // A peer that also supports our version is accepted, whatever a later version appends to its
    // hello.
    let mut raw_peer = RawPeer::dial(address).await;
    let mut newer_hello = hello([1, 9], &newer, 1);
    newer_hello.extend(b"and a favourite colour");
    raw_peer.write(&RawFrame::hello(&newer_hello).bytes()).await;
    assert_eq!(raw_peer.read_frame().await.unwrap().kind, HELLO);
    raw_peer.write(&RawFrame::message(1, b"hi").bytes()).await;
    assert_eq!(a.frame().await, (NodeId(2), frame(b"hi")));
}

#[tokio::test]
async fn outbound_incompatible_version_is_refused() {
    let b = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let me = identity(1);
    let mut a = Member::start(
        listen().await,
        &me,
        &[(2, b.local_addr().unwrap())],
        config(),
    );
    let (stream, _) = b.accept().await.unwrap();
    let mut raw_peer = RawPeer { stream };
    let port = a.tcp.local_addr().port().to_le_bytes();
    assert_eq!(
        raw_peer.read_frame().await.unwrap().head,
        [&hello([1, 1], &me, 2)[..], &port].concat()
    );
    raw_peer
        .write(&RawFrame::hello(&hello([7, 9], &identity(2), 1)).bytes())
        .await;
    let (peer, reason) = a.refusal().await;
    assert_eq!(peer, Some(NodeId(2)));
    assert!(
        reason.contains("node 2 speaks the protocol versions 7 to 9"),
        "{reason}"
    );
    assert_eq!(status_refusal_kind(&a), Some(PeerRefusalKind::Version));
    raw_peer.wait_closed().await;
}

/// Returns the hello of node 2 as release 0.1.2 sends it, without the feature `large`.
fn hello_of_0_1_2() -> RawFrame {
    let mut hello = hello([1, 1], &identity(2), 1);
    let offers_at = hello.len() - (4 + 4 + 32);
    hello[offers_at] = 1;
    RawFrame::hello(&hello)
}

const UPGRADE_ADVICE: &str = "node 2 runs a version of quorate before 0.1.3, and node 1 refuses it; upgrade all members to 0.1.3 first";

#[tokio::test]
async fn inbound_release_before_0_1_3_is_refused_with_advice() {
    let (mut a, address, _reserved_port) = Member::alone().await;
    let mut raw_peer = RawPeer::dial(address).await;
    raw_peer.write(&hello_of_0_1_2().bytes()).await;
    let refusal = raw_peer.read_frame().await.unwrap();
    assert_eq!(refusal.kind, REFUSAL);
    assert_eq!(&refusal.head[1..], UPGRADE_ADVICE.as_bytes());
    assert_eq!(a.refusal().await.1, UPGRADE_ADVICE);
    assert_eq!(status_refusal_kind(&a), Some(PeerRefusalKind::Version));
}

#[tokio::test]
async fn outbound_release_before_0_1_3_is_refused_with_advice() {
    let (mut a, listener) = Member::dialling(config()).await;
    let (stream, _) = listener.accept().await.unwrap();
    let mut raw_peer = RawPeer { stream };
    assert_eq!(raw_peer.read_frame().await.unwrap().kind, HELLO);
    raw_peer.write(&hello_of_0_1_2().bytes()).await;
    assert_eq!(a.refusal().await.1, UPGRADE_ADVICE);
    assert_eq!(status_refusal_kind(&a), Some(PeerRefusalKind::Version));
    raw_peer.wait_closed().await;
}
