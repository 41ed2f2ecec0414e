//! Tests of listen addresses and of name resolution.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use quorate_consensus_api::{Lane, NodeId, PeerRefusalKind, Transport, TransportEvent};
use quorate_test_base::wait::eventually;
use quorate_transport_tcp::{Resolver, Tcp};
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::captured_log::lines_with;
use crate::member::{Member, config, frame, identity, listen};

#[tokio::test]
async fn ipv6_peers_connect() {
    crate::captured_log::start();
    let (Ok(a), Ok(b)) = (Tcp::listen("[::1]:0").await, Tcp::listen("[::1]:0").await) else {
        println!("skipped: this machine has no ::1");
        return;
    };
    let peers = [(1, a.local_addr()), (2, b.local_addr())];
    assert!(peers.iter().all(|(_, address)| address.is_ipv6()));
    let mut a = Member::start(a, &identity(1), &peers, config());
    let mut b = Member::start(b, &identity(2), &peers, config());
    a.exchange_frames(&mut b).await;
}

/// Each node listens on the wildcard address and is dialled at 127.0.0.1.
#[tokio::test]
async fn wildcard_listener_is_reached_at_specific_address() {
    crate::captured_log::start();
    let a = Tcp::listen("0.0.0.0:0").await.unwrap();
    let b = Tcp::listen("0.0.0.0:0").await.unwrap();
    let at = |bound: SocketAddr| SocketAddr::from(([127, 0, 0, 1], bound.port()));
    let peers = [(1, at(a.local_addr())), (2, at(b.local_addr()))];
    let secret = quorate_transport_tcp::Secret::new([1; 32]).unwrap();
    let [mut a, mut b] = [(a, 1), (b, 2)].map(|(listener, node)| {
        let tcp = listener.with_peers(node, peers).with_config(config());
        Member::attach(tcp.with_secret(secret.clone()), &identity(node))
    });
    a.exchange_frames(&mut b).await;
    assert_eq!(
        *a.tcp.peers()[0].address,
        *peers[1].1.to_string(),
        "the status shows the dialled address"
    );
}

const NAME: &str = "node-2.orchard:7000";

/// A mock resolver whose records can change.
#[derive(Clone, Default, Debug)]
struct MockResolver {
    records: Arc<Mutex<HashMap<String, Vec<SocketAddr>>>>,
    lookups: Arc<AtomicUsize>,
}

impl MockResolver {
    fn set(&self, name: &str, addresses: &[SocketAddr]) {
        self.records
            .lock()
            .unwrap()
            .insert(name.to_owned(), addresses.to_vec());
    }
}

#[async_trait]
impl Resolver for MockResolver {
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        self.lookups.fetch_add(1, Relaxed);
        let found = self.records.lock().unwrap().get(address).cloned();
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// The warning is delayed by the idle timeout, because a name may appear only when its machine
/// starts.
#[tokio::test]
async fn unknown_host_name_is_logged_once() {
    const NAME: &str = "node-3.orchard:7000";
    let config = config().idle_timeout(Duration::from_millis(100));
    let tcp = listen()
        .await
        .with_peers(1, [(2, NAME)])
        .with_config(config);
    let names = MockResolver::default();
    let mut a = Member::attach(tcp.with_resolver(names.clone()), &identity(1));
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    let lines = || lines_with(&["peer is unreachable", NAME]);
    eventually("the log line", async || lines() > 0).await;
    // At the mean backoff of 10 ms, these attempts span several idle timeouts.
    let lookups = || names.lookups.load(Relaxed);
    let before = lookups();
    eventually("100 further attempts", async || lookups() >= before + 100).await;
    assert_eq!(lines(), 1);
    let shown = a.tcp.peers().remove(0).refusal.unwrap();
    assert_eq!(shown.kind, PeerRefusalKind::Unreachable);
    assert!(
        shown.reason.contains(NAME) && shown.reason.contains("not found"),
        "{}",
        shown.reason
    );
}

#[tokio::test]
async fn name_is_resolved_for_every_connection() {
    let names = MockResolver::default();
    let a = listen().await;
    let a_at = a.local_addr();
    let tcp = a
        .with_peers(1, [(2, NAME)])
        .with_config(config())
        .with_resolver(names.clone());
    let mut a = Member::attach(tcp, &identity(1));
    a.until(&TransportEvent::Unreachable(NodeId(2))).await; // the name does not resolve yet
    let (_reserved_port, dead_address) = crate::member::dead_address();
    for incarnation in 0..3_u8 {
        // The peer restarts at a new address, and its name follows. An address without a listener
        // is skipped.
        let b = listen().await;
        names.set(NAME, &[dead_address, b.local_addr()]);
        let mut b = Member::start(b, &identity(2), &[(1, a_at)], config());
        a.until(&TransportEvent::Connected(NodeId(2))).await;
        a.send(2, Lane::Data, &frame(&[incarnation]));
        assert_eq!(b.frame().await, (NodeId(1), frame(&[incarnation])));
        assert_eq!(&*a.tcp.peers()[0].address, NAME);
        drop(b);
        a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    }
}

#[tokio::test]
async fn unresponsive_address_does_not_hide_next_address() {
    // The OS accepts the connection, but nothing responds.
    let unresponsive = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let a = listen().await;
    let b = listen().await;
    let names = MockResolver::default();
    names.set(NAME, &[unresponsive.local_addr().unwrap(), b.local_addr()]);
    let config = config().connect_timeout(Duration::from_millis(400));
    let _b = Member::start(b, &identity(2), &[(1, a.local_addr())], config.clone());
    let tcp = a
        .with_peers(1, [(2, NAME)])
        .with_config(config)
        .with_resolver(names);
    let mut a = Member::attach(tcp, &identity(1));
    a.until(&TransportEvent::Connected(NodeId(2))).await;
}

#[tokio::test]
async fn refusal_is_reported_although_next_address_is_dead() {
    let a = listen().await;
    let c = listen().await;
    let (_reserved_port, dead_address) = crate::member::dead_address();
    let names = MockResolver::default();
    names.set(NAME, &[c.local_addr(), dead_address]);
    let _c = Member::start(c, &identity(3), &[], config());
    let tcp = a
        .with_peers(1, [(2, NAME)])
        .with_config(config())
        .with_resolver(names);
    let mut a = Member::attach(tcp, &identity(1));
    assert!(
        a.refusal()
            .await
            .1
            .contains("looked for node 2 where node 3 answers")
    );
}

/// The connect timeout is 1 hour, so the test fails if the unresponsive address gets an equal share
/// of that time.
#[tokio::test]
async fn unresponsive_address_delays_reconnect_only_briefly() {
    let unresponsive = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let a = listen().await;
    let b = listen().await;
    let at_a = a.local_addr();
    let at_b = b.local_addr();
    let names = MockResolver::default();
    names.set(NAME, &[unresponsive.local_addr().unwrap(), at_b]);
    let config = config().connect_timeout(Duration::from_secs(3600));
    let tcp = a
        .with_peers(1, [(2, NAME)])
        .with_config(config.clone())
        .with_resolver(names);
    let mut a = Member::attach(tcp, &identity(1));
    let mut b = Member::start(b, &identity(2), &[(1, at_a)], config.clone());
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    drop(b);
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
    // While the peer is down, its own address refuses at once, and the other address does not
    // respond.
    sleep(Duration::from_millis(300)).await;
    b = Member::start(
        Tcp::listen(&at_b.to_string()).await.unwrap(),
        &identity(2),
        &[(1, at_a)],
        config,
    );
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    drop(b);
}
