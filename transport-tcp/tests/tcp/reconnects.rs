//! Tests of connecting, of detecting broken connections, and of reconnecting.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_consensus_api::{
    ConnectionState, EngineName, Frame, Identity, Lane, NodeId, PeerRefusalKind, SendError,
    Transport, TransportEvent,
};
use quorate_transport_tcp::{Listener, Tcp};

use crate::member::{Member, config, dead_address, frame, identity, listen};
use crate::raw_peer::{PING, RawFrame, RawPeer};

/// Listens on a port that another listener has just closed.
pub(crate) async fn listen_again(address: SocketAddr) -> Listener {
    loop {
        match Tcp::listen(address).await {
            Ok(listener) => return listener,
            Err(_) => tokio::task::yield_now().await, // the tasks of the old listener are still ending
        }
    }
}

#[tokio::test]
async fn restarted_peer_reconnects() {
    let (mut a, b) = Member::connected_pair(config()).await;
    let a_at = a.tcp.local_addr();
    let b_at = b.tcp.local_addr();
    drop(b);
    for incarnation in 0..3u8 {
        a.until(&TransportEvent::Unreachable(NodeId(2))).await;
        let stale = a.tcp.send(NodeId(2), Lane::Control, frame(b"stale"));
        assert_eq!(stale, Err(SendError::Unreachable));
        let mut b = Member::start(
            listen_again(b_at).await,
            &identity(2),
            &[(1, a_at)],
            config(),
        );
        a.until(&TransportEvent::Connected(NodeId(2))).await;
        a.send(2, Lane::Control, &frame(&[incarnation]));
        assert_eq!(b.frame().await, (NodeId(1), frame(&[incarnation])));
        b.send(1, Lane::Control, &frame(&[incarnation]));
        assert_eq!(a.frame().await, (NodeId(2), frame(&[incarnation])));
    }
}

#[tokio::test]
async fn ended_peer_is_reported_down_once() {
    let (mut a, b) = Member::connected_pair(config()).await;
    drop(b);
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    a.until(&TransportEvent::Down(NodeId(2))).await;
    let later = a.events_within(Duration::from_millis(100)).await;
    assert!(
        !later.contains(&TransportEvent::Down(NodeId(2))),
        "{later:?}"
    );
}

#[tokio::test]
async fn starting_peer_is_dialled_without_backoff() {
    let day = Duration::from_hours(24);
    let long_backoff = config().backoff_min(day).backoff_max(day);
    let (reserved_port, b_at) = dead_address();
    let mut a = Member::start(listen().await, &identity(1), &[(2, b_at)], long_backoff);
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    drop(reserved_port);
    for _ in 0..2 {
        let b = Member::start(
            listen_again(b_at).await,
            &identity(2),
            &[(1, a.tcp.local_addr())],
            config(),
        );
        a.until(&TransportEvent::Connected(NodeId(2))).await;
        drop(b);
        a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    }
}

#[tokio::test]
async fn never_started_peer_is_reported_unreachable_once() {
    let (_reserved_port, dead_at) = dead_address();
    let peers = [
        (2, dead_at.to_string()),
        (3, "name.invalid:7000".to_owned()),
    ];
    let mut a = Member::attach(
        listen().await.with_peers(1, &peers).with_config(config()),
        &identity(1),
    );
    let mut reports = [a.next().await, a.next().await];
    reports.sort_by_key(|event| format!("{event:?}"));
    assert_eq!(
        reports,
        [
            TransportEvent::Unreachable(NodeId(2)),
            TransportEvent::Unreachable(NodeId(3))
        ]
    );
    assert_eq!(a.events_within(Duration::from_millis(100)).await, []);
}

#[tokio::test]
async fn peer_is_reached_by_host_name() {
    let a = listen().await;
    let b = listen().await;
    let peers = [(1, a.local_addr()), (2, b.local_addr())];
    let names = peers.map(|(node, address)| (node, format!("localhost:{}", address.port())));
    let mut a = Member::attach(a.with_peers(1, &names).with_config(config()), &identity(1));
    let mut b = Member::start(b, &identity(2), &peers, config());
    a.send(2, Lane::Data, &frame(b"by name"));
    assert_eq!(b.frame().await, (NodeId(1), frame(b"by name")));
}

#[tokio::test]
async fn unresponsive_peer_times_out() {
    let config = config().idle_timeout(Duration::from_millis(200));
    let (mut a, b) = Member::dialling(config).await;
    // The peer's OS still accepts bytes, but no process responds to pings.
    let me = identity(2);
    let mut accepted = RawPeer::accept(&b, &me, 1).await;
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    // The inbound connection stays idle too.
    let mut dialled = RawPeer::connect_as(a.tcp.local_addr(), &me, 1).await;
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    assert_eq!(accepted.read_frame().await.unwrap().kind, PING);
    accepted.wait_closed().await;
    dialled.wait_closed().await;
}

