//! Tests that repeated failures use few resources and that their log lines are throttled.

use std::time::{Duration, Instant};

use consensus_api::{ClusterName, Identity, Lane, NodeId, PeerRefusalKind, Transport, TransportEvent};
use quorate_transport_tcp::Options;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use crate::journal::lines_with;
use crate::member::{Member, frame, identity, listen, options};
use crate::speaker::{HELLO, REFUSAL, Speaker, Wire, hello};

const TIMES: usize = 30;

#[tokio::test]
async fn repeated_refusal_by_peer_is_reported_once() {
    let (mut a, b) = Member::dialling(options()).await;
    let words = "you are of another orchard, whose apples are sour";
    for _ in 0..TIMES {
        let (stream, _) = b.accept().await.unwrap();
        let mut speaker = Speaker { stream };
        assert_eq!(speaker.hear().await.unwrap().kind, HELLO);
        let refusal = [&[2], words.as_bytes()].concat();
        speaker.say(&Wire { kind: REFUSAL, ..Wire::hello(&refusal) }.bytes()).await;
        speaker.is_hung_up().await;
    }
    let told = a.for_a_while(Duration::from_millis(100)).await;
    let refusals = told.iter().filter(|arrival| matches!(arrival, TransportEvent::Refused { .. }));
    assert_eq!(refusals.count(), 1, "{told:?}");
    let shown = a.tcp.peers()[0].refusal.clone().unwrap();
    assert_eq!((shown.kind, &*shown.reason), (PeerRefusalKind::Cluster, words));
}

#[tokio::test]
async fn repeated_refusal_of_peer_is_reported_once() {
    let (mut a, at, _held) = Member::alone().await;
    let other = Identity { cluster: ClusterName::new("plantation").unwrap(), ..identity(2) };
    for _ in 0..TIMES {
        let mut speaker = Speaker::call(at, &hello([1, 1], &other, 1)).await;
        assert_eq!(speaker.hear().await.unwrap().kind, REFUSAL);
        speaker.is_hung_up().await;
    }
    let told = a.for_a_while(Duration::from_millis(100)).await;
    let refusals = told.iter().filter(|arrival| matches!(arrival, TransportEvent::Refused { .. }));
    assert_eq!(refusals.count(), 1, "{told:?}");
    assert_eq!(a.tcp.peers()[0].refusal.as_ref().unwrap().kind, PeerRefusalKind::Cluster);
}

/// Uses the default backoff.
#[tokio::test]
async fn down_peer_causes_few_attempts_and_one_log_line() {
    let (mut a, b) = Member::dialling(Options::default()).await;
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
    assert_eq!(a.for_a_while(Duration::from_millis(10)).await, [TransportEvent::Unreachable(NodeId(2))]);
    println!("{attempts} attempts in {:?}", begin.elapsed());
}

/// An unknown process reconnects in a tight loop, from its own loopback address so that its log lines can be identified.
#[tokio::test]
async fn repeated_garbage_is_logged_once_and_does_no_harm() {
    let (mut a, mut b) = Member::connected_pair(options()).await;
    let at = a.tcp.local_addr();
    let (garbage, mut said) = (vec![0xa5; 64 << 10], 0);
    for _ in 0..300 {
        let socket = TcpSocket::new_v4().unwrap();
        if let Err(error) = socket.bind("127.0.0.77:0".parse().unwrap()) {
            println!("skipped: this machine has no 127.0.0.77 ({error})");
            return;
        }
        let mut stranger = socket.connect(at).await.unwrap();
        while stranger.write_all(&garbage).await.is_ok() {
            said += garbage.len();
        }
        let mut rest = Vec::new();
        let _end_or_reset = stranger.read_to_end(&mut rest).await;
        assert!(rest.is_empty());
    }
    println!("300 times garbage, {} KiB each before the end", (said / 300) >> 10);
    assert_eq!(lines_with(&["127.0.0.77", "refused a connection"]), 1);
    b.send(1, Lane::Data, &frame(b"undisturbed"));
    assert_eq!(a.frame().await, (NodeId(2), frame(b"undisturbed")));
    assert_eq!(b.for_a_while(Duration::from_millis(10)).await, [], "its connections are those it had");
}

/// Connections beyond `handshakes_max` are closed oldest first.
#[tokio::test]
async fn too_many_connections_are_logged_once() {
    let options = Options { handshakes_max: 3, handshake_wait_max: Duration::from_secs(600), ..options() };
    let a = listen().await;
    let at = a.local_addr();
    let mut a = Member::start(a, &identity(1), &[], options);
    let before = lines_with(&["listener error", "too many connections"]);
    let mut crowd = Vec::new();
    for _ in 0..200 {
        crowd.push(Speaker::dial(at).await);
    }
    for silent in &mut crowd[..197] {
        silent.is_hung_up().await;
    }
    let told = lines_with(&["listener error", "too many connections"]) - before;
    // Another test in this process also exceeds the limit, and shares the log.
    assert!((1..=2).contains(&told), "told {told} times of 197");
    assert_eq!(a.for_a_while(Duration::from_millis(10)).await, []);
}

/// The peer sends 1 byte every 5 ms. The timeout covers the whole handshake, so progress does not extend it.
#[tokio::test]
async fn slow_handshake_times_out() {
    let wait_max = Duration::from_millis(300);
    let a = listen().await;
    let at = a.local_addr();
    let _a = Member::start(a, &identity(1), &[], Options { handshake_wait_max: wait_max, ..options() });
    let mut dripping = Speaker::dial(at).await;
    let address = dripping.stream.local_addr().unwrap();
    let mut said = 0;
    for byte in Wire::hello(&[0; 1_000]).bytes() {
        if dripping.stream.write_all(&[byte]).await.is_err() {
            break;
        }
        said += 1;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    println!("{said} bytes in {} ms", wait_max.as_millis());
    assert!(said < 1_000);
    assert_eq!(lines_with(&[&address.to_string(), "no handshake within 300 ms"]), 1);
}
