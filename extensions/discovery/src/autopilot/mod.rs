//! [`Autopilot`]: what the leader does for the members by itself. It adds machines, promotes learners, and replaces the dead.
//!
//! It only decides, and is pure; [`task`] runs it beside a node. What gossip says is a hint: a step is a change of the membership, which a
//! majority has to write, and a member counts as dead only if the leader's own connection to it has been down for as long.

mod presence;
pub(crate) mod task;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use consensus_api::NodeId;

use crate::datagram::JoinRequest;
use crate::machine::Machine;

pub(crate) use presence::{Presence, PresenceTracker};

/// What the autopilot may do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// Learners are promoted until there are so many voters.
    pub(crate) voters: usize,
    /// A member is removed once it has been dead for so long. `None`: never.
    pub(crate) replace_after: Option<Duration>,
    /// Members are dialled at the addresses that gossip reports.
    pub(crate) follows_moves: bool,
}

/// A member, by the log and by the node's own connections.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts, from three sources")]
pub(crate) struct Member {
    pub(crate) node: NodeId,
    pub(crate) is_voter: bool,
    pub(crate) address: String,
    /// The log records a disk for it: its node has run.
    pub(crate) has_store: bool,
    pub(crate) is_connected: bool,
    /// Only a leader knows.
    pub(crate) is_caught_up: bool,
}

/// One change of the membership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Add {
        node: NodeId,
        address: String,
    },
    Promote {
        node: NodeId,
    },
    /// A voter is dead, and a learner takes its place.
    Replace {
        dead: NodeId,
        by: NodeId,
    },
    Remove {
        dead: NodeId,
    },
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { node, address } => write!(f, "adds node {node} at {address} as a learner"),
            Self::Promote { node } => write!(f, "promotes node {node}"),
            Self::Replace { dead, by } => write!(f, "replaces node {dead} by node {by}"),
            Self::Remove { dead } => write!(f, "removes node {dead}"),
        }
    }
}

/// What the leader does about a machine that asks to be added.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    /// It is a member, as this node.
    Member(NodeId),
    /// The leader takes this step, for this reason, and decides again.
    After(Step, String),
    /// It has to wait, for this reason.
    Wait(String),
}

/// A step that has failed is not taken again for so long, so that others get their turn.
const BACKOFF: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Autopilot {
    policy: Policy,
    now: Duration,
    members: Vec<Member>,
    machines: Vec<Machine>,
    /// Since when this node has had no connection to these members.
    disconnected: BTreeMap<NodeId, Duration>,
    /// Steps that have failed, and when.
    failed: Vec<(Step, Duration)>,
}

impl Autopilot {
    pub(crate) fn new(policy: Policy) -> Self {
        let (members, machines, failed) = (Vec::new(), Vec::new(), Vec::new());
        Self { policy, now: Duration::ZERO, members, machines, disconnected: BTreeMap::new(), failed }
    }

    /// Takes note of what the node and gossip say now. Followers do it, too, so that a new leader does not begin to count again.
    pub(crate) fn observe(&mut self, now: Duration, members: Vec<Member>, machines: Vec<Machine>) {
        // A node that has not looked for a while, such as a paused one, does not know which peers were connected meanwhile.
        let has_watched = now <= self.now + task::UNWATCHED_MAX;
        let since = |node| self.disconnected.get(&node).copied().filter(|_| has_watched).unwrap_or(now);
        let away = members.iter().filter(|member| !member.is_connected);
        self.disconnected = away.map(|member| (member.node, since(member.node))).collect();
        self.failed.retain(|(_, at)| now < *at + BACKOFF);
        (self.now, self.members, self.machines) = (now, members, machines);
    }

    pub(crate) fn failed(&mut self, now: Duration, step: Step) {
        self.failed.push((step, now));
    }

