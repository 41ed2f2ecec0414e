//! Tests that repeated failures use few resources and that their log lines are throttled.

use std::time::{Duration, Instant};

use quorate_consensus_api::{
    ClusterName, Identity, Lane, NodeId, PeerRefusalKind, Transport, TransportEvent,
};
use quorate_test_base::wait::Wait;
use quorate_transport_tcp::TcpConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use crate::captured_log::lines_with;
use crate::member::{Member, config, frame, identity, listen};
use crate::raw_peer::{HELLO, REFUSAL, RawFrame, RawPeer, hello};

const TIMES: usize = 30;

#[tokio::test]
async fn repeated_refusal_by_peer_is_reported_once() {
    let (mut a, b) = Member::dialling(config()).await;
    let text = "you are of another orchard, whose apples are sour";
    for _ in 0..TIMES {
        let (stream, _) = b.accept().await.unwrap();
        let mut raw_peer = RawPeer { stream };
        assert_eq!(raw_peer.read_frame().await.unwrap().kind, HELLO);
        let refusal = [&[2], text.as_bytes()].concat();
        raw_peer
            .write(
                &RawFrame {
                    kind: REFUSAL,
                    ..RawFrame::hello(&refusal)
                }
                .bytes(),
            )
            .await;
        raw_peer.wait_closed().await;
    }
    let reports = a.events_within(Duration::from_millis(100)).await;
    let refusals = reports
        .iter()
        .filter(|event| matches!(event, TransportEvent::Refused { .. }));
    assert_eq!(refusals.count(), 1, "{reports:?}");
    let shown = a.tcp.peers()[0].refusal.clone().unwrap();
    assert_eq!(
        (shown.kind, &*shown.reason),
        (PeerRefusalKind::Cluster, text)
    );
}

#[tokio::test]
async fn refusal_by_peer_that_no_longer_listens_leaves_the_status() {
    let (mut a, b) = Member::dialling(config()).await;
    let mut raw_peer = RawPeer {
        stream: b.accept().await.unwrap().0,
    };
    assert_eq!(raw_peer.read_frame().await.unwrap().kind, HELLO);
    raw_peer
        .write(
            &RawFrame {
                kind: REFUSAL,
                ..RawFrame::hello(b"\x02another cluster")
            }
            .bytes(),
        )
        .await;
    a.refusal().await;
    let is_shown = || {
        a.tcp.peers()[0]
            .refusal
            .as_ref()
            .is_some_and(|it| it.kind == PeerRefusalKind::Cluster)
    };
    assert!(is_shown());
    drop(b);
    let wait = Wait {
        timeout: Duration::from_secs(30),
        ..Wait::DEFAULT
    };
    wait.until("the status drops the refusal", async || !is_shown())
        .await;
}

#[tokio::test]
async fn repeated_refusal_of_peer_is_reported_once() {
    let (mut a, at, _reserved_port) = Member::alone().await;
    let other = Identity {
        cluster: ClusterName::new("plantation").unwrap(),
        ..identity(2)
    };
    for _ in 0..TIMES {
        let mut raw_peer = RawPeer::dial_with_hello(at, &hello([1, 1], &other, 1)).await;
        assert_eq!(raw_peer.read_frame().await.unwrap().kind, REFUSAL);
        raw_peer.wait_closed().await;
    }
    let reports = a.events_within(Duration::from_millis(100)).await;
    let refusals = reports
        .iter()
        .filter(|event| matches!(event, TransportEvent::Refused { .. }));
    assert_eq!(refusals.count(), 1, "{reports:?}");
    assert_eq!(
        a.tcp.peers()[0].refusal.as_ref().unwrap().kind,
        PeerRefusalKind::Cluster
    );
}

