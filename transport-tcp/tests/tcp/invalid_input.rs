//! Tests that a node closes a connection on invalid input, logs the reason, and continues to serve
//! its peers.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_consensus_api::{Lane, NodeId, Transport};
use quorate_transport_tcp::TcpConfig;
use tokio::io::AsyncReadExt;
use tokio::net::TcpSocket;
use tokio::time::timeout;

use crate::captured_log::lines_with;
use crate::member::{Member, config, dead_address, frame, identity};
use crate::raw_peer::{HELLO, MESSAGE, PING, PONG, RawFrame, RawPeer, hello};

/// Sends `bytes` to a member on a new connection. Asserts that the member closes the connection,
/// logs `reason` once, and still serves its peer.
async fn assert_closed_on(bytes: &[u8], reason: &str) {
    let (mut a, mut b) =
        Member::connected_pair(config().handshake_timeout(Duration::from_millis(300))).await;
    let mut caller = RawPeer::dial(a.tcp.local_addr()).await;
    let address = caller.stream.local_addr().unwrap();
    caller.write(bytes).await;
    let mut rest = Vec::new();
    let end = caller.stream.read_to_end(&mut rest);
    let _end_or_reset = timeout(Duration::from_secs(20), end)
        .await
        .expect("the connection is closed in time");
    assert!(
        rest.is_empty(),
        "the node must not respond to a peer that does not know the protocol"
    );
    assert_still_connected(&mut a, &mut b).await;
    assert_eq!(
        lines_with(&[&address.to_string(), reason]),
        1,
        "expected exactly one log line with: {reason}"
    );
}

async fn assert_still_connected(a: &mut Member, b: &mut Member) {
    b.send(1, Lane::Data, &frame(b"still there?"));
    assert_eq!(a.frame().await, (NodeId(2), frame(b"still there?")));
    a.send(2, Lane::Control, &frame(b"yes"));
    assert_eq!(b.frame().await, (NodeId(1), frame(b"yes")));
}

#[tokio::test]
async fn http_request_closes_connection() {
    assert_closed_on(b"GET / HTTP/1.1\r\n\r\n", "it may speak HTTP").await;
}

#[tokio::test]
async fn tls_to_plaintext_node_is_reported() {
    let (mut a, mut b) = Member::connected_pair(config()).await;
    let mut caller = RawPeer::dial(a.tcp.local_addr()).await;
    caller.write(&[0x16, 0x03, 0x01, 0x02, 0x00]).await;
    let reason = a.refusal().await.1;
    assert!(
        reason.contains("uses TLS, and node 1 was given none"),
        "{reason}"
    );
    assert_still_connected(&mut a, &mut b).await;
}

#[tokio::test]
async fn garbage_closes_connection() {
    assert_closed_on(&[0xa5; 5_000], "it does not speak this protocol").await;
}

#[tokio::test]
async fn missing_hello_times_out() {
    assert_closed_on(b"", "no handshake within 300 ms").await;
}

#[tokio::test]
async fn truncated_hello_times_out() {
    let whole = RawFrame::hello(&hello([1, 1], &identity(2), 1)).bytes();
    assert_closed_on(&whole[..whole.len() - 1], "no handshake within 300 ms").await;
}

#[tokio::test]
async fn malformed_hello_closes_connection() {
    assert_closed_on(
        &RawFrame::hello(b"good morning").bytes(),
        "its hello cannot be read",
    )
    .await;
}

#[tokio::test]
async fn oversized_hello_closes_connection() {
    assert_closed_on(
        &RawFrame::hello(&[0; 2_000]).bytes()[..32],
        "a frame of 2000 bytes exceeds the limit of 1024",
    )
    .await;
}

#[tokio::test]
async fn message_before_hello_closes_connection() {
    let early = RawFrame {
        version: 0,
        ..RawFrame::message(0, b"open up")
    };
    assert_closed_on(&early.bytes(), "a frame of kind Message has no place here").await;
}

/// Starts two connected members. The first also accepts node 3, which the test impersonates. The
/// socket reserves the address of node 3.
async fn pair_that_knows_node_3(config: TcpConfig) -> (Member, Member, TcpSocket) {
    let (a, b) = Member::connected_pair(config).await;
    let (reserved_port, address) = dead_address();
    a.tcp.set_address(NodeId(3), &address.to_string());
    (a, b, reserved_port)
}

/// Sends `bytes` after a valid handshake. Asserts that the connection is closed with `reason`, and
/// that only the earlier frames arrive.
async fn assert_peer_closed_on(bytes: &[u8], reason: &str) {
    let (mut a, mut b, _reserved_port) = pair_that_knows_node_3(config()).await;
    let rogue = identity(3);
    let address: SocketAddr = a.tcp.local_addr();
    let lines_before = lines_with(&["closed a connection", reason]);
    let mut peer = RawPeer::connect_as(address, &rogue, 1).await;
    let after = RawFrame::message(3, b"after").bytes();
    peer.write(&[&RawFrame::message(1, b"before").bytes(), bytes, &after[..]].concat())
        .await;
    peer.wait_closed().await;
    assert_eq!(a.frame().await, (NodeId(3), frame(b"before")));
    assert!(
        lines_with(&["closed a connection", reason]) > lines_before,
        "no log line contains: {reason}"
    );
    assert_still_connected(&mut a, &mut b).await;
    // The caller may connect again, with valid frames.
    let mut peer = RawPeer::connect_as(address, &rogue, 1).await;
    peer.write(&RawFrame::message(1, b"sorry").bytes()).await;
    assert_eq!(a.frame().await, (NodeId(3), frame(b"sorry")));
}

