//! [`Links`]: a network in one process whose links have a delay and can be cut in each direction,
//! and whose transports report their connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use quorate::NodeId;
use quorate::local::{LocalNetwork, LocalTransport};
use quorate::storage::Identity;
use quorate::transport::{
    ConnectionState, Frame, Lane, PeerConnection, SendError, Transport, TransportError,
    TransportEvent,
};
use tokio::time::{Instant, Sleep, sleep};

/// The network of the nodes `1..=nodes`.
#[derive(Clone)]
pub struct Links {
    network: LocalNetwork,
    nodes: u64,
    delay: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The pairs of sender and receiver whose connection is closed.
    cut: BTreeSet<(u64, u64)>,
    /// The nodes whose transports are attached.
    running: BTreeSet<u64>,
    /// The nodes that receive no frames larger than this number of bytes, although their
    /// connections are open.
    filtered: Vec<(u64, usize)>,
    ports: BTreeMap<u64, Port>,
}

/// The traffic of a node.
#[derive(Default)]
struct Port {
    /// The events for the node, with their delivery times, in order.
    events: VecDeque<(Instant, TransportEvent)>,
    waker: Option<Waker>,
    bytes_sent: usize,
}

impl State {
    fn port(&mut self, node: u64) -> &mut Port {
        self.ports.entry(node).or_default()
    }

    fn is_open(&self, from: u64, to: u64) -> bool {
        !self.cut.contains(&(from, to))
            && self.running.contains(&from)
            && self.running.contains(&to)
    }
}

impl Links {
    /// Creates a network in which all links work.
    pub fn new(nodes: u64) -> Self {
        Self::with_round_trip(nodes, Duration::ZERO)
    }

    /// Creates a network with the same round trip between all nodes. It follows tokio's clock.
    pub fn with_round_trip(nodes: u64, round_trip: Duration) -> Self {
        Self {
            network: LocalNetwork::new(),
            nodes,
            delay: round_trip / 2,
            state: Arc::default(),
        }
    }

    /// Returns the transport of `node`.
    pub fn transport(&self, node: u64) -> LinkedTransport {
        let timer = Box::pin(sleep(Duration::ZERO));
        LinkedTransport {
            inner: self.network.transport(node),
            node,
            links: self.clone(),
            timer,
        }
    }

    /// Cuts the link from `from` to `to`.
    pub fn cut_one_way(&self, from: u64, to: u64) {
        self.state().cut.insert((from, to));
    }

    /// Cuts both links between `a` and `b`.
    pub fn cut(&self, a: u64, b: u64) {
        self.state().cut.extend([(a, b), (b, a)]);
    }

    /// Cuts all links of `node`.
    pub fn cut_off(&self, node: NodeId) {
        (1..=self.nodes).for_each(|peer| self.cut(node.0, peer));
    }

    /// Returns the total size of the frames that `node` has sent.
    pub fn bytes_sent(&self, node: NodeId) -> usize {
        self.state().port(node.0).bytes_sent
    }

    /// Delivers an event to `node`, after the frames in flight.
    pub fn report(&self, node: NodeId, event: TransportEvent) {
        let mut state = self.state();
        state
            .port(node.0)
            .events
            .push_back((Instant::now() + self.delay, event));
        state
            .port(node.0)
            .waker
            .take()
            .into_iter()
            .for_each(Waker::wake);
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
        self.state
            .lock()
            .expect("no test panics while it holds the lock")
    }
}

/// The transport of a node on [`Links`]. A cut link drops frames silently.
pub struct LinkedTransport {
    inner: LocalTransport,
    node: u64,
    links: Links,
    timer: Pin<Box<Sleep>>,
}

impl Transport for LinkedTransport {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.links.state().running.insert(self.node);
        self.inner.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let mut state = self.links.state();
        state.port(self.node).bytes_sent += frame.len();
        let is_filtered = state
            .filtered
            .iter()
            .any(|(node, bytes_max)| *node == to.0 && frame.len() > *bytes_max);
        if is_filtered || !state.is_open(self.node, to.0) {
            Ok(())
        } else {
            self.inner.send(to, lane, frame)
        }
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        let mut state = self.links.state();
        let port = state.port(self.node);
        port.waker = Some(cx.waker().clone());
        while let Poll::Ready(event) = self.inner.poll_arrival(cx) {
            port.events
                .push_back((Instant::now() + self.links.delay, event));
        }
        if let Some((due, _)) = port.events.front().filter(|(due, _)| *due > Instant::now()) {
            self.timer.as_mut().reset(*due);
            ready!(self.timer.as_mut().poll(cx));
        }
        port.events
            .pop_front()
            .map_or(Poll::Pending, |(_, event)| Poll::Ready(event))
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
        (1..=self.links.nodes)
            .filter(|peer| *peer != self.node)
            .map(connection)
            .collect()
    }
}

impl Drop for LinkedTransport {
    fn drop(&mut self) {
        let mut state = self.links.state();
        state.running.remove(&self.node);
        state.ports.remove(&self.node);
    }
}
