//! [`SimulatedTransport`], and the network behind it. As with TCP, each node sends on connections of its own, and learns late that one is
//! broken.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use consensus_api::{Frame, Identity, Lane, NodeId, SendError, Transport, TransportError, TransportEvent};

use super::agenda::{Agenda, Event};
use super::setup::{Weather, draw, draw_up_to};
use crate::Random;
use crate::shared::Shared;

const FRAME_BYTES_MAX: usize = 16 << 20;
/// Further frames to a process that takes none are lost.
const INBOX_FRAMES_MAX: usize = 1 << 16;
/// How long it may take to connect, or to learn that a process has closed its sockets.
const DIAL_MAX: Duration = Duration::from_millis(100);
/// How long it may take to give up a connection on which nothing answers.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// What the processes have sent.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Traffic {
    /// Frames that a transport has accepted.
    pub frames: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// The end of a process.
struct Port {
    life: u64,
    inbox: VecDeque<TransportEvent>,
    waker: Option<Waker>,
}

/// What a sender believes of its way to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Connection {
    #[default]
    Untried,
    /// To this life of the peer.
    Open(u64),
    Closed,
}

/// One direction between two machines.
#[derive(Default)]
struct Link {
    cut_until: Duration,
    connection: Connection,
    /// For each lane, when its last frame arrives.
    busy_until: [Duration; 3],
}

pub(super) struct Network {
    agenda: Shared<Agenda>,
    chance: Random,
    pub(super) weather: Weather,
    /// Other weather, and when it ends.
    pub(super) storm: Option<(Weather, Duration)>,
    /// When the last frame arrives that is late.
    late_until: Duration,
    pub(super) traffic: Traffic,
    ports: BTreeMap<NodeId, Port>,
    links: BTreeMap<(NodeId, NodeId), Link>,
}

impl Network {
    pub(super) fn new(agenda: Shared<Agenda>, nodes: &[NodeId], weather: Weather, chance: Random) -> Self {
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
        let links = pairs.filter(|(from, to)| from != to).map(|pair| (pair, Link::default())).collect();
        let (ports, traffic) = (BTreeMap::new(), Traffic::default());
        Self { agenda, chance, weather, storm: None, late_until: Duration::ZERO, traffic, ports, links }
    }

    fn now(&self) -> Duration {
        self.agenda.lock().now
    }

    fn links_where(&self, is_meant: impl Fn(NodeId, NodeId) -> bool) -> Vec<(NodeId, NodeId)> {
        self.links.keys().copied().filter(|(from, to)| is_meant(*from, *to)).collect()
    }

    fn plan_probe(&mut self, (from, to): (NodeId, NodeId), after: Duration, wait_max: Duration) {
        let at = after.saturating_add(draw_up_to(&mut self.chance, wait_max));
        self.agenda.lock().plan_at(at, Event::Probe { from, to });
    }

    fn open_port(&mut self, node: NodeId, life: u64) {
        self.ports.insert(node, Port { life, inbox: VecDeque::new(), waker: None });
        for pair in self.links_where(|from, to| from == node || to == node) {
            self.plan_probe(pair, self.now(), DIAL_MAX);
        }
    }

    /// A process is gone. Unless it went silently, its system tells the peers.
    pub(super) fn close_port(&mut self, node: NodeId, is_silent: bool) {
        self.ports.remove(&node);
        for (_, link) in self.links.iter_mut().filter(|((from, _), _)| *from == node) {
            link.connection = Connection::Untried;
        }
        for pair in self.links_where(|_, to| to == node) {
            self.plan_probe(pair, self.now(), if is_silent { SILENCE_MAX } else { DIAL_MAX });
        }
    }

    /// Frames in this direction are lost until then, at least.
    pub(super) fn cut(&mut self, from: NodeId, to: NodeId, until: Duration) {
        let Some(link) = self.links.get_mut(&(from, to)) else { return };
        link.cut_until = link.cut_until.max(until);
        self.plan_probe((from, to), self.now(), SILENCE_MAX);
        self.plan_probe((from, to), until, DIAL_MAX);
    }

    pub(super) fn heal(&mut self) {
        self.links.values_mut().for_each(|link| link.cut_until = Duration::ZERO);
        for pair in self.links_where(|_, _| true) {
            self.plan_probe(pair, self.now(), DIAL_MAX);
        }
    }

