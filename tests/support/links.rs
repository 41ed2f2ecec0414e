//! [`Links`]: a network in one process whose links can be cut in each direction, and whose transports report their connections.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use quorate::NodeId;
use quorate::local::{LocalNetwork, LocalTransport};
use quorate::storage::Identity;
use quorate::transport::{
    ConnectionState, Frame, Lane, PeerConnection, SendError, Transport, TransportError, TransportEvent,
};

/// The network of the nodes `1..=nodes`.
#[derive(Clone)]
pub struct Links {
    network: LocalNetwork,
    nodes: u64,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The pairs of sender and receiver whose connection is closed.
    cut: BTreeSet<(u64, u64)>,
    /// The nodes whose transports are attached.
    running: BTreeSet<u64>,
    /// The nodes that receive no frames larger than this number of bytes, although their connections are open.
    filtered: Vec<(u64, usize)>,
}

impl State {
    fn is_open(&self, from: u64, to: u64) -> bool {
        !self.cut.contains(&(from, to)) && self.running.contains(&from) && self.running.contains(&to)
    }
}

impl Links {
    /// Creates a network in which all links work.
    pub fn new(nodes: u64) -> Self {
        Self { network: LocalNetwork::new(), nodes, state: Arc::default() }
    }

    /// Returns the transport of `node`.
    pub fn transport(&self, node: u64) -> LinkedTransport {
        LinkedTransport { inner: self.network.transport(node), node, links: self.clone() }
    }

    /// Cuts the link from `from` to `to`.
    pub fn cut_one_way(&self, from: u64, to: u64) {
        self.state().cut.insert((from, to));
    }

    /// Cuts both links between `a` and `b`.
    pub fn cut(&self, a: u64, b: u64) {
        self.state().cut.extend([(a, b), (b, a)]);
    }

    /// Drops the frames to `node` that are larger than `bytes_max`, and keeps its connections open.
    pub fn filter(&self, node: u64, bytes_max: usize) {
        self.state().filtered.push((node, bytes_max));
    }

    /// Repairs all links.
    pub fn heal(&self) {
        let mut state = self.state();
        state.cut.clear();
        state.filtered.clear();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panics while it holds the lock")
    }
}

/// The transport of a node on [`Links`]. A cut link drops frames silently.
pub struct LinkedTransport {
    inner: LocalTransport,
    node: u64,
    links: Links,
}

impl Transport for LinkedTransport {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.links.state().running.insert(self.node);
        self.inner.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let state = self.links.state();
        let is_filtered =
            state.filtered.iter().any(|(node, bytes_max)| *node == to.0 && frame.len() > *bytes_max);
        if is_filtered || !state.is_open(self.node, to.0) { Ok(()) } else { self.inner.send(to, lane, frame) }
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        self.inner.poll_arrival(cx)
    }

    fn frame_bytes_max(&self) -> usize {
        self.inner.frame_bytes_max()
    }

    fn peers(&self) -> Vec<PeerConnection> {
        let state = self.links.state();
        let connection = |peer| PeerConnection {
            peer: NodeId(peer),
            address: format!("127.0.0.1:700{peer}").into(),
            reach: if state.is_open(self.node, peer) {
                ConnectionState::Open
            } else {
                ConnectionState::Closed
            },
            calls: state.is_open(peer, self.node),
            refusal: None,
        };
        (1..=self.links.nodes).filter(|peer| *peer != self.node).map(connection).collect()
    }
}

impl Drop for LinkedTransport {
    fn drop(&mut self) {
        self.links.state().running.remove(&self.node);
    }
}
