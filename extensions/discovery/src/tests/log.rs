//! [`Log`]: a model of the replicated membership of the simulated machines. Executes the
//! autopilot's steps, and checks each step against the true state of the simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_consensus_api::{ClusterId, NodeId};
use rand::RngExt as _;

use crate::autopilot::task::POLL_INTERVAL;
use crate::autopilot::{Admission, MembershipStep, ObservedMember};
use crate::bootstrap::InitialMembers;
use crate::datagram::{JoinOutcome, JoinRequest};
use crate::machine::MachineId;
use crate::profile::{Departure, Origin};
use crate::state_file::State;
use crate::tests::false_gossip::false_gossip;
use crate::tests::network::{DRIFT, Network, Process, endpoint};

/// Time that a new learner takes to catch up.
const CATCH_UP: Duration = Duration::from_secs(2);

/// A member in the modelled membership.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) is_voter: bool,
    pub(super) address: String,
    /// The first machine that ran as this member, and the time at which it was recorded.
    store: Option<(MachineId, Duration)>,
}

/// The modelled membership and leader, with the autopilot steps executed so far.
#[derive(Default, Debug)]
pub(super) struct Log {
    initial: Option<InitialMembers>,
    /// The ID of a restored cluster.
    restored: Option<ClusterId>,
    pub(super) members: BTreeMap<u64, Entry>,
    /// The address index of the leader.
    leader: Option<usize>,
    /// The last time at which each machine was connected to each node.
    connected_at: BTreeMap<(MachineId, u64), Duration>,
    /// Probability that a poll of the autopilot receives false gossip.
    pub(super) false_gossip_rate: f64,
    /// The address indexes of machines whose node sees its removal at the next poll.
    pub(super) pending_removals: BTreeSet<usize>,
    pub(super) steps: Vec<MembershipStep>,
}

impl Log {
    /// Initializes the membership with the machines that have a restored log. The membership has no
    /// addresses yet.
    pub(super) fn restore(&mut self, id: ClusterId, machines: &[State]) {
        let cluster = Origin {
            id: Some(id),
            began_at: None,
        }
        .derived_gossip_id()
        .unwrap();
        (self.initial, self.restored) = (
            Some(InitialMembers {
                cluster,
                members: Vec::new(),
            }),
            Some(id),
        );
        for state in machines {
            let store = Some((state.machine, Duration::ZERO));
            self.members.insert(
                state.node.unwrap(),
                Entry {
                    is_voter: true,
                    address: String::new(),
                    store,
                },
            );
        }
    }

    fn is_member(&self, process: &Process) -> bool {
        let entry = process.node().and_then(|node| self.members.get(&node));
        entry.is_some_and(|entry| {
            entry
                .store
                .is_some_and(|(store, _)| store == process.agent.state().machine)
        })
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = u64> {
        self.members
            .iter()
            .filter(|(_, entry)| entry.is_voter)
            .map(|(node, _)| *node)
    }

    fn is_majority(&self, nodes: &BTreeSet<u64>) -> bool {
        self.voters().filter(|voter| nodes.contains(voter)).count() * 2 > self.voters().count()
    }

    /// Initializes the membership from the first bootstrap decision, and records the store of a
    /// node that the leader can reach.
    fn register(&mut self, now: Duration, process: &Process, hint: Option<&String>) {
        let state = process.agent.state();
        let Some(initial) = &state.initial else {
            return;
        };
        if self.initial.is_none() {
            let entry = |(machine, address): &(MachineId, String)| Entry {
                is_voter: true,
                address: address.clone(),
                store: Some((*machine, Duration::ZERO)),
            };
            self.members = (1..).zip(initial.members.iter().map(entry)).collect();
        }
        assert_eq!(
            self.initial.get_or_insert_with(|| initial.clone()),
            initial,
            "two clusters were bootstrapped"
        );
        let own_address = &process.agent.gossip().me().address;
        if let Some(entry) = process
            .node()
            .and_then(|node| self.members.get_mut(&node))
            .filter(|it| it.address == *own_address || hint == Some(own_address))
        {
            entry.store.get_or_insert((state.machine, now));
        }
    }
}

impl Network {
    /// Returns the address index and node ID of each running member on the same side of the
    /// partition as the machine `at`.
    fn members_on_same_side(&self, at: usize) -> impl Iterator<Item = (usize, u64)> {
        let side = self.processes[&at].side;
        let members = self
            .processes
            .iter()
            .filter(move |(_, it)| it.side == side && self.log.is_member(it));
        members.map(|(at, process)| (*at, process.node().unwrap()))
    }

