//! Tests of queue limits and frame size limits.

use bytes::Bytes;
use quorate_consensus_api::{Frame, Lane, NodeId, SendError, Transport, TransportEvent};

use crate::member::{Member, bytes, config, frame, identity, listen};
use crate::raw_peer::{RawFrame, RawPeer, hello};

/// Sends numbered frames of 64 KiB until the queue is full. Returns the number of accepted frames.
async fn fill(member: &mut Member, to: u64) -> u32 {
    for number in 0..2_000u32 {
        let head = Bytes::copy_from_slice(&number.to_le_bytes());
        let numbered = Frame {
            head,
            body: bytes(64 << 10, number as usize),
        };
        match member.tcp.send(NodeId(to), Lane::Data, numbered) {
            Ok(()) => tokio::task::yield_now().await, // lets the writer fill the socket
            Err(error) => {
                assert_eq!(error, SendError::Full);
                return number;
            }
        }
    }
    panic!("125 MiB went into a queue of 1 MiB and two socket buffers");
}

#[tokio::test]
async fn full_lane_returns_error_without_blocking_other_lanes() {
    let config = config().data_queue_bytes_max(1 << 20);
    let (mut a, silent) = Member::dialling(config).await;
    let _reads_nothing = RawPeer::accept(&silent, &identity(2), 1).await;
    fill(&mut a, 2).await;
    a.send(2, Lane::Control, &frame(b"still taken"));
    a.send(2, Lane::Bulk, &frame(b"still taken"));
    let data = Frame {
        head: bytes(64 << 10, 0),
        body: Bytes::new(),
    };
    assert_eq!(
        a.tcp.send(NodeId(2), Lane::Data, data),
        Err(SendError::Full)
    );
}

#[tokio::test]
async fn slow_receiver_causes_backpressure_without_loss() {
    let config = config()
        .data_queue_bytes_max(1 << 20)
        .inbox_bytes_max(1 << 20);
    let (mut a, mut b) = Member::connected_pair(config).await;
    let sent = fill(&mut a, 2).await;
    for number in 0..sent {
        let (_, frame) = b.frame().await;
        assert_eq!(frame.head[..], number.to_le_bytes());
        assert_eq!(frame.body, bytes(64 << 10, number as usize));
    }
}

/// Members may have different limits, and each member's log holds entries that any member created.
#[tokio::test]
async fn frames_above_own_limit_are_received_and_forwarded() {
    let a = listen().await;
    let b = listen().await;
    let peers = [(1, a.local_addr()), (2, b.local_addr())];
    let mut a = Member::start(a, &identity(1), &peers, config().frame_bytes_max(100));
    let mut b = Member::start(b, &identity(2), &peers, config().frame_bytes_max(60));
    assert_eq!(
        (a.tcp.frame_bytes_max(), b.tcp.frame_bytes_max()),
        (100, 60),
        "each member keeps its own limit"
    );
    let large = |len: usize| Frame {
        head: bytes(30, 0),
        body: vec![7; len - 30].into(),
    };
    for len in [100, 1 << 20] {
        a.send(2, Lane::Data, &large(len));
        assert_eq!(b.frame().await.1, large(len));
        b.send(1, Lane::Data, &large(len));
        assert_eq!(a.frame().await.1, large(len));
    }
    assert_eq!(
        a.tcp.send(NodeId(2), Lane::Data, large((64 << 20) + 1)),
        Err(SendError::TooLarge)
    );
}

#[tokio::test]
async fn frame_above_peer_limit_is_refused() {
    let (mut a, b) = Member::dialling(config()).await;
    // Before the handshake the peer's limit is unknown: the frame is queued, and dropped at the
    // handshake.
    let large = |len: usize| Frame {
        head: bytes(30, 0),
        body: vec![7; len - 30].into(),
    };
    a.send(2, Lane::Data, &large((16 << 20) + 1));
    a.send(2, Lane::Data, &large(60));
    let mut b = RawPeer {
        stream: b.accept().await.unwrap().0,
    };
    b.read_frame().await.unwrap();
    let mut hello = hello([1, 1], &identity(2), 1);
    hello[4..8].copy_from_slice(&(16u32 << 20).to_le_bytes());
    b.write(&RawFrame::hello(&hello).bytes()).await;
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    while b.read_frame().await.unwrap().body != large(60).body {}
    assert_eq!(
        a.tcp.send(NodeId(2), Lane::Data, large((16 << 20) + 1)),
        Err(SendError::TooLarge)
    );
}

#[tokio::test]
async fn empty_queue_accepts_frame_above_capacity() {
    let (mut a, mut b) = Member::connected_pair(config().data_queue_bytes_max(0)).await;
    let large = Frame {
        head: bytes(1 << 20, 0),
        body: bytes(1 << 20, 1),
    };
    a.send(2, Lane::Data, &large);
    assert_eq!(
        a.tcp.send(NodeId(2), Lane::Data, frame(b"")),
        Err(SendError::Full)
    );
    assert_eq!(b.frame().await.1, large);
}

#[tokio::test]
async fn send_to_unknown_peer_fails() {
    let mut a = Member::start(listen().await, &identity(1), &[], config());
    for unknown in [1, 7] {
        assert_eq!(
            a.tcp.send(NodeId(unknown), Lane::Control, frame(b"")),
            Err(SendError::UnknownPeer)
        );
    }
}
