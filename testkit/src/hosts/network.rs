//! [`SimulatedTransport`] and its connections. As with TCP, each node sends on its own connections,
//! and detects a broken connection late.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_consensus_api::{
    Frame, Identity, Lane, NodeId, SendError, Transport, TransportError, TransportEvent,
};

use super::scheduler::{Event, Scheduler};
use crate::kernel::bandwidth::Route;
use crate::kernel::delay::skewed;
use crate::kernel::network::{DropCause, Network, Outgoing, Packet};
use crate::kernel::partition::{DirectedLink, links_where};
use crate::recording::Kind;
use crate::shared::Shared;

const FRAME_BYTES_MAX: usize = 16 << 20;
/// Capacity of a process's inbox. Further frames are dropped.
const INBOX_FRAMES_MAX: usize = 1 << 16;
/// Maximum time to connect, or to learn that a peer has closed its sockets.
const CONNECT_DELAY_MAX: Duration = Duration::from_millis(100);
/// Maximum time to detect that the other end of a connection no longer responds.
const IDLE_TIMEOUT_MAX: Duration = Duration::from_secs(8);

/// Totals of the traffic that all processes have sent.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Traffic {
    /// Number of frames that the transports have accepted.
    pub frames: u64,
    /// Total size of these frames, in bytes.
    pub bytes: u64,
}

/// The receiving socket of one incarnation of a process.
struct Port {
    incarnation: u64,
    inbox: VecDeque<TransportEvent>,
    waker: Option<Waker>,
}

/// The sender's view of its connection to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Connection {
    #[default]
    Untried,
    /// Connected to this incarnation of the peer.
    Open(u64),
    Closed,
}

/// The connections and ports of all processes, on top of the kernel's network.
pub(super) struct Sockets {
    scheduler: Shared<Scheduler>,
    pub(super) network: Network,
    ports: BTreeMap<NodeId, Port>,
    connections: BTreeMap<DirectedLink, Connection>,
    /// Whether the journal shows a cut whose end it has not shown yet.
    is_partitioned: bool,
}

impl Sockets {
    pub(super) fn new(scheduler: Shared<Scheduler>, nodes: &[NodeId], network: Network) -> Self {
        let links = links_where(nodes, |_, _| true);
        let connections = links
            .into_iter()
            .map(|link| (link, Connection::Untried))
            .collect();
        Self {
            scheduler,
            network,
            ports: BTreeMap::new(),
            connections,
            is_partitioned: false,
        }
    }

    pub(super) const fn traffic(&self) -> Traffic {
        Traffic {
            frames: self.network.counts.sent,
            bytes: self.network.bytes_sent,
        }
    }

    fn now(&self) -> Duration {
        self.scheduler.lock().queue.elapsed()
    }

    /// Schedules a probe of each selected link, at a random time within `delay_max`.
    fn probe_links(&mut self, selects: impl Fn(NodeId, NodeId) -> bool, delay_max: Duration) {
        let links: Vec<_> = self
            .connections
            .keys()
            .copied()
            .filter(|(from, to)| selects(*from, *to))
            .collect();
        for (from, to) in links {
            self.schedule_probe(from, to, self.now(), delay_max);
        }
    }

    fn schedule_probe(
        &mut self,
        from: NodeId,
        to: NodeId,
        earliest: Duration,
        delay_max: Duration,
    ) {
        let due = earliest.saturating_add(skewed(&mut self.network.random, delay_max));
        self.scheduler
            .lock()
            .queue
            .schedule_at(due, Event::Probe { from, to });
    }

    fn open_port(&mut self, node: NodeId, incarnation: u64) {
        self.ports.insert(
            node,
            Port {
                incarnation,
                inbox: VecDeque::new(),
                waker: None,
            },
        );
        self.probe_links(|from, to| from == node || to == node, CONNECT_DELAY_MAX);
    }

    /// Closes the sockets of a process. If `is_silent`, as after a power loss, the peers get no
    /// reset and must time out.
    pub(super) fn close_port(&mut self, node: NodeId, is_silent: bool) {
        self.ports.remove(&node);
        for (_, connection) in self
            .connections
            .iter_mut()
            .filter(|((from, _), _)| *from == node)
        {
            *connection = Connection::Untried;
        }
        self.probe_links(
            |_, to| to == node,
            if is_silent {
                IDLE_TIMEOUT_MAX
            } else {
                CONNECT_DELAY_MAX
            },
        );
    }

    /// Cuts one direction of a link until `until`, and schedules the probes that detect the cut and
    /// its end.
    pub(super) fn cut(&mut self, from: NodeId, to: NodeId, until: Duration) {
        if !self.connections.contains_key(&(from, to)) {
            return;
        }
        self.network.cut(from, to, until);
        self.is_partitioned = true;
        self.schedule_probe(from, to, self.now(), IDLE_TIMEOUT_MAX);
        self.schedule_probe(from, to, until, CONNECT_DELAY_MAX);
    }

    pub(super) fn heal(&mut self) {
        self.network.heal();
        self.is_partitioned = false;
        self.probe_links(|_, _| true, CONNECT_DELAY_MAX);
    }