    /// Returns the node ID and address of each member that the machine `at` reaches, at the
    /// membership's address or through a hint.
    fn reachable_members(&self, at: usize) -> impl Iterator<Item = (u64, String)> {
        let all = self
            .members_on_same_side(at)
            .map(|(other_at, node)| (other_at, node, endpoint(other_at).to_string()));
        let is_reachable = move |(other_at, node, address): &(usize, u64, String)| {
            *other_at == at
                || self.log.members[node].address == *address
                || self.processes[&at].hints.get(node) == Some(address)
        };
        all.filter(is_reachable)
            .map(|(_, node, address)| (node, address))
    }

    fn connected(&self, at: usize) -> BTreeSet<u64> {
        self.reachable_members(at).map(|(node, _)| node).collect()
    }

    /// Records the addresses at which `leader` reaches the members, unless two members would share
    /// an address.
    fn record_addresses(&mut self, leader: usize) {
        let mut found: BTreeMap<u64, String> = self.reachable_members(leader).collect();
        while let Some(blocked) = found.iter().find_map(|(node, address)| {
            let stays = |(other, entry): (&u64, &Entry)| {
                !found.contains_key(other) && entry.address == *address
            };
            self.log.members.iter().any(stays).then_some(*node)
        }) {
            found.remove(&blocked);
        }
        found
            .into_iter()
            .for_each(|(node, address)| self.log.members.get_mut(&node).unwrap().address = address);
    }

    /// Returns the leader, electing a new leader if necessary. A voter stays leader while it is
    /// connected to a majority.
    fn elect(&mut self) -> Option<usize> {
        let may_lead = |at: &usize| {
            self.processes.get(at).is_some_and(|it| {
                self.log.is_member(it) && self.log.members[&it.node().unwrap()].is_voter
            }) && self.log.is_majority(&self.connected(*at))
        };
        let leader = self
            .log
            .leader
            .filter(may_lead)
            .or_else(|| self.processes.keys().copied().find(may_lead));
        self.log.leader = leader;
        leader
    }

    fn leader_of(&mut self, at: usize) -> Option<usize> {
        self.elect()
            .filter(|leader| self.processes[leader].side == self.processes[&at].side)
    }

    /// Simulates a poll of the autopilot task on the machine `at`.
    pub(super) fn poll(&mut self, at: usize) {
        self.processes.get_mut(&at).unwrap().polls_at = self.now + POLL_INTERVAL;
        let process = &self.processes[&at];
        let leader = self.log.leader.and_then(|it| self.processes.get(&it));
        let hint = leader
            .zip(process.node())
            .and_then(|(leader, node)| leader.hints.get(&node));
        self.log.register(self.now, process, hint);
        if self.processes[&at].node().is_none() {
            return;
        }
        let leader = self.leader_of(at);
        let is_member = self.log.is_member(&self.processes[&at]);
        let sees_removal = self.log.pending_removals.remove(&at);
        if leader == Some(at) {
            self.record_addresses(at);
        }
        self.observe(at);
        // The initial members of a restored cluster agree on its ID once all of them have met.
        let knows_id = self.log.restored.is_some()
            && is_member
            && self
                .log
                .voters()
                .all(|voter| self.connected(at).contains(&voter));
        let process = self.processes.get_mut(&at).unwrap();
        if let Some(id) = self.log.restored.filter(|_| knows_id) {
            process.agent.set_cluster_id(process.clock(self.now), id);
        }
        process.hints.extend(
            process
                .autopilot
                .hints()
                .map(|(node, address)| (node.0, address.to_owned())),
        );
        let presence = process.presence.observe(
            process.clock(self.now),
            sees_removal,
            leader.is_some() && is_member,
        );
        process.agent.set_presence(presence);
        // A leader may not have noticed the loss of its majority yet, so check the steps of every
        // member.
        if let Some((step, _)) = process.autopilot.next_step().filter(|_| is_member) {
            self.check(at, &step);
            if leader == Some(at) {
                self.execute(step);
            }
        }
    }

    fn observe(&mut self, at: usize) {
        let connected = self.connected(at);
        let process = &self.processes[&at];
        let member = |(node, entry): (&u64, &Entry)| ObservedMember {
            node: NodeId(*node),
            is_voter: entry.is_voter,
            returns: false,
            is_local: process.node() == Some(*node),
            address: entry.address.clone(),
            dialled: process.hints.get(node).unwrap_or(&entry.address).clone(),
            has_store: entry.store.is_some(),
            is_connected: connected.contains(node),
            is_caught_up: entry
                .store
                .is_some_and(|(_, since)| self.now >= since + CATCH_UP),
        };
        let members = self.log.members.iter().map(member).collect();
        let process = self.processes.get_mut(&at).unwrap();
        let machine = process.agent.state().machine;
        self.log
            .connected_at
            .extend(connected.iter().map(|node| ((machine, *node), self.now)));
        let machines = if self.rng.random_bool(self.log.false_gossip_rate) {
            false_gossip(
                &mut self.rng,
                &(0..8)
                    .map(|at| endpoint(at).to_string())
                    .collect::<Vec<_>>(),
            )
        } else {
            process.agent.gossip().machines()
        };
        process
            .autopilot
            .observe(process.clock(self.now), members, machines);
    }

