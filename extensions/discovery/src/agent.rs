//! [`Agent`]: the discovery protocol of a single machine: seed probing, bootstrap, joining and
//! gossip. The agent does no I/O, so the simulation runs the same code.
//!
//! Times are durations since the agent's start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_consensus_api::{ClusterId, NodeId};
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::assignment::Assignment;
use crate::bootstrap::{Bootstrap, Candidate, InitialMembers, Message, Outbox, View};
use crate::datagram::{Datagram, JoinOutcome, JoinRequest};
use crate::gossip::Gossip;
use crate::machine::{Machine, MachineId};
use crate::policy::Policy;
use crate::presence::Presence;
use crate::profile::{Departure, Origin, Profile};
use crate::records::Record;
use crate::seeds::Seeds;
use crate::state_file::State;
use crate::version_vector::Version;

/// Interval between `Hello` messages to seeds without a known live machine.
const HELLO_INTERVAL: Duration = Duration::from_millis(300);
/// Delay between reaching a majority of the seeds and proposing a new cluster. The seed machines
/// may have lost their data while the cluster still runs elsewhere. The delay lets that cluster's
/// members resolve the seeds and contact them.
const BOOTSTRAP_DELAY: Duration = Duration::from_millis(2500);
/// Interval between requests for the bootstrap decision, and between join requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between checks whether the machine can bootstrap or join a cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The wait reason of a machine that knows its cluster, but no live member.
const NO_MEMBER: &str = "no member of the cluster that this machine knows responds";
/// The wait reason of a machine that must not bootstrap a cluster.
const NO_BOOTSTRAP: &str = "no member of an existing cluster responds, and this machine is set not to bootstrap a new cluster; start a \
                            machine that has the data, or for a new, empty cluster permit the bootstrap (without --no-bootstrap)";

/// The discovery state machine of a single machine.
pub(crate) struct Agent {
    policy: Policy,
    state: State,
    gossip: Gossip,
    bootstrap: Bootstrap,
    seeds: Seeds,
    presence: Presence,
    /// The leader named by the last redirect. Cleared by the next request.
    leader: Option<NodeId>,
    /// Time since which live machines have covered a majority of the seeds.
    seeds_covered_since: Option<Duration>,
    /// The time of the next probe of the seeds.
    hello_at: Duration,
    /// The earliest time of the next request to a member.
    request_at: Duration,
    /// The time of the next attempt to bootstrap or join.
    poll_at: Duration,
    /// The reason for which the machine is not a member yet.
    wait_reason: Option<String>,
    rng: StdRng,
    outbox: Vec<(SocketAddr, Datagram)>,
    /// The received join requests, each with its source address.
    requests: Vec<(SocketAddr, JoinRequest)>,
}

/// The addresses and start time of a machine.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    /// The UDP address for gossip.
    pub(crate) endpoint: SocketAddr,
    /// The `host:port` at which other members reach the machine's node.
    pub(crate) address: String,
    /// The start time, in milliseconds since the Unix epoch.
    pub(crate) started_at: u64,
}