#[tokio::test]
async fn peer_that_stops_reading_times_out() {
    let config = config().idle_timeout(Duration::from_millis(200));
    let (mut a, b) = Member::dialling(config).await;
    let _reads_nothing = RawPeer::accept(&b, &identity(2), 1).await;
    let large = Frame {
        head: crate::member::bytes(1 << 20, 0),
        ..Frame::default()
    };
    for _ in 0..60 {
        a.send(2, Lane::Data, &large);
    }
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
}

#[tokio::test]
async fn idle_connection_stays_open() {
    let config = config().idle_timeout(Duration::from_millis(200));
    let (mut a, mut b) = Member::connected_pair(config).await;
    // Open a bulk connection too.
    a.send(2, Lane::Bulk, &frame(b"bulk"));
    b.frame().await;
    assert_eq!(a.events_within(Duration::from_secs(1)).await, []);
    assert_eq!(b.events_within(Duration::from_millis(1)).await, []);
    a.send(2, Lane::Data, &frame(b"on the same connection"));
    assert_eq!(
        b.next().await,
        TransportEvent::Frame {
            from: NodeId(1),
            frame: frame(b"on the same connection")
        }
    );
}

#[tokio::test]
async fn new_connection_closes_old_connection() {
    let (mut a, a_at, _reserved_port) = Member::alone().await;
    let me = identity(2);
    let mut old = RawPeer::connect_as(a_at, &me, 1).await;
    old.write(&RawFrame::message(1, b"first").bytes()).await;
    assert_eq!(a.frame().await.1, frame(b"first"));
    let half = RawFrame::message(2, b"half a frame").bytes();
    old.write(&half[..40]).await;
    let mut new = RawPeer::connect_as(a_at, &me, 1).await;
    old.wait_closed().await;
    new.write(&RawFrame::message(1, b"second").bytes()).await;
    assert_eq!(a.frame().await.1, frame(b"second"));
}

/// The node requests lost bulk data again. Entries use the consensus connection, which stays open.
#[tokio::test]
async fn lost_bulk_connection_does_not_affect_other_lanes() {
    let me = identity(2);
    let (mut a, b) = Member::dialling(config()).await;
    let mut consensus = RawPeer::accept(&b, &me, 1).await;
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    a.send(2, Lane::Bulk, &frame(b"chunk"));
    let (stream, _) = b.accept().await.unwrap();
    drop(stream);
    assert_eq!(
        a.events_within(Duration::from_millis(50)).await,
        [],
        "the loss of a bulk connection is not reported"
    );
    a.send(2, Lane::Data, &frame(b"entry"));
    while consensus.read_frame().await.unwrap().head != b"entry" {}
}

#[tokio::test]
async fn dropped_transport_closes_all_sockets() {
    let (a, mut b) = Member::connected_pair(config()).await;
    let a_at = a.tcp.local_addr();
    let mut silent = RawPeer::dial(a_at).await;
    drop(a);
    silent.wait_closed().await;
    b.until(&TransportEvent::Unreachable(NodeId(1))).await;
    drop(listen_again(a_at).await);
}

#[tokio::test]
async fn invalid_setup_fails_at_start() {
    let peers = [(1, "127.0.0.1:0")];
    let assert_contains = |error: quorate_consensus_api::TransportError, text: &str| {
        assert!(error.to_string().contains(text), "{error}");
    };
    assert_contains(
        Tcp::bind(2, &peers).await.unwrap_err(),
        "node 2 is not among its peers",
    );
    assert_contains(
        Tcp::bind(1, [(1, "nowhere")]).await.unwrap_err(),
        "cannot listen on nowhere",
    );
    let mut tcp = Tcp::bind(1, &peers).await.unwrap();
    let taken = [(2, tcp.local_addr())];
    assert_contains(
        Tcp::bind(2, &taken).await.unwrap_err(),
        "is in use; stop the other process",
    );
    assert_contains(
        tcp.attach(&identity(2)).unwrap_err(),
        "bound for node 1, and node 2 attaches it",
    );
    let wrong = config().frame_bytes_max(usize::MAX);
    let mut misconfigured = Tcp::bind(1, &peers).await.unwrap().with_config(wrong);
    assert_contains(
        misconfigured.attach(&identity(1)).unwrap_err(),
        "frame_bytes_max is 18446744073709551615; it may be 1 to 64 MiB",
    );
    let mut elsewhere = Tcp::bind(1, &peers).await.unwrap();
    let attach = move || elsewhere.attach(&identity(1)).unwrap_err();
    assert_contains(
        std::thread::spawn(attach).join().unwrap(),
        "within a tokio runtime",
    );
    let me: Identity = identity(1);
    tcp.attach(&me).unwrap();
    assert_contains(tcp.attach(&me).unwrap_err(), "attached already");
}