#[tokio::test]
async fn corrupt_header_closes_connection() {
    let whole = RawFrame::message(2, b"damaged").bytes();
    for at in [2, 3, 4, 6, 7, 8, 12, 16, 20, 24, 28, 31] {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x10;
        assert_peer_closed_on(&damaged, "a frame's header is damaged").await;
    }
}

#[tokio::test]
async fn corrupt_payload_closes_connection() {
    let mut damaged = RawFrame {
        body: b"entries".to_vec(),
        ..RawFrame::message(2, b"head")
    }
    .bytes();
    for at in [32, 36, 42] {
        damaged[at] ^= 1;
        assert_peer_closed_on(&damaged, "a frame's payload is damaged").await;
        damaged[at] ^= 1;
    }
}

#[tokio::test]
async fn oversized_frame_closes_connection() {
    let mut header = RawFrame::message(2, b"").bytes();
    header[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
    header[12..16].copy_from_slice(&u32::MAX.to_le_bytes());
    let checksum = crc32c::crc32c(&header[..28]);
    header[28..].copy_from_slice(&checksum.to_le_bytes());
    assert_peer_closed_on(
        &header,
        "a frame of 8589934590 bytes exceeds the limit of 67108864",
    )
    .await;
}

#[tokio::test]
async fn repeated_or_skipped_sequence_closes_connection() {
    assert_peer_closed_on(
        &RawFrame::message(1, b"before").bytes(),
        "frame 1 arrived where frame 2 was due",
    )
    .await;
    assert_peer_closed_on(
        &RawFrame::message(7, b"later").bytes(),
        "frame 7 arrived where frame 2 was due",
    )
    .await;
}

#[tokio::test]
async fn wrong_frame_version_closes_connection() {
    let newer = RawFrame {
        version: 2,
        ..RawFrame::message(2, b"")
    };
    assert_peer_closed_on(
        &newer.bytes(),
        "a frame of protocol version 2 on a connection of version 1",
    )
    .await;
}

#[tokio::test]
async fn unknown_mandatory_kind_closes_connection() {
    let newer = RawFrame {
        kind: 99,
        ..RawFrame::message(2, b"")
    };
    assert_peer_closed_on(&newer.bytes(), "a frame of the unknown kind 99").await;
}

#[tokio::test]
async fn second_hello_closes_connection() {
    let again = RawFrame {
        version: 1,
        sequence: 2,
        ..RawFrame::hello(&hello([1, 1], &identity(3), 1))
    };
    assert_peer_closed_on(&again.bytes(), "a frame of kind Hello has no place here").await;
}

#[tokio::test]
async fn unknown_optional_kind_is_skipped_and_ping_gets_pong() {
    let (mut a, _b, _reserved_port) = pair_that_knows_node_3(config()).await;
    let mut peer = RawPeer::connect_as(a.tcp.local_addr(), &identity(3), 1).await;
    peer.write(
        &RawFrame {
            kind: 99,
            flags: 0,
            ..RawFrame::message(1, b"a new idea")
        }
        .bytes(),
    )
    .await;
    peer.write(
        &RawFrame {
            kind: PING,
            flags: 0,
            ..RawFrame::message(2, b"")
        }
        .bytes(),
    )
    .await;
    peer.write(
        &RawFrame {
            kind: MESSAGE,
            ..RawFrame::message(3, b"an old one")
        }
        .bytes(),
    )
    .await;
    assert_eq!(a.frame().await, (NodeId(3), frame(b"an old one")));
    let pong = peer.read_frame().await.unwrap();
    assert_eq!((pong.kind, pong.version, pong.sequence), (PONG, 1, 1));
}

#[tokio::test]
async fn frame_of_other_group_is_skipped() {
    let (mut a, _b, _reserved_port) = pair_that_knows_node_3(config()).await;
    let mut peer = RawPeer::connect_as(a.tcp.local_addr(), &identity(3), 1).await;
    let mut other = RawFrame::message(1, b"for others").bytes();
    other[16] = 5;
    let checksum = crc32c::crc32c(&other[..28]);
    other[28..32].copy_from_slice(&checksum.to_le_bytes());
    peer.write(&other).await;
    peer.write(&RawFrame::message(2, b"for us").bytes()).await;
    assert_eq!(a.frame().await, (NodeId(3), frame(b"for us")));
}

#[tokio::test]
async fn idle_connections_do_not_lock_out_peer() {
    // The long timeout ensures that only `handshakes_max` closes connections.
    let (mut a, mut b, _reserved_port) = pair_that_knows_node_3(
        config()
            .handshakes_max(4)
            .handshake_timeout(Duration::from_secs(600)),
    )
    .await;
    let mut idle_peers = Vec::new();
    for _ in 0..40 {
        idle_peers.push(RawPeer::dial(a.tcp.local_addr()).await);
    }
    let mut newcomer =
        RawPeer::dial_with_hello(a.tcp.local_addr(), &hello([1, 1], &identity(3), 1)).await;
    assert_eq!(newcomer.read_frame().await.unwrap().kind, HELLO);
    for silent in &mut idle_peers[..36] {
        silent.wait_closed().await;
    }
    a.send(2, Lane::Data, &frame(b"hello"));
    assert_eq!(b.frame().await, (NodeId(1), frame(b"hello")));
}