/// Uses the default backoff.
#[tokio::test]
async fn down_peer_causes_few_attempts_and_one_log_line() {
    let (mut a, b) = Member::dialling(TcpConfig::default()).await;
    let at = b.local_addr().unwrap();
    let begin = Instant::now();
    let mut attempts = 0_u64;
    while begin.elapsed() < Duration::from_secs(3) {
        let waited = tokio::time::timeout(Duration::from_secs(3), b.accept()).await;
        attempts += u64::from(waited.is_ok()); // the connection is closed at once
    }
    // Mean delays of 5, 10, 20 .. 320 ms, then 500 ms.
    let bound = 20 + 4 * begin.elapsed().as_secs();
    assert!(attempts <= bound, "{attempts} attempts");
    assert_eq!(lines_with(&["unreachable", &at.to_string()]), 1);
    assert_eq!(
        a.events_within(Duration::from_millis(10)).await,
        [TransportEvent::Unreachable(NodeId(2))]
    );
    println!("{attempts} attempts in {:?}", begin.elapsed());
}

/// An unknown process reconnects in a tight loop, from its own loopback address so that its log
/// lines can be identified.
#[tokio::test]
async fn repeated_garbage_is_logged_once_and_does_no_harm() {
    let (mut a, mut b) = Member::connected_pair(config()).await;
    let at = a.tcp.local_addr();
    let garbage = vec![0xa5; 64 << 10];
    let mut sent = 0;
    for _ in 0..300 {
        let socket = TcpSocket::new_v4().unwrap();
        if let Err(error) = socket.bind("127.0.0.77:0".parse().unwrap()) {
            println!("skipped: this machine has no 127.0.0.77 ({error})");
            return;
        }
        let mut unknown_peer = socket.connect(at).await.unwrap();
        while unknown_peer.write_all(&garbage).await.is_ok() {
            sent += garbage.len();
        }
        let mut rest = Vec::new();
        let _end_or_reset = unknown_peer.read_to_end(&mut rest).await;
        assert_eq!(rest, [0_u8; 0]);
    }
    println!(
        "300 times garbage, {} KiB each before the end",
        (sent / 300) >> 10
    );
    assert_eq!(lines_with(&["127.0.0.77", "refused a connection"]), 1);
    b.send(1, Lane::Data, &frame(b"undisturbed"));
    assert_eq!(a.frame().await, (NodeId(2), frame(b"undisturbed")));
    assert_eq!(
        b.events_within(Duration::from_millis(10)).await,
        [],
        "the peer's connections stay open"
    );
}

/// Connections beyond `handshakes_max` are closed oldest first.
#[tokio::test]
async fn too_many_connections_are_logged_once() {
    let config = config()
        .handshakes_max(3)
        .handshake_timeout(Duration::from_secs(600));
    let a = listen().await;
    let at = a.local_addr();
    let mut a = Member::start(a, &identity(1), &[], config);
    let before = lines_with(&["listener error", "too many connections"]);
    let mut idle_peers = Vec::new();
    for _ in 0..200 {
        idle_peers.push(RawPeer::dial(at).await);
    }
    for silent in &mut idle_peers[..197] {
        silent.wait_closed().await;
    }
    let reports = lines_with(&["listener error", "too many connections"]) - before;
    // Another test in this process also exceeds the limit, and shares the log.
    assert!(
        (1..=2).contains(&reports),
        "{reports} log lines for 197 closed connections"
    );
    assert_eq!(a.events_within(Duration::from_millis(10)).await, []);
}

/// The peer sends one byte every 5 ms. The timeout covers the whole handshake, so progress does not
/// extend it.
#[tokio::test]
async fn slow_handshake_times_out() {
    let wait_max = Duration::from_millis(300);
    let a = listen().await;
    let at = a.local_addr();
    let _a = Member::start(a, &identity(1), &[], config().handshake_timeout(wait_max));
    let mut slow_peer = RawPeer::dial(at).await;
    let address = slow_peer.stream.local_addr().unwrap();
    let mut sent = 0;
    for byte in RawFrame::hello(&[0; 1_000]).bytes() {
        if slow_peer.stream.write_all(&[byte]).await.is_err() {
            break;
        }
        sent += 1;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    println!("{sent} bytes in {} ms", wait_max.as_millis());
    assert!(sent < 1_000);
    assert_eq!(
        lines_with(&[&address.to_string(), "no handshake within 300 ms"]),
        1
    );
}
