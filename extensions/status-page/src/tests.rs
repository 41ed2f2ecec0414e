//! Fixtures for testing a page with a fake node.

mod browser;
mod http;
mod report;

use std::future::{pending, ready};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_consensus_api::{
    ConnectionState, EngineName, Generation, Index, Membership, NodeId, PeerConnection,
    PeerProgress, PeerRefusal, PeerRefusalKind, Role,
};
use quorate_node::Status;
use quorate_node::internal::{Buckets, Histogram};
use tokio::runtime::Runtime;

use crate::latency::Latency;
use crate::problems::health_in;
use crate::source::{HealthFuture, LatenciesFuture, ReadFuture, StatusSource};
use crate::{StatusPage, StatusPageConfig};

/// A fake node that reports the status that a test sets.
struct FakeNode {
    cluster: &'static str,
    status: Mutex<Status>,
    /// Whether reads complete. If false, they hang.
    completes_reads: bool,
}

impl StatusSource for FakeNode {
    fn supervise(&self, task: crate::source::Task) -> crate::source::Task {
        task
    }

    fn cluster(&self) -> String {
        self.cluster.to_owned()
    }

    fn status(&self) -> Status {
        self.status.lock().unwrap().clone()
    }

    fn health(&self) -> HealthFuture<'_> {
        let mut health = health_in(&self.status());
        health.cluster = self.cluster();
        Box::pin(ready(health))
    }

    /// Returns 100 fast proposals, and a slow proposal for each entry that is not applied.
    fn latencies(&self) -> LatenciesFuture<'_> {
        static BUCKETS: Buckets<2> = [0.000_25, 0.5];
        let status = self.status();
        let mut proposals = Histogram::new(&BUCKETS);
        (0..100).for_each(|_| proposals.record(Duration::ZERO));
        (status.applied.0..status.last.0).for_each(|_| proposals.record(Duration::from_secs(1)));
        Box::pin(ready(vec![
            Latency::new("proposal", proposals.value()).unwrap(),
        ]))
    }

    fn read(&self) -> ReadFuture<'_> {
        if self.completes_reads {
            Box::pin(ready(Ok(())))
        } else {
            Box::pin(pending())
        }
    }
}

fn fake_node(status: Status) -> Arc<FakeNode> {
    Arc::new(FakeNode {
        cluster: "orders",
        status: Mutex::new(status),
        completes_reads: true,
    })
}

/// Opens a page on `runtime`, so that the test's thread may block.
fn open(
    runtime: &Runtime,
    address: SocketAddr,
    config: StatusPageConfig,
    node: Arc<FakeNode>,
) -> StatusPage {
    runtime
        .block_on(StatusPage::open_for_source(config, address, node, None))
        .unwrap()
}

fn any_port() -> SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

fn connection(peer: u64, reach: ConnectionState, refusal: Option<&str>) -> PeerConnection {
    let refusal = refusal.map(|reason| PeerRefusal {
        kind: PeerRefusalKind::Unreachable,
        reason: reason.into(),
    });
    let address = format!("10.0.0.{peer}:7000").into();
    PeerConnection {
        peer: NodeId(peer),
        address,
        reach,
        calls: reach == ConnectionState::Open,
        refusal,
    }
}

fn progress(peer: u64, matched: u64) -> PeerProgress {
    let (matched, next) = (Index(matched), Index(matched + 1));
    PeerProgress {
        peer: NodeId(peer),
        matched,
        next,
        inflight_bytes: 0,
        needs_snapshot: false,
    }
}

/// Returns the status of the leader of three members, with both followers up to date.
fn leader() -> Status {
    Status {
        node: NodeId(1),
        engine: EngineName("raft"),
        role: Role::Leader,
        generation: Generation::new(7, NodeId(1)),
        leader: Some(NodeId(1)),
        last: Index(184_220),
        commit: Index(184_220),
        applied: Index(184_220),
        snapshot: Index(100_000),
        membership: Membership::of_voters([1, 2, 3].map(NodeId)).unwrap(),
        peers: vec![progress(2, 184_220), progress(3, 184_220)],
        connections: vec![
            connection(2, ConnectionState::Open, None),
            connection(3, ConnectionState::Open, None),
        ],
        refused_stores: Vec::new(),
        removed: None,
        warnings: Vec::new(),
        snapshot_failure: None,
        stopped: None,
    }
}

/// Returns the status of the leader of three members, with node 3 unreachable.
fn leader_without_node_3() -> Status {
    let reason = "node 3 does not answer at 10.0.0.3:7000: connection refused; start it there, or correct its address";
    let connections = vec![
        connection(2, ConnectionState::Open, None),
        connection(3, ConnectionState::Closed, Some(reason)),
    ];
    let peers = vec![progress(2, 184_218), progress(3, 171_004)];
    Status {
        connections,
        peers,
        warnings: vec![reason.to_owned()],
        ..leader()
    }
}

/// Returns the status of a candidate that reaches no peer.
fn without_leader() -> Status {
    let closed = |peer| connection(peer, ConnectionState::Closed, Some("connection refused"));
    let role = Role::Candidate;
    let connections = vec![closed(2), closed(3)];
    Status {
        role,
        leader: None,
        connections,
        peers: Vec::new(),
        ..leader()
    }
}

fn stopped() -> Status {
    let stopped = Some("the log cannot be written: input/output error (os error 5)".into());
    let role = Role::Follower;
    let connections = Vec::new();
    Status {
        role,
        leader: None,
        connections,
        peers: Vec::new(),
        stopped,
        ..leader()
    }
}
