//! [`Autopilot`]: automatic membership management on the leader. Adds machines, chooses the voters
//! and replaces dead members.
//!
//! The autopilot is pure decision logic, which [`task`] runs alongside a node. Gossip is only a
//! hint. Each step is a membership change that a majority must commit. A member counts as dead only
//! if the leader's own connection to it has also been down for `replace_after`.
//!
//! A *standby* is a learner that has caught up and wants a vote, and so can take that of a voter.

mod presence_tracker;
pub(crate) mod task;
mod voters;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use quorate_consensus_api::NodeId;
use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_text::{program_name, shell_word};

use crate::datagram::JoinRequest;
use crate::diagnosis::{OPEN_UDP, list};
use crate::machine::Machine;
use crate::policy::Policy;
use crate::profile::Departure;

pub(crate) use presence_tracker::PresenceTracker;

/// The state of a member, according to the membership and the local node's connections.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "independent facts, from three sources"
)]
pub(crate) struct ObservedMember {
    pub(crate) node: NodeId,
    pub(crate) is_voter: bool,
    /// True for a learner that has lost its vote with its store, and requests its own promotion.
    pub(crate) returns: bool,
    /// True for the node that runs this autopilot.
    pub(crate) is_local: bool,
    /// The address in the membership. Empty if none is recorded.
    pub(crate) address: String,
    /// The address that the local node dials. Empty if the node has none.
    pub(crate) dialled: String,
    /// True if the membership records a `StoreId` for the member, which means that its node has
    /// run.
    pub(crate) has_store: bool,
    pub(crate) is_connected: bool,
    /// True if the member's log is nearly up to date. Known only on the leader.
    pub(crate) is_caught_up: bool,
}

impl ObservedMember {
    /// Returns the member's address. Right after a bootstrap, the membership has no addresses yet.
    fn known_address(&self) -> &str {
        if self.address.is_empty() {
            &self.dialled
        } else {
            &self.address
        }
    }
}

/// A membership change that the autopilot makes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MembershipStep {
    Add {
        node: NodeId,
        address: String,
    },
    Promote {
        node: NodeId,
    },
    /// Replaces a dead voter with a learner.
    Replace {
        dead: NodeId,
        by: NodeId,
    },
    Remove {
        dead: NodeId,
    },
    /// Moves the vote of `voter`, which becomes a learner, to the learner `by`.
    Swap {
        voter: NodeId,
        by: NodeId,
    },
    /// Makes a voter a learner.
    Demote {
        node: NodeId,
    },
    /// Records the new address of a member.
    Move {
        node: NodeId,
        address: String,
    },
}

impl fmt::Display for MembershipStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { node, address } => write!(f, "adds node {node} at {address} as a learner"),
            Self::Promote { node } => write!(f, "promotes node {node}"),
            Self::Replace { dead, by } => write!(f, "replaces node {dead} by node {by}"),
            Self::Remove { dead } => write!(f, "removes node {dead}"),
            Self::Swap { voter, by } => write!(f, "moves the vote of node {voter} to node {by}"),
            Self::Demote { node } => write!(f, "demotes node {node} to a learner"),
            Self::Move { node, address } => write!(f, "moves node {node} to {address}"),
        }
    }
}

/// The leader's decision about a join request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    /// The machine is a member with this node ID.
    Member(NodeId),
    /// The leader must execute the step, for the given reason, and then decide again.
    After(MembershipStep, String),
    /// The machine must wait, for the given reason.
    Wait(String),
}

/// Silence of a connected member after which its gossip counts as blocked. The connection to a dead
/// machine stays open for about as long.
const GOSSIP_SILENCE_MIN: Duration = Duration::from_secs(10);
/// Longest gap between two polls that does not restart the autopilot's disconnection timers.
const POLL_GAP_MAX: Duration = Duration::from_secs(3);
/// Backoff before a failed step is retried, so that other steps can proceed.
const BACKOFF: Duration = Duration::from_secs(5);

/// The logic that chooses membership changes from the observed members and gossip.
#[derive(Debug)]
pub(crate) struct Autopilot {
    policy: Policy,
    /// The time of the last call of `observe`, which has also supplied `members` and `machines`.
    now: Duration,
    members: Vec<ObservedMember>,
    machines: Vec<Machine>,
    /// For each disconnected member, the time since which the local node has had no connection to
    /// it.
    disconnected: BTreeMap<NodeId, Duration>,
    /// Recently failed steps, with the time of each failure.
    failed: Vec<(MembershipStep, Duration)>,
}

