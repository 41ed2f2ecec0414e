//! [`DistantCluster`]: nodes in virtual time, whose frames have a delay, and whose processes and links can fail.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate::config::ApplyOn;
use quorate::engine::Engine;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::storage::Identity;
use quorate::transport::{Frame, Lane, SendError, Transport, TransportError, TransportEvent};
use quorate::{Node, NodeConfig, NodeId};
use tests::virtual_clock::VirtualClock;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::ledger::{Ledger, number};

/// The state that a test shares with the transport of a node.
#[derive(Default)]
struct Port {
    /// The events for the node, with their delivery times, in order.
    events: VecDeque<(Instant, TransportEvent)>,
    waker: Option<Waker>,
    /// Whether the node neither sends nor receives frames.
    is_cut_off: bool,
    bytes_sent: usize,
}

/// A transport that delays every event.
struct Distant<T> {
    inner: T,
    delay: Duration,
    port: Arc<Mutex<Port>>,
    timer: Pin<Box<Sleep>>,
}

impl<T: Transport> Transport for Distant<T> {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        self.inner.attach(identity)
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let mut port = self.port.lock().unwrap();
        port.bytes_sent += frame.len();
        if port.is_cut_off { Ok(()) } else { self.inner.send(to, lane, frame) }
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        let mut port = self.port.lock().unwrap();
        port.waker = Some(cx.waker().clone());
        while let Poll::Ready(event) = self.inner.poll_arrival(cx) {
            if !port.is_cut_off {
                port.events.push_back((Instant::now() + self.delay, event));
            }
        }
        let Some((due, _)) = port.events.front() else { return Poll::Pending };
        if *due > Instant::now() {
            self.timer.as_mut().reset(*due);
            std::task::ready!(self.timer.as_mut().poll(cx));
        }
        port.events.pop_front().map_or(Poll::Pending, |(_, event)| Poll::Ready(event))
    }

    fn frame_bytes_max(&self) -> usize {
        self.inner.frame_bytes_max()
    }
}

/// A cluster with logs in memory and the same round trip between all members. The runtime's time must be paused.
pub(crate) struct DistantCluster {
    pub(crate) nodes: Vec<Node<Ledger>>,
    ports: Vec<Arc<Mutex<Port>>>,
    delay: Duration,
}

impl DistantCluster {
    /// Starts the nodes, and waits until they have committed the entries of their start.
    pub(crate) async fn start<E: Engine>(members: u64, round_trip: Duration, options: E::Options) -> Self {
        let (network, clock, delay) = (LocalNetwork::new(), VirtualClock::begin(), round_trip / 2);
        let ports: Vec<Arc<Mutex<Port>>> = (0..members).map(|_| Arc::default()).collect();
        // Virtual time would advance while the runtime waits for a thread.
        let config =
            NodeConfig::default().apply_on(Some(ApplyOn::Inline)).request_timeout(Duration::from_secs(30));
        let start = |(id, port): (u64, &Arc<Mutex<Port>>)| {
            let timer = Box::pin(sleep_until(Instant::now()));
            Node::builder("ledger", id, 1..=members, Ledger::default())
                .storage(MemoryLog::new())
                .transport(Distant { inner: network.transport(id), delay, port: port.clone(), timer })
                .engine::<E>()
                .engine_options(options.clone())
                .config(config.clone())
                .clock(clock.clone())
                .start()
                .unwrap()
        };
        let nodes: Vec<_> = (1..).zip(&ports).map(start).collect();
        nodes[0].propose(number(0)).await.unwrap();
        sleep(Duration::from_secs(5)).await;
        Self { nodes, ports, delay }
    }

    /// Returns the leader and a follower. Without a leader, returns 2 different members.
    pub(crate) fn leader_and_follower(&self) -> (&Node<Ledger>, &Node<Ledger>) {
        let leader = self.nodes[0].status().leader.map_or(0, |leader| leader.0 as usize - 1);
        (&self.nodes[leader], &self.nodes[(leader + 1) % self.nodes.len()])
    }

    fn port(&self, node: NodeId) -> std::sync::MutexGuard<'_, Port> {
        self.ports[node.0 as usize - 1].lock().unwrap()
    }

    /// Returns the total size of the frames that `node` has sent.
    pub(crate) fn bytes_sent(&self, node: NodeId) -> usize {
        self.port(node).bytes_sent
    }

    /// Drops all further frames from and to `node`.
    pub(crate) fn cut_off(&self, node: NodeId) {
        self.port(node).is_cut_off = true;
    }

    /// Delivers an event to `node`, after the frames in flight.
    pub(crate) fn report(&self, node: NodeId, event: TransportEvent) {
        let mut port = self.port(node);
        port.events.push_back((Instant::now() + self.delay, event));
        port.waker.take().into_iter().for_each(Waker::wake);
    }
}