/// A transport may be bound in one runtime and attached in another.
#[test]
fn transport_moves_between_runtimes() {
    let runtime = || {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap()
    };
    let (a, b) = runtime().block_on(async { (listen().await, listen().await) });
    let peers = [(1, a.local_addr()), (2, b.local_addr())];
    runtime().block_on(async {
        let mut a = Member::start(a, &identity(1), &peers, config());
        let mut b = Member::start(b, &identity(2), &peers, config());
        a.send(2, Lane::Data, &frame(b"moved"));
        assert_eq!(b.frame().await.1, frame(b"moved"));
    });
}

#[tokio::test]
async fn peer_can_be_added_moved_and_removed() {
    let mut a = Member::start(listen().await, &identity(1), &[], config());
    let a_at = a.tcp.local_addr();
    let me = identity(2);
    // The unknown peer is refused. Once the peer is added, both directions connect.
    let b = listen().await;
    let first = b.local_addr();
    let mut b = Member::start(b, &me, &[(1, a_at)], config());
    assert!(
        b.refusal()
            .await
            .1
            .contains("node 2 is not among the peers of node 1")
    );
    a.tcp.set_address(NodeId(2), &first.to_string());
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    a.send(2, Lane::Data, &frame(b"welcome"));
    assert_eq!(b.frame().await.1, frame(b"welcome"));
    b.until_open().await;
    b.send(1, Lane::Data, &frame(b"thanks"));
    assert_eq!(a.frame().await, (NodeId(2), frame(b"thanks")));
    // The peer moves while its old process still runs.
    let again = listen().await;
    a.tcp
        .set_address(NodeId(2), &again.local_addr().to_string());
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    drop(b);
    let mut moved = Member::start(again, &me, &[(1, a_at)], config());
    a.until_open().await;
    a.send(2, Lane::Data, &frame(b"here"));
    assert_eq!(moved.frame().await.1, frame(b"here"));
    // Setting the same address again changes nothing.
    let status = a.tcp.peers();
    a.tcp.set_address(NodeId(2), &status[0].address);
    moved.until_open().await;
    moved.send(1, Lane::Data, &frame(b"from here"));
    assert_eq!(a.frame().await.1, frame(b"from here"));
    // After `forget`, both directions are disconnected.
    a.tcp.forget(NodeId(2));
    assert_eq!(
        a.tcp.send(NodeId(2), Lane::Data, frame(b"")),
        Err(SendError::UnknownPeer)
    );
    assert_eq!(a.tcp.peers(), []);
    moved.until(&TransportEvent::Unreachable(NodeId(1))).await;
    assert!(
        moved
            .refusal()
            .await
            .1
            .contains("node 2 is not among the peers of node 1")
    );
    a.tcp.set_address(NodeId(2), &status[0].address);
    moved.until(&TransportEvent::Connected(NodeId(1))).await;
}

#[tokio::test]
async fn status_shows_state_of_every_connection() {
    let (_reserved_port, dead_at) = dead_address();
    let b = listen().await;
    let peers = [(2, b.local_addr()), (3, dead_at)];
    let mut a = Member::start(listen().await, &identity(1), &peers, config());
    let status = a.tcp.peers();
    assert_eq!(
        status.iter().map(|peer| peer.peer).collect::<Vec<_>>(),
        [NodeId(2), NodeId(3)]
    );
    assert!(
        status
            .iter()
            .all(|peer| peer.reach == ConnectionState::Untried && !peer.calls)
    );
    a.until(&TransportEvent::Unreachable(NodeId(3))).await;
    assert_eq!(
        (a.tcp.peers()[1].reach, &*a.tcp.peers()[1].address),
        (ConnectionState::Closed, &*dead_at.to_string())
    );
    // A peer with another engine is refused. The status shows the refusal until a matching peer
    // connects.
    let b_at = b.local_addr();
    let wrong = Identity {
        engine: EngineName("multi-paxos"),
        ..identity(2)
    };
    let a_at = a.tcp.local_addr();
    let b = Member::start(b, &wrong, &[(1, a_at)], config());
    a.refusal().await;
    let refusal = a.tcp.peers()[0].refusal.clone().unwrap();
    assert_eq!(refusal.kind, PeerRefusalKind::Engine);
    assert!(
        refusal.reason.contains("run one engine on all nodes"),
        "{}",
        refusal.reason
    );
    drop(b);
    let mut b = Member::start(
        listen_again(b_at).await,
        &identity(2),
        &[(1, a_at)],
        config(),
    );
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    b.until(&TransportEvent::Connected(NodeId(1))).await;
    let status = &a.tcp.peers()[0];
    assert_eq!(
        (status.reach, status.calls, &status.refusal),
        (ConnectionState::Open, true, &None)
    );
}
