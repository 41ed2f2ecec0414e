//! [`Agent`]: the discovery protocol of a single machine: seed probing, bootstrap, joining and gossip. The agent does no I/O, so the
//! simulation runs the same code.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use consensus_api::NodeId;
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::assignment::Assignment;
use crate::autopilot::{Policy, Presence};
use crate::bootstrap::{Bootstrap, Candidate, Message, Outbox, View};
use crate::datagram::{Datagram, JoinOutcome, JoinRequest};
use crate::gossip::Gossip;
use crate::machine::{Machine, MachineId};
use crate::records::Record;
use crate::seeds::Seeds;
use crate::state_file::State;
use crate::version_vector::Version;

/// Interval between `Hello` messages to seeds without a known live machine.
const HELLO_INTERVAL: Duration = Duration::from_millis(300);
/// Delay between reaching a majority of the seeds and proposing a new cluster. The seed machines may have lost their data while the cluster
/// still runs elsewhere. The delay lets that cluster's members resolve the seeds and contact them.
const BOOTSTRAP_DELAY: Duration = Duration::from_millis(2500);
/// Interval between requests for the bootstrap decision, and between join requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between checks whether the machine can bootstrap or join a cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The discovery state machine of a single machine.
pub(crate) struct Agent {
    expected: usize,
    follows_moves: bool,
    state: State,
    gossip: Gossip,
    bootstrap: Bootstrap,
    seeds: Seeds,
    presence: Presence,
    /// The leader named by the last redirect. Cleared by the next request.
    leader: Option<NodeId>,
    /// Time since which live machines have covered a majority of the seeds.
    seeds_covered_since: Option<Duration>,
    hello_at: Duration,
    request_at: Duration,
    poll_at: Duration,
    /// The reason for which the machine is not a member yet.
    wait_reason: Option<String>,
    rng: StdRng,
    outbox: Vec<(SocketAddr, Datagram)>,
    requests: Vec<(SocketAddr, JoinRequest)>,
}

/// The addresses and start time of a machine.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    pub(crate) endpoint: SocketAddr,
    pub(crate) address: String,
    pub(crate) started_at: u64,
}

impl Agent {
    /// Creates an agent. `state` must already be saved, with the counter of this start.
    pub(crate) fn new(
        state: State,
        at: Location,
        seeds: Seeds,
        expected: usize,
        policy: Policy,
        mut rng: StdRng,
    ) -> Self {
        let me = Record {
            machine: state.machine,
            version: Version { start: state.start, change: 0 },
            endpoint: at.endpoint,
            address: at.address,
            started_at: at.started_at,
            node: None,
            cluster: None,
            has_left: false,
        };
        let (vote, initial) = (state.vote.clone(), state.initial.clone());
        let mut agent = Self {
            expected,
            follows_moves: policy.follows_moves,
            gossip: Gossip::new(me, rng.random()),
            bootstrap: Bootstrap::new(state.machine, expected, policy.voters, vote, initial),
            state,
            seeds,
            presence: Presence::Member,
            leader: None,
            seeds_covered_since: None,
            hello_at: Duration::ZERO,
            request_at: Duration::ZERO,
            poll_at: Duration::ZERO,
            wait_reason: None,
            rng,
            outbox: Vec::new(),
            requests: Vec::new(),
        };
        agent.publish_assignment();
        agent
    }

    /// Returns the persistent state. The caller must save it before sending the datagrams from [`take_outbox`](Self::take_outbox).
    pub(crate) const fn state(&self) -> &State {
        &self.state
    }

    pub(crate) const fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    /// Returns the reason for which this machine is still waiting to become a member.
    pub(crate) fn wait_reason(&self) -> Option<&str> {
        self.wait_reason.as_deref().filter(|_| self.needs_membership())
    }

    pub(crate) fn is_assigned(&self) -> bool {
        self.node().is_some()
    }

    fn needs_membership(&self) -> bool {
        !self.is_assigned() || self.presence == Presence::Returning
    }

    /// Records the resolved addresses of a seed.
    pub(crate) fn resolve_seed(&mut self, seed: usize, addresses: Vec<SocketAddr>) {
        self.seeds.resolve(seed, addresses);
        self.hello_at = Duration::ZERO;
    }

    pub(crate) fn take_outbox(&mut self) -> Vec<(SocketAddr, Datagram)> {
        let gossip =
            self.gossip.take_outbox().into_iter().map(|(to, message)| (to, Datagram::Gossip(message)));
        self.outbox.extend(gossip);
        std::mem::take(&mut self.outbox)
    }

    /// Takes the received join requests, which the local node must handle.
    pub(crate) fn take_requests(&mut self) -> Vec<(SocketAddr, JoinRequest)> {
        std::mem::take(&mut self.requests)
    }