    /// The leader's next step, and its reason.
    pub(crate) fn next_step(&self) -> Option<(Step, String)> {
        let stand_bys =
            || self.members.iter().filter(|it| !it.is_voter && it.is_connected && it.is_caught_up);
        let (voters, wanted) = (self.members.iter().filter(|it| it.is_voter).count(), self.policy.voters);
        let promotions = stand_bys().filter(|_| voters < wanted).map(|learner| {
            (
                Step::Promote { node: learner.node },
                format!("there are {voters} voters, and {wanted} are wanted"),
            )
        });
        let dead = || self.members.iter().filter_map(|member| Some((member, self.death(member.node)?)));
        let replacements = dead().filter(|(dead, _)| dead.is_voter).flat_map(|(dead, reason)| {
            stand_bys().map(move |by| (Step::Replace { dead: dead.node, by: by.node }, reason.clone()))
        });
        let removals = dead().filter(|(dead, _)| !dead.is_voter);
        let removals = removals.map(|(dead, reason)| (Step::Remove { dead: dead.node }, reason));
        let mut steps = promotions.chain(replacements).chain(removals);
        steps.find(|(step, _)| !self.has_failed(step))
    }

    fn has_failed(&self, step: &Step) -> bool {
        self.failed.iter().any(|(failed, _)| failed == step)
    }

    fn machines_of(&self, node: NodeId) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(move |machine| machine.node == Some(node))
    }

    /// Where to look for the members that are out of reach. Every node does that, also without a leader.
    pub(crate) fn hints(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.sightings().filter(|_| self.policy.follows_moves)
    }

    /// The addresses of unreachable members that an operator has to confirm, if they are new.
    pub(crate) fn unconfirmed(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.sightings().filter(|_| !self.policy.follows_moves)
    }

    /// Where gossip has found the members that are out of reach.
    fn sightings(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.members.iter().filter(|member| !member.is_connected).filter_map(|member| {
            let machine = self.machines_of(member.node).find(|machine| machine.is_alive())?;
            Some((member.node, &*machine.address))
        })
    }

    /// Why this member may be removed, if it may.
    fn death(&self, node: NodeId) -> Option<String> {
        let after = self.policy.replace_after?;
        let disconnected = self.now.saturating_sub(*self.disconnected.get(&node)?);
        // A machine that gossip does not know, or that has left, is judged by the connection alone.
        let present = self.machines_of(node).filter(|machine| !machine.has_left);
        let dead_for =
            present.map(|it| it.suspected_for.unwrap_or_default()).fold(disconnected, Duration::min);
        // If the majority looks dead, this node is probably the one that is cut off.
        let voters = || self.members.iter().filter(|member| member.is_voter);
        let has_majority = voters().filter(|voter| voter.is_connected).count() * 2 > voters().count();
        (dead_for >= after && has_majority)
            .then(|| format!("node {node} has been dead for {} s", dead_for.as_secs()))
    }

    /// Decides about a machine that asks to be added. The machine asks until it has an answer, and gets the same node each time.
    pub(crate) fn admit(&self, request: &JoinRequest) -> Admission {
        let JoinRequest { machine, address, .. } = request;
        let there = self.members.iter().find(|member| member.address == *address);
        let asked = request.node.map(NodeId);
        let (step, reason) = match (asked, there) {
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
            (_, Some(Member { node, .. })) => match self.death(*node) {
                Some(reason) => {
                    (Step::Remove { dead: *node }, format!("{reason}, and another machine has its address"))
                }
                None => return Admission::Wait(self.occupied(*node, address)),
            },
            (Some(node), None) => {
                (Step::Add { node, address: address.clone() }, "it is back after it was removed".to_owned())
            }
            (None, None) => (
                Step::Add { node: self.free_node(request.last_node), address: address.clone() },
                "it is a new machine".to_owned(),
            ),
        };
        if self.has_failed(&step) {
            return Admission::Wait(format!("the leader could not do this, and tries again: it {step}"));
        }
        Admission::After(step, reason)
    }

    fn occupied(&self, node: NodeId, address: &str) -> String {
        let remedy = match self.policy.replace_after {
            Some(after) => {
                format!("the leader removes that node once it has been dead for {} s", after.as_secs())
            }
            None => {
                format!("if its data is gone, remove that node, for example with `quorate remove {node}`")
            }
        };
        format!("{address} is the address of node {node}; {remedy}")
    }

    /// The next id behind all that were in use: a machine that was removed may return with its own.
    fn free_node(&self, last_node: u64) -> NodeId {
        let last =
            self.members.iter().map(|member| member.node.0).fold(last_node.saturating_add(1), u64::max);
        let is_member = |node: NodeId| self.members.iter().any(|member| member.node == node);
        let mut ids = (last..=u64::MAX).chain(1..last).map(NodeId);
        ids.find(|node| !is_member(*node) && self.machines_of(*node).next().is_none()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