impl Autopilot {
    pub(crate) fn new(policy: Policy) -> Self {
        let members = Vec::new();
        let machines = Vec::new();
        let failed = Vec::new();
        Self {
            policy,
            now: Duration::ZERO,
            members,
            machines,
            disconnected: BTreeMap::new(),
            failed,
        }
    }

    /// Records the current state of the members and of gossip. Followers also call this, so that a
    /// new leader need not restart its timers.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        members: Vec<ObservedMember>,
        machines: Vec<Machine>,
    ) {
        // After a gap, such as a process pause, the node cannot know which peers were connected, so
        // the timers restart.
        let is_continuous = now <= self.now + POLL_GAP_MAX;
        let since = |node: NodeId| match self.disconnected.get(&node) {
            Some(since) if is_continuous => *since,
            _ => now,
        };
        let disconnected_members = members.iter().filter(|member| !member.is_connected);
        self.disconnected = disconnected_members
            .map(|member| (member.node, since(member.node)))
            .collect();
        self.failed.retain(|(_, at)| now < *at + BACKOFF);
        self.now = now;
        self.members = members;
        self.machines = machines;
    }

    /// Records that `step` has failed, so that the step is skipped for `BACKOFF`.
    pub(crate) fn record_failure(&mut self, now: Duration, step: MembershipStep) {
        self.failed.push((step, now));
    }

    /// Returns the next step for the leader, with its reason.
    pub(crate) fn next_step(&self) -> Option<(MembershipStep, String)> {
        let dead = || {
            self.members
                .iter()
                .filter_map(|member| Some((member, self.removal_reason(member.node)?)))
        };
        let replacements = dead()
            .filter(|(dead, _)| dead.is_voter)
            .flat_map(|(dead, reason)| {
                let standbys = self.standbys(Some(dead)).into_iter();
                standbys.map(move |by| {
                    (
                        MembershipStep::Replace {
                            dead: dead.node,
                            by: by.node,
                        },
                        reason.clone(),
                    )
                })
            });
        let left = self
            .members
            .iter()
            .filter(|member| self.has_exited_for_good(member));
        let left = left.map(|member| {
            (
                member,
                format!(
                    "node {} has stopped, and has asked to be removed",
                    member.node
                ),
            )
        });
        let removals = dead().chain(left).filter(|(dead, _)| !dead.is_voter);
        let removals =
            removals.map(|(dead, reason)| (MembershipStep::Remove { dead: dead.node }, reason));
        // In the order of priority. A step that has recently failed is skipped.
        let mut steps = (self.own_move().into_iter())
            .chain(self.promotions())
            .chain(replacements)
            .chain(self.handovers())
            .chain(removals)
            .chain(self.demotion())
            .chain(self.zone_swap());
        steps.find(|(step, _)| !self.has_failed(step))
    }

    /// Returns the step that records the new address of the only voter, as after a recovery. That
    /// voter decides alone at any address, so its move needs no confirmation.
    fn own_move(&self) -> Option<(MembershipStep, String)> {
        let is_alone = !self.policy.follows_moves && self.voters().count() == 1;
        let voter = self.voters().find(|it| is_alone && it.is_local)?;
        let alive = || self.machines_of(voter.node).filter(|it| it.is_alive());
        if voter.address.is_empty() || alive().any(|it| it.address == voter.address) {
            return None;
        }
        let step = MembershipStep::Move {
            node: voter.node,
            address: alive().next()?.address.clone(),
        };
        Some((step, "the only voter runs there".to_owned()))
    }

    /// Returns true if a member has announced that it leaves, and neither the local node nor gossip
    /// has heard from it since.
    fn has_exited_for_good(&self, member: &ObservedMember) -> bool {
        !member.is_connected
            && self.departure(member) == Some(Departure::Leaving)
            && !self.machines_of(member.node).any(Machine::is_alive)
            && self.has_majority()
    }

    /// Returns true if a majority of the voters is connected. Otherwise the local node is probably
    /// the partitioned node.
    fn has_majority(&self) -> bool {
        self.voters().filter(|voter| voter.is_connected).count() * 2 > self.voters().count()
    }

    fn has_failed(&self, step: &MembershipStep) -> bool {
        self.failed.iter().any(|(failed, _)| failed == step)
    }

    fn machines_of(&self, node: NodeId) -> impl Iterator<Item = &Machine> {
        self.machines
            .iter()
            .filter(move |machine| machine.node == Some(node))
    }

    /// Returns the gossiped addresses to dial for disconnected members. If moves are not followed,
    /// returns only the addresses of members that have no address yet. Used on every node, even
    /// without a leader.
    pub(crate) fn hints(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let is_new =
            |member: &ObservedMember| member.address.is_empty() && member.dialled.is_empty();
        let followed = self
            .gossiped_addresses()
            .filter(move |(member, _)| self.policy.follows_moves || is_new(member));
        followed.map(|(member, address)| (member.node, address))
    }

    /// Returns each disconnected member that gossip reports at another address, if moves are not
    /// followed. An operator must confirm the address.
    pub(crate) fn unconfirmed(&self) -> impl Iterator<Item = (&ObservedMember, &str)> {
        let has_moved = |(member, address): &(&ObservedMember, &str)| {
            !member.dialled.is_empty() && member.dialled != *address
        };
        self.gossiped_addresses()
            .filter(|_| !self.policy.follows_moves)
            .filter(has_moved)
    }

    /// Returns the address of each disconnected member that gossip reports as alive.
    fn gossiped_addresses(&self) -> impl Iterator<Item = (&ObservedMember, &str)> {
        self.members
            .iter()
            .filter(|member| !member.is_connected)
            .filter_map(|member| {
                let machine = self
                    .machines_of(member.node)
                    .find(|machine| machine.is_alive())?;
                Some((member, &*machine.address))
            })
    }

    /// Returns the faults that show in a comparison of gossip with the local node's connections.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let unconfirmed = self.unconfirmed().map(|(member, address)| {
            let ObservedMember { node, dialled, .. } = member;
            let cause = format!(
                "node {node} does not answer at {dialled}, and a machine at {address} claims to be node {node}; discovery follows no moves"
            );
            let remedy = format!(
                "if that machine has the newest disk of node {node}, run `{} address {node} {}`, or without a leader restart \
                 this node once with --follow-moves; if it runs on an older image, stop it and delete its data",
                program_name(),
                shell_word(address)
            );
            Condition::warning(ProblemKind::Discovery, cause, remedy).subject(format!("move of node {node} to {address}"))
        });
        let is_silent = |member: &&ObservedMember| {
            let mut machines = self.machines_of(member.node);
            member.is_connected
                && !member.is_local
                && machines.all(|it| it.suspected_for >= Some(GOSSIP_SILENCE_MIN))
        };
        let describe =
            |member: &ObservedMember| format!("node {} at {}", member.node, member.dialled);
        let silent: Vec<String> = self
            .members
            .iter()
            .filter(is_silent)
            .map(describe)
            .collect();
        let cause = format!(
            "TCP connects, but gossip (UDP) gets no response from {}",
            list(&silent)
        );
        let remedy =
            format!("{OPEN_UDP}. A member that runs with a member list needs the seeds, too");
        let blocked = Condition::warning(ProblemKind::Discovery, cause, remedy).subject("gossip");
        let mut conditions: Vec<Condition> = unconfirmed.collect();
        if !silent.is_empty() {
            conditions.push(blocked);
        }
        conditions
    }

    /// Returns the reason for removing `node`, or `None` if the member must stay.
    fn removal_reason(&self, node: NodeId) -> Option<String> {
        let after = self.policy.replace_after?;
        let disconnected = self.now.saturating_sub(*self.disconnected.get(&node)?);
        // For a machine that is unknown to gossip or has left, only the connection counts.
        let present = self.machines_of(node).filter(|machine| !machine.has_left);
        let dead_for = present
            .map(|it| it.suspected_for.unwrap_or_default())
            .fold(disconnected, Duration::min);
        if dead_for < after || !self.has_majority() {
            return None;
        }
        Some(format!(
            "node {node} has been dead for {} s",
            dead_for.as_secs()
        ))
    }

    /// Decides about a join request. Idempotent: the machine retries until it gets a response, and
    /// gets the same node ID each time.
    pub(crate) fn admit(&self, request: &JoinRequest) -> Admission {
        let JoinRequest {
            machine, address, ..
        } = request;
        // The machine gets the members' addresses with its node ID.
        if let Some((step, reason)) = self.own_move() {
            return self.admit_after(step, reason);
        }
        let member_at_address = self
            .members
            .iter()
            .find(|member| member.known_address() == address);
        let requested_node = request.node.map(NodeId);
        // In order: a known member; a retry by a machine that was added but has never run; a member
        // that has lost its data; an address that belongs to another member; a removed machine that
        // returns; a new machine.
        let (step, reason) = match (requested_node, member_at_address) {
            (Some(node), _) if self.members.iter().any(|member| member.node == node) => {
                let is_other = |it: &Machine| it.id != *machine && it.is_alive();
                if self.machines_of(node).any(is_other) {
                    return Admission::Wait(format!(
                        "another machine has become node {node}; remove this machine's data, and it joins as a new member"
                    ));
                }
                return Admission::Member(node);
            }
            (None, Some(added)) if !added.has_store && !added.is_voter => {
                return Admission::Member(added.node);
            }
            (None, Some(lost)) if request.rejoins == Some(true) => return self.readmit(lost),
            (_, Some(ObservedMember { node, .. })) => match self.removal_reason(*node) {
                Some(reason) => (
                    MembershipStep::Remove { dead: *node },
                    format!("{reason}, and another machine has its address"),
                ),
                None => return Admission::Wait(self.address_taken_reason(*node, address)),
            },
            (Some(node), None) => (
                MembershipStep::Add {
                    node,
                    address: address.clone(),
                },
                "the machine has returned after its removal".to_owned(),
            ),
            (None, None) => (
                MembershipStep::Add {
                    node: self.unused_node_id(request.last_node),
                    address: address.clone(),
                },
                "the machine is new".to_owned(),
            ),
        };
        self.admit_after(step, reason)
    }

    /// Returns the members' addresses for a machine that joins, which accepts no other peers.
    pub(crate) fn addresses(&self) -> Vec<(u64, String)> {
        let with_address = |member: &ObservedMember| {
            let gossiped = self.machines_of(member.node).filter(|it| it.is_alive());
            let mut known = [member.known_address()]
                .into_iter()
                .chain(gossiped.map(|it| it.address.as_str()));
            Some((member.node.0, known.find(|it| !it.is_empty())?.to_owned()))
        };
        self.members.iter().filter_map(with_address).collect()
    }

    /// Gives the node ID of `lost` to an empty machine at its address. That changes no vote: the
    /// members refuse the new store until they have demoted and readmitted the node.
    fn readmit(&self, lost: &ObservedMember) -> Admission {
        let (node, address) = (&lost.node, lost.known_address());
        // The member may have moved, and its address may have been reused.
        if lost.is_connected || self.machines_of(*node).any(Machine::is_alive) {
            return Admission::Wait(format!(
                "{address} is the address of node {node}; this machine takes its place once that node is silent"
            ));
        }
        Admission::Member(*node)
    }

    fn admit_after(&self, step: MembershipStep, reason: String) -> Admission {
        if self.has_failed(&step) {
            return Admission::Wait(format!(
                "a membership change failed, and will be retried: the leader {step}"
            ));
        }
        Admission::After(step, reason)
    }

    fn address_taken_reason(&self, node: NodeId, address: &str) -> String {
        let remedy = match self.policy.replace_after {
            Some(after) => {
                format!(
                    "the leader removes that node once it has been dead for {} s",
                    after.as_secs()
                )
            }
            None => {
                format!(
                    "if its data is gone, remove that node, for example with `{} remove {node}`",
                    program_name()
                )
            }
        };
        format!("{address} is the address of node {node}; {remedy}")
    }

    /// Returns a node ID above all IDs that were ever used, because a removed machine may return
    /// with its old ID.
    fn unused_node_id(&self, last_node: u64) -> NodeId {
        let last = self
            .members
            .iter()
            .map(|member| member.node.0)
            .fold(last_node.saturating_add(1), u64::max);
        let is_member = |node: NodeId| self.members.iter().any(|member| member.node == node);
        let mut ids = (last..=u64::MAX).chain(1..last).map(NodeId);
        ids.find(|node| !is_member(*node) && self.machines_of(*node).next().is_none())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