    pub(super) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.links.get(&(from, to)).is_some_and(|link| self.now() < link.cut_until)
    }

    pub(super) fn is_stormy(&self) -> bool {
        let until = self.storm.as_ref().map_or(self.late_until, |(_, until)| self.late_until.max(*until));
        self.now() < until || self.weather.lost_one_in != 0
    }

    /// The life of the process that a frame would reach now.
    fn reaches(&self, from: NodeId, to: NodeId) -> Option<u64> {
        self.ports.get(&to).filter(|_| !self.is_cut(from, to)).map(|port| port.life)
    }

    /// Tells a sender what has become of its connection.
    pub(super) fn probe(&mut self, from: NodeId, to: NodeId) {
        let found = self.reaches(from, to).map_or(Connection::Closed, Connection::Open);
        let link = self.links.get_mut(&(from, to)).filter(|_| self.ports.contains_key(&from));
        let Some(link) = link.filter(|link| link.connection != found) else { return };
        let believed = std::mem::replace(&mut link.connection, found);
        if found == Connection::Closed || matches!(believed, Connection::Open(_)) {
            self.hand_over(from, TransportEvent::Unreachable(to));
        }
        if found != Connection::Closed {
            self.hand_over(from, TransportEvent::Connected(to));
        }
    }

    pub(super) fn deliver(&mut self, from: NodeId, to: NodeId, frame: Frame) {
        let has_room = self.ports.get(&to).is_some_and(|port| port.inbox.len() < INBOX_FRAMES_MAX);
        if has_room && self.reaches(from, to).is_some() {
            self.hand_over(to, TransportEvent::Frame { from, frame });
        }
    }

    fn hand_over(&mut self, to: NodeId, arrival: TransportEvent) {
        let Some(port) = self.ports.get_mut(&to) else { return };
        port.inbox.push_back(arrival);
        if let Some(waker) = port.waker.take() {
            waker.wake();
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let (now, reached) = (self.now(), self.reaches(from, to));
        let link = self.links.get_mut(&(from, to)).ok_or(SendError::UnknownPeer)?;
        let gets_through = match link.connection {
            Connection::Closed => return Err(SendError::Unreachable),
            Connection::Untried => reached.is_some(),
            Connection::Open(life) => reached == Some(life),
        };
        self.traffic.frames += 1;
        self.traffic.bytes += frame.len() as u64;
        let storm = self.storm.as_ref().filter(|(_, until)| now < *until);
        let (weather, chance) = (storm.map_or(&self.weather, |(storm, _)| storm), &mut self.chance);
        if !gets_through || chance.one_in(weather.lost_one_in) {
            return Ok(());
        }
        let busy_until = &mut link.busy_until[lane as usize];
        *busy_until = (now + draw(chance, &weather.delay)).max(*busy_until);
        let copies = [chance.one_in(weather.late_one_in), true];
        for is_late in copies.into_iter().take(1 + usize::from(chance.one_in(weather.doubled_one_in))) {
            let lateness = if is_late { draw_up_to(chance, weather.lateness_max) } else { Duration::ZERO };
            if is_late {
                self.late_until = self.late_until.max(*busy_until + lateness);
            }
            self.agenda
                .lock()
                .plan_at(*busy_until + lateness, Event::Frame { from, to, frame: frame.clone() });
        }
        Ok(())
    }
}

/// The transport of one process. It knows all machines of the simulation, and needs no addresses.
pub struct SimulatedTransport {
    pub(super) network: Shared<Network>,
    pub(super) node: NodeId,
    pub(super) life: u64,
}

impl SimulatedTransport {
    fn is_open(&self, network: &Network) -> bool {
        network.ports.get(&self.node).is_some_and(|port| port.life == self.life)
    }
}

impl Transport for SimulatedTransport {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        if identity.node != self.node {
            let (own, other) = (self.node, identity.node);
            return Err(TransportError(format!(
                "node {other} was started on machine {own}; use `Process::id`"
            )));
        }
        self.network.lock().open_port(self.node, self.life);
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let mut network = self.network.lock();
        if frame.len() > FRAME_BYTES_MAX {
            return Err(SendError::TooLarge);
        }
        if !self.is_open(&network) {
            return Err(SendError::Unreachable);
        }
        network.send(self.node, to, lane, frame)
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        let mut network = self.network.lock();
        let Some(port) = network.ports.get_mut(&self.node).filter(|port| port.life == self.life) else {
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
        let mut network = self.network.lock();
        if self.is_open(&network) {
            network.close_port(self.node, false);
        }
    }
}

impl fmt::Debug for SimulatedTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedTransport").field("node", &self.node).finish_non_exhaustive()
    }
}