impl Agent {
    /// Creates an agent. `state` must already be saved, with the counter of this start.
    pub(crate) fn new(
        state: State,
        at: Location,
        seeds: Seeds,
        profile: Profile,
        policy: Policy,
        mut rng: StdRng,
    ) -> Self {
        let me = Record {
            machine: state.machine,
            version: Version {
                start: state.start,
                change: 0,
            },
            endpoint: at.endpoint,
            address: at.address,
            started_at: at.started_at,
            node: None,
            cluster: None,
            has_left: false,
        };
        let vote = state.vote.clone();
        let initial = state.initial.clone();
        let mut agent = Self {
            policy,
            bootstrap: Bootstrap::new(
                state.machine,
                profile.expected,
                policy.voters,
                vote,
                initial,
            ),
            gossip: Gossip::new(
                me,
                Profile {
                    origin: state.origin.unwrap_or_default(),
                    ..profile
                },
                rng.random(),
            ),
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

    /// Returns the persistent state. The caller must save it before sending the datagrams from
    /// [`take_outbox`](Self::take_outbox).
    pub(crate) const fn state(&self) -> &State {
        &self.state
    }

    pub(crate) const fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    pub(crate) const fn seeds(&self) -> &Seeds {
        &self.seeds
    }

    /// Sets the machine's zone, unless it has a zone already.
    pub(crate) fn set_default_zone(&mut self, zone: String) {
        self.gossip
            .update_profile(|profile| profile.zone = profile.zone.take().or(Some(zone)));
    }

    /// Tells all machines that this process is about to exit.
    pub(crate) fn announce_departure(&mut self, departure: Departure) {
        self.gossip
            .update_profile(|profile| profile.departure = Some(departure));
        self.gossip.broadcast_profile();
    }

    /// Returns the reason for which this machine is still waiting to become a member.
    pub(crate) fn wait_reason(&self) -> Option<&str> {
        if !self.needs_membership() {
            return None;
        }
        self.wait_reason.as_deref()
    }

    pub(crate) fn is_assigned(&self) -> bool {
        self.node().is_some()
    }

    /// Returns true if the machine must bootstrap or join a cluster: it has no node ID, or its node
    /// may have been removed during an absence.
    fn needs_membership(&self) -> bool {
        !self.is_assigned() || (self.presence == Presence::Returning && !self.is_adopting())
    }

    /// Records the resolved addresses of a seed.
    pub(crate) fn resolve_seed(&mut self, seed: usize, addresses: Vec<SocketAddr>) {
        self.seeds.resolve(seed, addresses);
        self.hello_at = Duration::ZERO;
    }

    /// Records the UDP address at which the other machines reach this machine.
    pub(crate) fn set_endpoint(&mut self, endpoint: SocketAddr) {
        self.gossip.set_endpoint(endpoint);
        self.state.start = self.gossip.me().version.start;
    }

    pub(crate) fn take_outbox(&mut self) -> Vec<(SocketAddr, Datagram)> {
        let gossip = self
            .gossip
            .take_outbox()
            .into_iter()
            .map(|(to, message)| (to, Datagram::Gossip(message)));
        self.outbox.extend(gossip);
        std::mem::take(&mut self.outbox)
    }

    /// Takes the received join requests, which the local node must handle.
    pub(crate) fn take_requests(&mut self) -> Vec<(SocketAddr, JoinRequest)> {
        std::mem::take(&mut self.requests)
    }

    /// Queues the response to the join request of `machine`.
    pub(crate) fn respond(&mut self, to: SocketAddr, machine: MachineId, outcome: JoinOutcome) {
        if let JoinOutcome::Added { node, .. } = outcome {
            self.state.last_node = self.state.last_node.max(node);
        }
        self.outbox
            .push((to, Datagram::Joined { machine, outcome }));
    }

    /// Updates the membership state of the local node, and gossips a change of `has_left`.
    pub(crate) fn set_presence(&mut self, presence: Presence) {
        self.presence = presence;
        if self.gossip.me().has_left != (presence == Presence::Left) {
            self.gossip
                .update_own_record(|me| me.has_left = presence == Presence::Left);
            self.gossip.broadcast();
        }
    }

    /// Makes gossip prefer this process over a clone of its data. Call only while a quorum accepts
    /// the local node, which identifies the original.
    pub(crate) fn supersede_clone(&mut self) {
        self.gossip.supersede_clone();
        self.state.start = self.gossip.me().version.start;
    }

    /// Returns the time at which [`advance`](Self::advance) must be called next.
    pub(crate) fn wakes_at(&self) -> Duration {
        let next = self.gossip.wakes_at().min(self.hello_at);
        if self.needs_membership() {
            next.min(self.poll_at)
        } else {
            next
        }
    }

    /// Runs the gossip, the seed probes and the bootstrap or join attempts that are due.
    pub(crate) fn advance(&mut self, now: Duration) {
        self.gossip.advance(now);
        if now >= self.hello_at {
            self.hello_at = now + HELLO_INTERVAL;
            let machines = self.gossip.machines();
            self.probe_seeds(&machines);
            self.update_saved_peers(&machines);
            self.learn_origin(&machines);
        }
        if now >= self.poll_at && self.needs_membership() {
            self.poll_at = now + POLL_INTERVAL;
            self.bootstrap_or_join(now);
        }
    }

    /// Sends `Hello` to each seed address without a known live machine.
    fn probe_seeds(&mut self, machines: &[Machine]) {
        let is_alive = |id| {
            machines
                .iter()
                .any(|known| known.id == id && known.is_alive())
        };
        for at in self.seeds.unidentified(is_alive) {
            let peer = self.gossip.peer().clone();
            let record = self.gossip.me().clone();
            self.outbox.push((at, Datagram::Hello { at, peer, record }));
        }
    }

    /// Sends a request to a live member. If no member is known, tries to bootstrap a new cluster.
    fn bootstrap_or_join(&mut self, now: Duration) {
        let mut alive = self.gossip.machines();
        alive.retain(Machine::is_alive);
        let is_member =
            |machine: &&Machine| machine.cluster.is_some() && machine.id != self.state.machine;
        let members: Vec<&Machine> = alive.iter().filter(is_member).collect();
        if members.is_empty() {
            match self.state.initial {
                None => self.bootstrap(now, &alive),
                Some(_) => self.wait_reason = Some(NO_MEMBER.to_owned()),
            }
        } else if now >= self.request_at {
            self.request_at = now + REQUEST_INTERVAL;
            let leader = self.leader.take();
            let leader_machine = members
                .iter()
                .find(|member| leader.is_some() && member.node == leader);
            if let (Some(leader), None) = (leader, leader_machine) {
                self.wait_reason = Some(format!(
                    "the leader, node {leader}, does not respond to gossip (UDP)"
                ));
            }
            let to = leader_machine.unwrap_or(&members[self.rng.random_range(0..members.len())]);
            if self.state.initial.is_none() {
                // Ask for the bootstrap decision first, because this machine may be an initial
                // member.
                self.wait_reason =
                    Some("the members have not admitted this machine yet".to_owned());
                return self.send(now, vec![(to.id, Message::Ask)], None);
            }
            let machine = self.state.machine;
            let address = self.gossip.me().address.clone();
            let request = JoinRequest {
                machine,
                node: self.node(),
                address,
                last_node: self.state.last_node,
                rejoins: Some(self.policy.rejoins_if_empty),
            };
            self.outbox.push((to.endpoint, Datagram::Join(request)));
        }
    }

    /// Advances the bootstrap protocol, once a majority of the seeds has responded for
    /// `BOOTSTRAP_DELAY`.
    fn bootstrap(&mut self, now: Duration, alive: &[Machine]) {
        if let Some(objection) = self.objection_to_bootstrap(alive) {
            self.wait_reason = Some(objection);
            self.seeds_covered_since = None;
            return;
        }
        let candidate = |machine: &Machine| Candidate {
            started_at: machine.started_at,
            machine: machine.id,
            address: machine.address.clone(),
            zone: machine.zone().map(str::to_owned),
        };
        let (candidates, learners): (Vec<_>, Vec<_>) = alive
            .iter()
            .partition(|it| it.profile.as_deref().is_none_or(Profile::wants_vote));
        let view = View {
            candidates: candidates.into_iter().map(candidate).collect(),
            learners: learners.iter().map(|learner| learner.id).collect(),
            seeds: self.seeds.clone(),
        };
        self.wait_reason = view
            .bootstrap_blocker(self.gossip.profile().expected)
            .or_else(|| Some("the machines are about to bootstrap a new cluster".to_owned()));
        if !view
            .seeds
            .coverage(|machine| view.has(machine))
            .is_majority()
        {
            self.seeds_covered_since = None;
            return;
        }
        let covered_since = *self.seeds_covered_since.get_or_insert(now);
        if now >= covered_since + BOOTSTRAP_DELAY {
            let outbox = self.bootstrap.tick(now, &view, self.rng.random());
            self.send(now, outbox, None);
        }
    }

    /// Returns the reason for which no empty cluster may be bootstrapped, if any: data exists, or
    /// the operator has said that it will.
    fn objection_to_bootstrap(&self, alive: &[Machine]) -> Option<String> {
        if let Some((node, address)) = alive.iter().find_map(|it| Some((it.node?, &it.address))) {
            return Some(format!(
                "the machine at {address} has the log of node {node}, and waits for the other initial members of its cluster; start them"
            ));
        }
        if !self.gossip.profile().bootstraps {
            return Some(NO_BOOTSTRAP.to_owned());
        }
        let objector = alive.iter().find(|it| {
            it.profile
                .as_ref()
                .is_some_and(|profile| !profile.bootstraps)
        })?;
        Some(format!(
            "the machine at {} waits for an existing cluster (--no-bootstrap), and no member responds",
            objector.address
        ))
    }

    /// Copies the bootstrap vote and decision into the persistent state, and queues `outbox`.
    /// Replies to `sender` go to its source address.
    fn send(&mut self, now: Duration, outbox: Outbox, sender: Option<(MachineId, SocketAddr)>) {
        self.state.vote.clone_from(self.bootstrap.vote());
        if self.state.initial.is_none() && self.bootstrap.decided().is_some() {
            self.state.initial = self.bootstrap.decided().cloned();
            self.request_at = Duration::ZERO;
            if self.state.initial_node().is_some() {
                self.record_beginning(now);
            }
            self.publish_assignment();
        }
        let from = self.state.machine;
        for (to, message) in outbox {
            let endpoint = match sender {
                Some((machine, source)) if machine == to => Some(source),
                _ => self.gossip.endpoint(to),
            };
            if let Some(endpoint) = endpoint {
                self.outbox
                    .push((endpoint, Datagram::Bootstrap { from, to, message }));
            }
        }
    }

    /// Updates this machine's gossip record with its node ID and cluster ID.
    fn publish_assignment(&mut self) {
        let node = self.node();
        let cluster = self.state.initial.as_ref().map(|initial| initial.cluster);
        self.gossip.set_cluster(cluster);
        self.gossip.update_own_record(|me| {
            me.node = node;
            // Only a machine with a node ID counts as a member of the cluster.
            me.cluster = node.and(cluster);
        });
        if self.state.initial_node().is_some() {
            self.gossip.broadcast(); // other machines need a known member to send requests to
        }
    }

    /// Stores the members' addresses in the persistent state, for the next start.
    fn update_saved_peers(&mut self, machines: &[Machine]) {
        let Some(cluster) = self.gossip.me().cluster else {
            return;
        };
        let mut peers = BTreeMap::from_iter(std::mem::take(&mut self.state.peers));
        for machine in machines
            .iter()
            .filter(|machine| machine.cluster == Some(cluster))
        {
            let Some(NodeId(node)) = machine.node else {
                continue;
            };
            self.state.last_node = self.state.last_node.max(node);
            if machine.is_alive() && self.policy.follows_moves {
                peers.retain(|_, address| *address != machine.address);
                peers.insert(node, machine.address.clone());
            } else if machine.is_alive() && self.is_adopted() {
                peers.entry(node).or_insert_with(|| machine.address.clone());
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
                let peer = self.gossip.peer().clone();
                let record = self.gossip.me().clone();
                self.outbox
                    .push((from, Datagram::Here { at, peer, record }));
            }
            Datagram::Here { at, peer, record } => {
                self.seeds.record_response(at, record.machine);
                self.gossip.add_peer(now, peer, record);
            }
            // The datagram is for a machine that previously had this address.
            Datagram::Bootstrap { to, .. } | Datagram::Joined { machine: to, .. }
                if to != self.state.machine => {}
            // A machine with a log must not take the ID of a new cluster.
            Datagram::Bootstrap { .. } if self.is_adopting() => {}
            Datagram::Bootstrap {
                message: Message::Prepare(_) | Message::Accept(..),
                ..
            } if !self.is_acceptor() && self.state.initial.is_none() => {}
            Datagram::Bootstrap {
                from: machine,
                message,
                ..
            } => {
                let outbox = self.bootstrap.receive(machine, message, self.rng.random());
                self.send(now, outbox, Some((machine, from)));
            }
            // The sender takes this machine for a member of its own cluster that previously had
            // this address.
            Datagram::Join(request) if self.gossip.is_foreign_machine(request.machine) => {}
            Datagram::Join(request) => {
                let last_node = request.last_node.max(self.state.last_node);
                self.requests.push((
                    from,
                    JoinRequest {
                        last_node,
                        ..request
                    },
                ));
            }
            Datagram::Joined { outcome, .. } => match outcome {
                JoinOutcome::Added { node, peers }
                    if !self.is_assigned() && self.state.initial.is_some() =>
                {
                    self.state.node = Some(node);
                    self.state.peers = peers;
                    self.publish_assignment();
                }
                JoinOutcome::Added { .. } => self.wait_reason = None,
                JoinOutcome::Redirect { leader } => {
                    self.leader = Some(NodeId(leader));
                    self.request_at = now;
                }
                JoinOutcome::NotYet(reason) => self.wait_reason = Some(reason),
            },
        }
    }

    /// Returns true if this machine takes part in a bootstrap. Only such a machine can become an
    /// initial member, even if the proposer does not know its profile.
    fn is_acceptor(&self) -> bool {
        let profile = self.gossip.profile();
        profile.bootstraps && profile.wants_vote()
    }

    /// Returns this machine's node ID, once assigned.
    fn node(&self) -> Option<u64> {
        self.state.assigned_node()
    }

    /// Returns this machine's assignment, once it has a node ID.
    pub(crate) fn assignment(&self) -> Option<Assignment> {
        let node = self.node()?;
        let joins = self.state.initial_node().is_none();
        let mut initial: Vec<(u64, String)> = Vec::new();
        if !joins && let Some(decided) = &self.state.initial {
            let addresses = decided.members.iter().map(|(_, address)| address.clone());
            initial = (1..).zip(addresses).collect();
        }
        let members = if joins {
            vec![NodeId(node)]
        } else {
            initial.iter().map(|(node, _)| NodeId(*node)).collect()
        };
        let alive = self.gossip.machines().into_iter().filter(Machine::is_alive);
        let alive: Vec<_> = alive
            .filter_map(|machine| Some((machine.node?.0, machine.address)))
            .collect();
        // If moves are not followed, gossip only supplies the addresses that an adopted cluster
        // lacks.
        let fallback = if self.is_adopted() {
            alive.clone()
        } else {
            Vec::new()
        };
        let followed = if self.policy.follows_moves {
            alive
        } else {
            Vec::new()
        };
        // Later sources are more recent and take precedence. Each address belongs to a single node.
        let mut peers = BTreeMap::new();
        let own_entry = (node, self.gossip.me().address.clone());
        for (node, address) in fallback
            .into_iter()
            .chain(initial)
            .chain(self.state.peers.clone())
            .chain(followed)
            .chain([own_entry])
        {
            peers.retain(|_, known| *known != address);
            peers.insert(NodeId(node), address);
        }
        Some(Assignment {
            node: NodeId(node),
            members,
            joins,
            peers: peers.into_iter().collect(),
        })
    }
}

/// The adoption of a cluster that discovery has not bootstrapped: a restored cluster, or a cluster
/// that began with a member list.
///
/// A machine of such a cluster takes its node ID from its log. Its gossip names no cluster until
/// the node reports the log's cluster ID, from which the machine derives the gossip ID. So the
/// members of a cluster agree without a vote, and two restores of the same backup differ.
impl Agent {
    /// Returns true while the machine has a log, but does not know the log's cluster ID.
    const fn is_adopting(&self) -> bool {
        self.state.node.is_some() && self.state.initial.is_none()
    }

    /// Returns true if the machine's cluster is not the result of a bootstrap that the machine
    /// knows of.
    fn is_adopted(&self) -> bool {
        self.state
            .initial
            .as_ref()
            .is_none_or(|initial| initial.members.is_empty())
    }

    /// Returns the ID and the age of this machine's cluster, as far as they are known.
    fn origin(&self) -> Origin {
        self.state.origin.unwrap_or_default()
    }

    fn set_origin(&mut self, origin: Origin) {
        self.state.origin = Some(origin);
        self.gossip
            .update_profile(|profile| profile.origin = origin);
    }

    /// Records that the cluster begins now.
    fn record_beginning(&mut self, now: Duration) {
        let began_at = self
            .gossip
            .me()
            .started_at
            .saturating_add(now.as_millis() as u64);
        self.set_origin(Origin {
            began_at: Some(began_at),
            ..self.origin()
        });
    }

    /// Records the cluster ID that the local node reports.
    pub(crate) fn set_cluster_id(&mut self, now: Duration, id: ClusterId) {
        let known = self.origin().id;
        if known == Some(id) {
            return;
        }
        self.set_origin(Origin {
            id: Some(id),
            ..self.origin()
        });
        // Another ID means that the log was replaced, and the state file was not.
        if (self.is_adopting() || known.is_some())
            && let Some(gossip_id) = self.origin().derived_gossip_id()
        {
            self.record_beginning(now);
            self.adopt(gossip_id);
        }
    }

    /// Makes this machine a member of the existing cluster with the gossip ID `cluster`.
    fn adopt(&mut self, cluster: u64) {
        let initial = InitialMembers {
            cluster,
            members: Vec::new(),
        };
        self.bootstrap.adopt(initial.clone());
        // Read the node ID first, because it may follow from the old initial members.
        self.state.node = self.node();
        self.state.initial = Some(initial);
        self.publish_assignment();
        self.gossip.broadcast();
    }

    /// Takes the cluster's age from the other members. Also takes their gossip ID in place of a
    /// derived ID, because a member of a bootstrapped cluster may have lost its state file.
    fn learn_origin(&mut self, machines: &[Machine]) {
        let own = self.origin();
        // Yields a machine's origin only if that machine has the same cluster ID.
        let origin_of = |machine: &Machine| {
            Some(machine.profile.as_ref()?.origin)
                .filter(|origin| own.id.is_some() && origin.id == own.id)
        };
        let began_at = machines
            .iter()
            .filter_map(|it| origin_of(it)?.began_at)
            .min();
        if began_at.is_some() && began_at != own.began_at {
            self.set_origin(Origin { began_at, ..own });
        }
        if self.gossip.me().cluster == own.derived_gossip_id()
            && let Some(member) = self
                .gossip
                .foreign_machines()
                .iter()
                .find(|it| origin_of(it).is_some())
            && let Some(cluster) = member.cluster
        {
            self.adopt(cluster);
        }
    }
}