    pub(crate) fn respond(&mut self, to: SocketAddr, machine: MachineId, outcome: JoinOutcome) {
        if let JoinOutcome::Added { node, .. } = outcome {
            self.state.last_node = self.state.last_node.max(node);
        }
        self.outbox.push((to, Datagram::Joined { machine, outcome }));
    }

    /// Updates the membership state of the local node, and gossips a change of `has_left`.
    pub(crate) fn set_presence(&mut self, presence: Presence) {
        self.presence = presence;
        if self.gossip.me().has_left != (presence == Presence::Left) {
            self.gossip.update_own_record(|me| me.has_left = presence == Presence::Left);
            self.gossip.broadcast();
        }
    }

    /// Makes gossip prefer this process over a clone of its data. Call only while a quorum accepts the local node, which identifies the original.
    pub(crate) fn supersede_clone(&mut self) {
        self.gossip.supersede_clone();
        self.state.start = self.gossip.me().version.start;
    }

    /// Returns the time at which [`advance`](Self::advance) must be called next.
    pub(crate) fn wakes_at(&self) -> Duration {
        let next = self.gossip.wakes_at().min(self.hello_at);
        if self.needs_membership() { next.min(self.poll_at) } else { next }
    }

    pub(crate) fn advance(&mut self, now: Duration) {
        self.gossip.advance(now);
        if now >= self.hello_at {
            self.hello_at = now + HELLO_INTERVAL;
            let machines = self.gossip.machines();
            self.probe_seeds(&machines);
            self.update_saved_peers(&machines);
        }
        if now >= self.poll_at && self.needs_membership() {
            self.poll_at = now + POLL_INTERVAL;
            self.bootstrap_or_join(now);
        }
    }

    /// Sends `Hello` to each seed address without a known live machine.
    fn probe_seeds(&mut self, machines: &[Machine]) {
        let is_alive = |id| machines.iter().any(|known| known.id == id && known.is_alive());
        for at in self.seeds.unidentified(is_alive) {
            let (peer, record) = (self.gossip.peer().clone(), self.gossip.me().clone());
            self.outbox.push((at, Datagram::Hello { at, peer, record }));
        }
    }

    fn bootstrap_or_join(&mut self, now: Duration) {
        let mut alive = self.gossip.machines();
        alive.retain(Machine::is_alive);
        let is_member = |machine: &&Machine| machine.cluster.is_some() && machine.id != self.state.machine;
        let members: Vec<&Machine> = alive.iter().filter(is_member).collect();
        if members.is_empty() {
            match self.state.initial {
                None => self.bootstrap(now, &alive),
                Some(_) => self.wait_reason = Some("no member of the cluster responds".to_owned()),
            }
        } else if now >= self.request_at {
            self.request_at = now + REQUEST_INTERVAL;
            let leader = self.leader.take();
            let leader = members.iter().find(|member| leader.is_some() && member.node == leader);
            let to = leader.unwrap_or(&members[self.rng.random_range(0..members.len())]);
            if self.state.initial.is_none() {
                // Ask for the bootstrap decision first, because this machine may be an initial member.
                return self.send(vec![(to.id, Message::Ask)], None);
            }
            let (machine, address) = (self.state.machine, self.gossip.me().address.clone());
            let request =
                JoinRequest { machine, node: self.node(), address, last_node: self.state.last_node };
            self.outbox.push((to.endpoint, Datagram::Join(request)));
        }
    }

    fn bootstrap(&mut self, now: Duration, alive: &[Machine]) {
        let candidate = |machine: &Machine| Candidate {
            started_at: machine.started_at,
            machine: machine.id,
            address: machine.address.clone(),
        };
        let view = View { candidates: alive.iter().map(candidate).collect(), seeds: self.seeds.clone() };
        self.wait_reason = view.bootstrap_blocker(self.expected);
        let (covered, seeds) = view.seeds.covered(|machine| view.has(machine));
        self.seeds_covered_since = (covered * 2 > seeds).then(|| self.seeds_covered_since.unwrap_or(now));
        if self.seeds_covered_since.is_some_and(|since| now >= since + BOOTSTRAP_DELAY) {
            let outbox = self.bootstrap.tick(now, &view, self.rng.random());
            self.send(outbox, None);
        }
    }

    /// Copies the bootstrap vote and decision into the persistent state, and queues `outbox`. Replies to `sender` go to its source address.
    fn send(&mut self, outbox: Outbox, sender: Option<(MachineId, SocketAddr)>) {
        self.state.vote.clone_from(self.bootstrap.vote());
        if self.state.initial.is_none() && self.bootstrap.decided().is_some() {
            (self.state.initial, self.request_at) = (self.bootstrap.decided().cloned(), Duration::ZERO);
            self.publish_assignment();
        }
        let from = self.state.machine;
        for (to, message) in outbox {
            let sender = sender.filter(|(machine, _)| *machine == to).map(|(_, endpoint)| endpoint);
            if let Some(endpoint) = sender.or_else(|| self.gossip.endpoint(to)) {
                self.outbox.push((endpoint, Datagram::Bootstrap { from, to, message }));
            }
        }
    }

