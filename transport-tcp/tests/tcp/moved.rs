//! Tests of peers whose address has changed, and of invalid addresses.

use std::time::Duration;

use quorate_consensus_api::{
    ConnectionState, Lane, NodeId, PeerRefusalKind, Transport, TransportEvent,
};
use quorate_test_base::wait::eventually;
use quorate_transport_tcp::Tcp;

use crate::captured_log::lines_with;
use crate::member::{Member, config, dead_address, frame, identity, listen};

/// The log has the address that node 2 had before all machines moved. Node 1 is configured with the
/// current address.
#[tokio::test]
async fn stale_log_address_falls_back_to_configured_address() {
    let a = listen().await;
    let b = listen().await;
    let peers = [(1, a.local_addr()), (2, b.local_addr())];
    let (_reserved_port, old_address) = dead_address();
    let mut a = Member::start(a, &identity(1), &peers, config());
    a.tcp.set_address(NodeId(2), &old_address.to_string());
    let mut b = Member::start(b, &identity(2), &peers, config());
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    a.until_open().await;
    a.exchange_frames(&mut b).await;
    assert_eq!(*a.tcp.peers()[0].address, *peers[1].1.to_string());
    // Setting the address that is already in use causes no reconnect.
    a.tcp.set_address(NodeId(2), &peers[1].1.to_string());
    a.exchange_frames(&mut b).await;
    assert_eq!(a.events_within(Duration::from_millis(50)).await, []);
}

/// Node 3 now listens at the former address of node 2.
#[tokio::test]
async fn other_member_at_old_address_is_skipped() {
    let a = listen().await;
    let b = listen().await;
    let c = listen().await;
    let peers = [
        (1, a.local_addr()),
        (2, b.local_addr()),
        (3, c.local_addr()),
    ];
    let _c = Member::start(c, &identity(3), &[], config());
    let mut a = Member::start(a, &identity(1), &peers[..2], config());
    a.tcp.set_address(NodeId(2), &peers[2].1.to_string());
    let mut b = Member::start(b, &identity(2), &peers, config());
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    a.until_open().await;
    a.exchange_frames(&mut b).await;
}

/// Both addresses lead to the peer, and the address from the log takes precedence over the
/// configured address.
#[tokio::test]
async fn working_log_address_overrides_configured_address() {
    let b = Tcp::listen("0.0.0.0:0").await.unwrap();
    let port = b.local_addr().port();
    let configured = format!("127.0.0.1:{port}");
    let from_log = format!("localhost:{port}");
    let mut b = Member::attach(
        b.with_peers(2, [(1, "127.0.0.1:0")])
            .with_config(config())
            .insecure(true),
        &identity(2),
    );
    let a = listen()
        .await
        .with_peers(1, [(2, configured)])
        .with_config(config());
    let mut a = Member::attach(a, &identity(1));
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    a.tcp.set_address(NodeId(2), &from_log);
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    a.send(2, Lane::Data, &frame(b"there"));
    assert_eq!(b.frame().await, (NodeId(1), frame(b"there")));
    assert_eq!(*a.tcp.peers()[0].address, *from_log);
}

#[tokio::test]
async fn invalid_address_is_refused_at_once() {
    crate::captured_log::start();
    let refused = Tcp::bind(1, [(1, "127.0.0.1")])
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("it has no port; write 127.0.0.1:PORT"),
        "{refused}"
    );
    let refused = Tcp::listen(":7000").await.unwrap_err().to_string();
    assert!(
        refused.contains("write HOST:7000, or 0.0.0.0:7000 to listen on all"),
        "{refused}"
    );
    let peers = [(1, "tcp://127.0.0.1:0/"), (2, "10.0.0.2")];
    let refused = Tcp::bind(1, &peers)
        .await
        .unwrap()
        .attach(&identity(1))
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("node 2 cannot be dialled: \"10.0.0.2\" is no address: it has no port"),
        "{refused}"
    );
    // A node's own address may be invalid, because the first release accepted any text there.
    let mut tcp = Tcp::listen("127.0.0.1:0")
        .await
        .unwrap()
        .with_peers(1, [(1, "myself")]);
    tcp.attach(&identity(1)).unwrap();
    assert_eq!(tcp.advertised_address(), None);
    assert!(lines_with(&["\"myself\" is no address of this node"]) > 0);
    // A member validates an address from the operator before it reaches the others.
    let tcp = Tcp::bind(1, &peers[..1]).await.unwrap();
    assert_eq!(
        tcp.check_address(" tcp://node-2:7000/").unwrap(),
        "node-2:7000"
    );
    assert_eq!(
        tcp.check_address("").unwrap(),
        "",
        "an empty address is valid"
    );
    for invalid in ["node-2", "node-2:0", "node-2:65536"] {
        assert!(
            tcp.check_address(invalid)
                .unwrap_err()
                .to_string()
                .contains("write"),
            "{invalid}"
        );
    }
}

#[tokio::test]
async fn peer_outage_and_recovery_are_logged_once() {
    let (reserved_port, dead_at) = dead_address();
    let a = listen().await;
    let at_a = a.local_addr();
    let config = config().idle_timeout(Duration::from_millis(100));
    let mut a = Member::start(a, &identity(1), &[(2, dead_at)], config.clone());
    let lines = |text: &str| lines_with(&[text, &dead_at.to_string()]);
    eventually("a refusal", async || a.tcp.peers()[0].refusal.is_some()).await;
    let shown = a.tcp.peers().remove(0);
    let why = shown.refusal.unwrap();
    assert_eq!(
        (shown.reach, why.kind),
        (ConnectionState::Closed, PeerRefusalKind::Unreachable)
    );
    assert!(why.reason.contains("refused"), "{}", why.reason);
    drop(reserved_port);
    let b = crate::reconnects::listen_again(dead_at).await;
    let _b = Member::start(b, &identity(2), &[(1, at_a)], config);
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    assert_eq!((lines("peer is unreachable"), lines("reconnected")), (1, 1));
    assert_eq!(a.tcp.peers()[0].refusal, None);
}