    pub(super) fn admit(&mut self, at: usize, request: &JoinRequest) -> JoinOutcome {
        match self.leader_of(at) {
            None => return JoinOutcome::NotYet("no leader".to_owned()),
            Some(leader) if leader != at => {
                return JoinOutcome::Redirect {
                    leader: self.processes[&leader].node().unwrap(),
                };
            }
            Some(_) => {}
        }
        loop {
            self.observe(at);
            match self.processes[&at].autopilot.admit(request) {
                Admission::Member(NodeId(node)) => {
                    return JoinOutcome::Added {
                        node,
                        peers: Vec::new(),
                    };
                }
                Admission::Wait(reason) => return JoinOutcome::NotYet(reason),
                Admission::After(step, _) => {
                    self.check(at, &step);
                    self.execute(step);
                }
            }
        }
    }

    /// Asserts the safety properties of an autopilot step.
    fn check(&self, at: usize, step: &MembershipStep) {
        let connected = self.connected(at);
        let has_left = |node: NodeId| {
            let machines = self.processes[&at].agent.gossip().machines();
            let departure = machines
                .iter()
                .find(|it| it.node == Some(node))
                .and_then(|it| it.profile.as_ref()?.departure);
            departure == Some(Departure::Leaving)
                && !connected.contains(&node.0)
                && !self.log.members[&node.0].is_voter
        };
        if let MembershipStep::Demote { .. } = step {
            assert!(
                self.log.voters().count() > self.policy.voters,
                "{step}, and too few voters are left"
            );
        }
        if let MembershipStep::Replace {
            dead: NodeId(dead), ..
        }
        | MembershipStep::Remove { dead: NodeId(dead) } = step
            && !has_left(NodeId(*dead))
        {
            let after = self
                .policy
                .replace_after
                .expect("a member is removed although `replace_after` is not set");
            let machine = self.processes[&at].agent.state().machine;
            let seen = self
                .log
                .connected_at
                .get(&(machine, *dead))
                .copied()
                .unwrap_or_default();
            assert!(
                self.now >= seen + after.div_f64(1.0 + DRIFT),
                "{step}, which was connected at {seen:?}"
            );
            assert!(
                self.log.is_majority(&connected),
                "{step} while the majority looks dead"
            );
        }
        if let MembershipStep::Replace {
            by: NodeId(node), ..
        }
        | MembershipStep::Swap {
            by: NodeId(node), ..
        }
        | MembershipStep::Promote { node: NodeId(node) } = step
        {
            let (_, since) = self.log.members[node].store.unwrap();
            assert!(
                connected.contains(node) && self.now >= since + CATCH_UP,
                "{step}, which lags"
            );
        }
    }

    fn execute(&mut self, step: MembershipStep) {
        let members = &mut self.log.members;
        match &step {
            MembershipStep::Add { node, address } => {
                let entry = Entry {
                    is_voter: false,
                    address: address.clone(),
                    store: None,
                };
                assert!(
                    members.insert(node.0, entry).is_none(),
                    "{step}, which is a member"
                );
            }
            MembershipStep::Promote { node }
            | MembershipStep::Replace { by: node, .. }
            | MembershipStep::Swap { by: node, .. } => {
                members.get_mut(&node.0).unwrap().is_voter = true;
            }
            MembershipStep::Move { node, address } => {
                members
                    .get_mut(&node.0)
                    .unwrap()
                    .address
                    .clone_from(address);
            }
            MembershipStep::Remove { .. } | MembershipStep::Demote { .. } => {}
        }
        if let MembershipStep::Swap { voter: node, .. } | MembershipStep::Demote { node } = &step {
            members.get_mut(&node.0).unwrap().is_voter = false;
        }
        if let MembershipStep::Replace { dead, .. } | MembershipStep::Remove { dead } = &step {
            members.remove(&dead.0);
        }
        let addresses = || {
            members
                .values()
                .map(|entry| &entry.address)
                .filter(|address| !address.is_empty())
        };
        assert_eq!(
            addresses().collect::<BTreeSet<_>>().len(),
            addresses().count(),
            "{step}: two members have one address"
        );
        self.log.steps.push(step);
    }

    /// Returns true if the members are exactly the running machines, at their current addresses,
    /// with the target number of voters.
    pub(super) fn is_converged(&self) -> bool {
        let Some(at) = self.processes.keys().next() else {
            return false;
        };
        let is_at_recorded_address =
            |(at, node): (usize, u64)| self.log.members[&node].address == endpoint(at).to_string();
        self.log.members.len() == self.processes.len()
            && self.log.voters().count() == self.policy.voters
            && self
                .members_on_same_side(*at)
                .filter(|it| is_at_recorded_address(*it))
                .count()
                == self.processes.len()
    }
}