    /// Updates this machine's gossip record with its node ID and cluster ID.
    fn publish_assignment(&mut self) {
        let node = self.node();
        let cluster = self.state.initial.as_ref().map(|initial| initial.cluster);
        self.gossip.set_cluster(cluster);
        self.gossip.update_own_record(|me| (me.node, me.cluster) = (node, node.and(cluster)));
        if self.initial_node().is_some() {
            self.gossip.broadcast(); // other machines need a known member to send requests to
        }
    }

    /// Stores the members' addresses in the persistent state, for the next start.
    fn update_saved_peers(&mut self, machines: &[Machine]) {
        let Some(cluster) = self.gossip.me().cluster else { return };
        let mut peers = BTreeMap::from_iter(std::mem::take(&mut self.state.peers));
        for machine in machines.iter().filter(|machine| machine.cluster == Some(cluster)) {
            let Some(NodeId(node)) = machine.node else { continue };
            self.state.last_node = self.state.last_node.max(node);
            if machine.is_alive() && self.follows_moves {
                peers.retain(|_, address| *address != machine.address);
                peers.insert(node, machine.address.clone());
            } else if machine.has_left {
                peers.remove(&node);
            }
        }
        self.state.peers = peers.into_iter().collect();
    }

    pub(crate) fn receive(&mut self, now: Duration, from: SocketAddr, datagram: Datagram) {
        match datagram {
            Datagram::Gossip(message) => self.gossip.receive(now, from, message),
            Datagram::Hello { at, peer, record } => {
                self.gossip.add_peer(now, peer, record);
                let (peer, record) = (self.gossip.peer().clone(), self.gossip.me().clone());
                self.outbox.push((from, Datagram::Here { at, peer, record }));
            }
            Datagram::Here { at, peer, record } => {
                self.seeds.record_response(at, record.machine);
                self.gossip.add_peer(now, peer, record);
            }
            // The datagram is for a machine that previously had this address.
            Datagram::Bootstrap { to, .. } | Datagram::Joined { machine: to, .. }
                if to != self.state.machine => {}
            Datagram::Bootstrap { from: machine, message, .. } => {
                let outbox = self.bootstrap.receive(machine, message, self.rng.random());
                self.send(outbox, Some((machine, from)));
            }
            Datagram::Join(request) => {
                let last_node = request.last_node.max(self.state.last_node);
                self.requests.push((from, JoinRequest { last_node, ..request }));
            }
            Datagram::Joined { outcome, .. } => match outcome {
                JoinOutcome::Added { node, peers } if !self.is_assigned() && self.state.initial.is_some() => {
                    (self.state.node, self.state.peers) = (Some(node), peers);
                    self.publish_assignment();
                }
                JoinOutcome::Added { .. } => self.wait_reason = None,
                JoinOutcome::Redirect { leader } => {
                    (self.leader, self.request_at) = (Some(NodeId(leader)), now);
                }
                JoinOutcome::NotYet(reason) => self.wait_reason = Some(reason),
            },
        }
    }

    /// Returns this machine's node ID if the machine is an initial member.
    fn initial_node(&self) -> Option<u64> {
        let mut members = self.state.initial.as_ref()?.members.iter().zip(1..);
        members.find_map(|((machine, _), node)| (*machine == self.state.machine).then_some(node))
    }

    /// Returns this machine's node ID, once assigned.
    fn node(&self) -> Option<u64> {
        self.state.node.or_else(|| self.initial_node())
    }

    /// Returns this machine's assignment, once it has a node ID.
    pub(crate) fn assignment(&self) -> Option<Assignment> {
        let (node, joins) = (self.node()?, self.initial_node().is_none());
        let initial = self.state.initial.iter().filter(|_| !joins).flat_map(|initial| &initial.members);
        let initial: Vec<(u64, String)> = (1..).zip(initial.map(|(_, address)| address.clone())).collect();
        let members =
            if joins { vec![NodeId(node)] } else { initial.iter().map(|(node, _)| NodeId(*node)).collect() };
        let alive = self.gossip.machines().into_iter().filter(|it| it.is_alive() && self.follows_moves);
        let alive = alive.filter_map(|machine| Some((machine.node?.0, machine.address)));
        // Later sources are more recent and take precedence. Each address belongs to a single node.
        let mut peers = BTreeMap::new();
        let own_entry = (node, self.gossip.me().address.clone());
        for (node, address) in
            initial.into_iter().chain(self.state.peers.clone()).chain(alive).chain([own_entry])
        {
            peers.retain(|_, known| *known != address);
            peers.insert(NodeId(node), address);
        }
        Some(Assignment { node: NodeId(node), members, joins, peers: peers.into_iter().collect() })
    }
}
