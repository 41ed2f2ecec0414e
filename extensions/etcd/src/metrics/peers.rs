//! [`MeteredTransport`]: a transport that measures the traffic, the failures and the round trips of
//! each peer.
//!
//! A round trip is the time from the query of a health check to the peer's report. The node runs a
//! check every 2 s.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use quorate::NodeId;
use quorate::health::Findings;
use quorate::transport::{
    ConnectionState, Frame, Identity, Lane, PeerConnection, SendError, Transport, TransportError,
    TransportEvent,
};
use quorate_consensus_api::StoreId;
use quorate_lock::lock;
use quorate_node::internal::{Buckets, Exposition, Histogram, MetricValue};

/// etcd's buckets for round trips, in seconds.
static ROUND_TRIP_BUCKETS: Buckets<16> = [
    0.0001, 0.0002, 0.0004, 0.0008, 0.0016, 0.0032, 0.0064, 0.0128, 0.0256, 0.0512, 0.1024, 0.2048,
    0.4096, 0.8192, 1.6384, 3.2768,
];
/// The first byte of a health query and of a health report. The protocol between members pins both.
const HEALTH_QUERY: u8 = 23;
const HEALTH_REPORT: u8 = 24;

/// The measurements of each peer.
#[derive(Clone, Default, Debug)]
pub(super) struct Peers(BTreeMap<NodeId, Peer>);

#[derive(Clone, Debug)]
struct Peer {
    sent_bytes: u64,
    received_bytes: u64,
    send_failures: u64,
    round_trips: Histogram<16>,
    last_check: Option<HealthCheck>,
}

/// A health check that was sent to a peer.
#[derive(Clone, Copy, Debug)]
struct HealthCheck {
    id: [u8; 8],
    /// The time of the check's first query. `None` once a report has arrived.
    asked_at: Option<Instant>,
}

/// Returns the ID of the health check that `frame` belongs to, if the frame is a message of this
/// `kind`.
fn health_check_id(frame: &Frame, kind: u8) -> Option<[u8; 8]> {
    if frame.head.first() != Some(&kind) {
        return None;
    }
    frame.head.last_chunk().copied()
}

impl Peers {
    fn peer(&mut self, node: NodeId) -> &mut Peer {
        self.0.entry(node).or_insert_with(|| {
            let round_trips = Histogram::new(&ROUND_TRIP_BUCKETS);
            Peer {
                sent_bytes: 0,
                received_bytes: 0,
                send_failures: 0,
                round_trips,
                last_check: None,
            }
        })
    }

    pub(super) fn render(&self, page: &mut Exposition) {
        let mut counter = |name, help, label, value: fn(&Peer) -> u64| {
            for (node, peer) in &self.0 {
                let id = format!("{:x}", node.0);
                page.sample(
                    name,
                    help,
                    &[(label, &id)],
                    MetricValue::counter(value(peer)),
                );
            }
        };
        counter(
            "etcd_network_peer_sent_bytes_total",
            "Bytes sent to a peer.",
            "To",
            |it| it.sent_bytes,
        );
        counter(
            "etcd_network_peer_received_bytes_total",
            "Bytes received from a peer.",
            "From",
            |it| it.received_bytes,
        );
        let help = "Messages that could not be sent to a peer.";
        counter("etcd_network_peer_sent_failures_total", help, "To", |it| {
            it.send_failures
        });
        let name = "etcd_network_peer_round_trip_time_seconds";
        let help = "Time from a health query to the peer's response.";
        for (node, peer) in &self.0 {
            let id = format!("{:x}", node.0);
            page.sample(name, help, &[("To", &id)], peer.round_trips.value());
        }
    }
}

/// Forwards every call to `transport`, and measures the frames.
pub(super) struct MeteredTransport<T> {
    transport: T,
    peers: Arc<Mutex<Peers>>,
}

impl<T> MeteredTransport<T> {
    pub(super) const fn new(transport: T, peers: Arc<Mutex<Peers>>) -> Self {
        Self { transport, peers }
    }
}

#[warn(
    clippy::missing_trait_methods,
    reason = "a default method would hide the method of the wrapped value"
)]
impl<T: Transport> Transport for MeteredTransport<T> {
    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let bytes = frame.len() as u64;
        let query = health_check_id(&frame, HEALTH_QUERY);
        let sent = self.transport.send(to, lane, frame);
        let mut peers = lock(&self.peers);
        let peer = peers.peer(to);
        if sent.is_err() {
            peer.send_failures += 1;
            return sent;
        }
        peer.sent_bytes += bytes;
        if let Some(id) = query
            && peer.last_check.is_none_or(|last| last.id != id)
        {
            let asked_at = Some(Instant::now());
            peer.last_check = Some(HealthCheck { id, asked_at });
        }
        sent
    }

    fn send_large(&mut self, to: NodeId, frame: Frame) -> Result<(), SendError> {
        let bytes = frame.len() as u64;
        let sent = self.transport.send_large(to, frame);
        let mut peers = lock(&self.peers);
        match sent {
            Ok(()) => peers.peer(to).sent_bytes += bytes,
            Err(_) => peers.peer(to).send_failures += 1,
        }
        sent
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        let event = ready!(self.transport.poll_arrival(cx));
        if let TransportEvent::Frame { from, frame } = &event {
            let mut peers = lock(&self.peers);
            let peer = peers.peer(*from);
            peer.received_bytes += frame.len() as u64;
            if let Some(HealthCheck { id, asked_at }) = &mut peer.last_check
                && health_check_id(frame, HEALTH_REPORT) == Some(*id)
                && let Some(asked_at) = asked_at.take()
            {
                peer.round_trips.record(asked_at.elapsed());
            }
        }
        Poll::Ready(event)
    }

    /// Counts a failure for each unreachable peer. The node sends no health query to such a peer,
    /// while etcd would send and fail.
    fn check_health(&self, findings: &mut Findings) {
        for connection in self
            .transport
            .peers()
            .iter()
            .filter(|it| it.reach == ConnectionState::Closed)
        {
            lock(&self.peers).peer(connection.peer).send_failures += 1;
        }
        self.transport.check_health(findings);
    }

    fn forget(&self, node: NodeId) {
        lock(&self.peers).0.remove(&node);
        self.transport.forget(node);
    }

    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.transport.attach(identity)
    }

    fn frame_bytes_max(&self) -> usize {
        self.transport.frame_bytes_max()
    }

    fn send_bytes_max(&self) -> usize {
        self.transport.send_bytes_max()
    }

    fn set_address(&self, node: NodeId, address: &str) {
        self.transport.set_address(node, address);
    }

    fn suggest_address(&self, node: NodeId, address: &str) {
        self.transport.suggest_address(node, address);
    }

    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        self.transport.check_address(address)
    }

    fn advertised_address(&self) -> Option<String> {
        self.transport.advertised_address()
    }

    fn set_store(&self, node: NodeId, store: Option<StoreId>) {
        self.transport.set_store(node, store);
    }

    fn refuse_old_members(&self, refuses: bool) {
        self.transport.refuse_old_members(refuses);
    }

    fn peers(&self) -> Vec<PeerConnection> {
        self.transport.peers()
    }
}
