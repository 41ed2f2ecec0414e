//! Tests that a received frame retains little more memory than its own size.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::alloc::System;
use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    ClusterName, EngineName, Frame, Identity, Incarnation, Lane, NodeId, StoreId, Transport,
    TransportEvent,
};
use quorate_transport_tcp::{Listener, Tcp};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::time::timeout;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Generous timeout, which only a failing test reaches.
const TIMEOUT: Duration = Duration::from_secs(60);

fn allocated_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

fn attach(listener: Listener, node: u64, peers: [(u64, std::net::SocketAddr); 2]) -> Tcp {
    let mut tcp = listener.with_peers(node, peers);
    let identity = Identity {
        cluster: ClusterName::new("orchard").unwrap(),
        node: NodeId(node),
        engine: EngineName("raft"),
        store: StoreId(node.into()),
        incarnation: Incarnation(node),
    };
    tcp.attach(&identity).unwrap();
    tcp
}

async fn next_frame(tcp: &mut Tcp) -> Frame {
    loop {
        let next = timeout(TIMEOUT, poll_fn(|cx| tcp.poll_arrival(cx)))
            .await
            .expect("an event arrives in time");
        if let TransportEvent::Frame { frame, .. } = next {
            return frame;
        }
    }
}

/// Simulates a follower that keeps log entries, which arrive between short-lived large frames.
#[tokio::test]
async fn retained_frame_holds_little_extra_memory() {
    let a = Tcp::listen("127.0.0.1:0").await.unwrap();
    let b = Tcp::listen("127.0.0.1:0").await.unwrap();
    let peers = [(1, a.local_addr()), (2, b.local_addr())];
    let mut a = attach(a, 1, peers);
    let mut b = attach(b, 2, peers);
    for (entry_bytes, count, bytes_per_entry_max) in [(18, 2_000, 500), (40 << 10, 200, 100 << 10)]
    {
        let entry = Frame {
            head: Bytes::from_static(b"entry"),
            body: vec![1; entry_bytes].into(),
        };
        let other = Frame {
            head: vec![2; 30 << 10].into(),
            body: Bytes::new(),
        };
        let mut retained = Vec::with_capacity(count);
        let before = allocated_bytes();
        for _ in 0..count {
            a.send(NodeId(2), Lane::Data, entry.clone()).unwrap();
            a.send(NodeId(2), Lane::Data, other.clone()).unwrap();
            retained.push(next_frame(&mut b).await);
            assert_eq!(next_frame(&mut b).await.len(), other.len());
        }
        let bytes_per_entry = allocated_bytes().saturating_sub(before) / count;
        assert!(
            bytes_per_entry <= bytes_per_entry_max,
            "{bytes_per_entry} bytes are held for each entry of {entry_bytes}"
        );
        assert!(retained.iter().all(|frame| *frame == entry));
    }
}
