//! [`DistantNetwork`]: a network in virtual time, whose frames have a delay, and whose links can fail.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate::config::ApplyOn;
use quorate::engine::Engine;
use quorate::local::{LocalNetwork, LocalTransport};
use quorate::storage::Identity;
use quorate::transport::{Frame, Lane, SendError, Transport, TransportError, TransportEvent};
use quorate::{NodeConfig, NodeId};
use tests::TestCluster;
use tests::virtual_clock::VirtualClock;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::ledger::{Ledger, ledgers, number};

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

/// A network with the same round trip between all members. The runtime's time must be paused.
#[derive(Clone)]
pub(crate) struct DistantNetwork {
    local: LocalNetwork,
    ports: Vec<Arc<Mutex<Port>>>,
    delay: Duration,
}

/// Starts a cluster on a [`DistantNetwork`], and waits until the nodes have committed the entries of their start.
pub(crate) async fn distant_cluster<E: Engine>(
    members: u64,
    round_trip: Duration,
    options: E::Options,
) -> (TestCluster<Ledger>, DistantNetwork) {
    let ports = (0..members).map(|_| Arc::default()).collect();
    let network = DistantNetwork { local: LocalNetwork::new(), ports, delay: round_trip / 2 };
    // Virtual time would advance while the runtime waits for a thread.
    let config =
        NodeConfig::default().apply_on(Some(ApplyOn::Inline)).request_timeout(Duration::from_secs(30));
    let shared = network.clone();
    let setup = ledgers::<E>(1..=members).config(config).transports(move |id| shared.transport(id));
    let clock = VirtualClock::begin();
    let cluster = setup
        .start_with(move |setup, id| {
            setup.builder(id, Ledger::default()).engine_options(options.clone()).clock(clock.clone())
        })
        .unwrap();
    cluster.node(1).propose(number(0)).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    (cluster, network)
}

impl DistantNetwork {
    fn transport(&self, id: u64) -> Distant<LocalTransport> {
        let timer = Box::pin(sleep_until(Instant::now()));
        let port = self.ports[id as usize - 1].clone();
        Distant { inner: self.local.transport(id), delay: self.delay, port, timer }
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