    pub(super) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.network.is_cut(from, to, self.now())
    }

    /// Returns the incarnation of `to` that a frame from `from` would reach now.
    fn reaches(&self, from: NodeId, to: NodeId) -> Option<u64> {
        self.ports
            .get(&to)
            .filter(|_| !self.is_cut(from, to))
            .map(|port| port.incarnation)
    }

    /// Updates a sender's view of its connection, and reports any change as a transport event.
    pub(super) fn probe(&mut self, from: NodeId, to: NodeId) {
        // A cut ends without an event of its own, but a probe always follows.
        if self.is_partitioned && !self.network.has_cuts(self.now()) {
            self.is_partitioned = false;
            self.scheduler
                .lock()
                .log(Kind::Heal, None, "all cuts have ended");
        }
        let found = self
            .reaches(from, to)
            .map_or(Connection::Closed, Connection::Open);
        let connection = self
            .connections
            .get_mut(&(from, to))
            .filter(|_| self.ports.contains_key(&from));
        let Some(connection) = connection.filter(|connection| **connection != found) else {
            return;
        };
        let previous = std::mem::replace(connection, found);
        if found == Connection::Closed || matches!(previous, Connection::Open(_)) {
            self.push_event(from, TransportEvent::Unreachable(to));
        }
        if matches!(previous, Connection::Open(_))
            && !self.ports.contains_key(&to)
            && !self.is_cut(from, to)
        {
            self.push_event(from, TransportEvent::Down(to));
        }
        if found != Connection::Closed {
            self.push_event(from, TransportEvent::Connected(to));
        }
    }

    /// Puts a frame into its receiver's inbox. Drops the frame if the link was cut meanwhile, the
    /// receiver is down, or the inbox is full.
    pub(super) fn deliver(&mut self, packet: Packet) {
        let from = packet.from;
        let to = packet.to;
        let rejection = match self.ports.get(&to) {
            None => Some(DropCause::ReceiverDown),
            Some(_) if self.is_cut(from, to) => Some(DropCause::Cut),
            Some(port) => (port.inbox.len() >= INBOX_FRAMES_MAX).then_some(DropCause::QueueFull),
        };
        let frame = {
            let Scheduler { queue, journal, .. } = &mut *self.scheduler.lock();
            self.network.receive(packet, rejection, queue, journal)
        };
        if let Some(frame) = frame {
            self.push_event(to, TransportEvent::Frame { from, frame });
        }
    }

    fn push_event(&mut self, to: NodeId, arrival: TransportEvent) {
        let Some(port) = self.ports.get_mut(&to) else {
            return;
        };
        port.inbox.push_back(arrival);
        if let Some(waker) = port.waker.take() {
            waker.wake();
        }
    }

    fn send(
        &mut self,
        from: NodeId,
        to: NodeId,
        route: Route,
        frame: Frame,
    ) -> Result<(), SendError> {
        let reached = self.reaches(from, to);
        let is_connected = match self
            .connections
            .get(&(from, to))
            .ok_or(SendError::UnknownPeer)?
        {
            Connection::Closed => return Err(SendError::Unreachable),
            Connection::Untried => reached.is_some(),
            Connection::Open(incarnation) => reached == Some(*incarnation),
        };
        let Scheduler { queue, journal, .. } = &mut *self.scheduler.lock();
        // As with TCP, the sender does not learn that the frame was dropped.
        let _ = self.network.send(
            Outgoing {
                from,
                to,
                route,
                frame,
                is_connected,
            },
            queue,
            journal,
        );
        Ok(())
    }
}

/// The transport of one process. It reaches all machines of the simulation, and needs no addresses.
pub struct SimulatedTransport {
    pub(super) sockets: Shared<Sockets>,
    pub(super) node: NodeId,
    pub(super) incarnation: u64,
}

impl SimulatedTransport {
    fn send_on(&self, to: NodeId, route: Route, frame: Frame) -> Result<(), SendError> {
        let mut sockets = self.sockets.lock();
        if frame.len() > FRAME_BYTES_MAX {
            return Err(SendError::TooLarge);
        }
        if !self.is_open(&sockets) {
            return Err(SendError::Unreachable);
        }
        sockets.send(self.node, to, route, frame)
    }

    fn is_open(&self, sockets: &Sockets) -> bool {
        sockets
            .ports
            .get(&self.node)
            .is_some_and(|port| port.incarnation == self.incarnation)
    }
}

impl Transport for SimulatedTransport {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        if identity.node != self.node {
            let own = self.node;
            let other = identity.node;
            return Err(TransportError(format!(
                "node {other} was started on machine {own}; use `Process::id`"
            )));
        }
        self.sockets.lock().open_port(self.node, self.incarnation);
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        self.send_on(to, Route::Lane(lane), frame)
    }

    fn send_large(&mut self, to: NodeId, frame: Frame) -> Result<(), SendError> {
        self.send_on(to, Route::LargePath, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        let mut sockets = self.sockets.lock();
        let Some(port) = sockets
            .ports
            .get_mut(&self.node)
            .filter(|port| port.incarnation == self.incarnation)
        else {
            return Poll::Pending;
        };
        port.waker = Some(cx.waker().clone());
        port.inbox.pop_front().map_or(Poll::Pending, Poll::Ready)
    }

    fn frame_bytes_max(&self) -> usize {
        FRAME_BYTES_MAX
    }
}

impl Drop for SimulatedTransport {
    fn drop(&mut self) {
        let mut sockets = self.sockets.lock();
        if self.is_open(&sockets) {
            sockets.close_port(self.node, false);
        }
    }
}

impl fmt::Debug for SimulatedTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedTransport")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}
