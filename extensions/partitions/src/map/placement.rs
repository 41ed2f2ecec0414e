//! [`Placement`]: the hosts of one group's replicas, and the group's lifecycle stage.

use std::fmt;

use consensus_api::NodeId;
use serde::{Deserialize, Serialize};

/// The lifecycle stage of a group. It only moves forward.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The initial members are bootstrapping the group. It holds no data, so it may still be replaced by another group.
    #[serde(rename = "Founding")]
    Bootstrapping,
    /// Every initial member has its first entry on disk. The group is receiving its keys, and is never abandoned.
    Opening,
    /// The group serves its keys.
    Serving,
}

/// The hosts of one group's replicas: the target hosts, and the hosts that are still joining or leaving.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Placement {
    pub(crate) stage: Stage,
    /// The map's epoch at the last change of `hosts`. Reports for an earlier epoch are ignored.
    pub(crate) epoch: u64,
    hosts: Vec<NodeId>,
    joining: Vec<NodeId>,
    leaving: Vec<NodeId>,
}

impl Placement {
    /// Returns the placement of a new group. The `hosts` that are in `initial_members` bootstrap it; the others join afterwards.
    pub(super) fn new(hosts: &[NodeId], initial_members: &[NodeId], epoch: u64) -> Self {
        let mut hosts = hosts.to_vec();
        hosts.sort_unstable();
        let joining = hosts.iter().copied().filter(|host| !initial_members.contains(host)).collect();
        Self { stage: Stage::Bootstrapping, epoch, hosts, joining, leaving: Vec::new() }
    }

    /// Returns the target voters, sorted by id.
    pub fn hosts(&self) -> &[NodeId] {
        &self.hosts
    }

    /// Returns the [`hosts`](Self::hosts) that may not be voters yet.
    pub fn joining(&self) -> &[NodeId] {
        &self.joining
    }

    /// Returns the former hosts, which keep their replicas until the group has removed them.
    pub fn leaving(&self) -> &[NodeId] {
        &self.leaving
    }

    /// Returns true if no move is in progress.
    pub fn is_settled(&self) -> bool {
        self.joining.is_empty() && self.leaving.is_empty()
    }

    /// Returns all hosts that run a replica.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.hosts.iter().chain(&self.leaving).copied()
    }

    pub(crate) fn has_replica_on(&self, host: NodeId) -> bool {
        self.replicas().any(|other| other == host)
    }

    /// Returns true if the host's replica is a voter and is not leaving.
    pub(crate) fn is_settled_on(&self, host: NodeId) -> bool {
        self.hosts.contains(&host) && !self.joining.contains(&host)
    }

    /// Returns the initial members. Meaningful only while the group is bootstrapping.
    pub(crate) fn initial_members(&self) -> Vec<NodeId> {
        self.hosts.iter().copied().filter(|host| self.is_settled_on(*host)).collect()
    }

    /// Returns true if `initial_members` are a majority of the hosts. A minority could be partitioned from the rest, and then unable to add them.
    pub(crate) fn is_majority(&self, initial_members: &[NodeId]) -> bool {
        2 * self.hosts.iter().filter(|host| initial_members.contains(host)).count() > self.hosts.len()
    }

    /// Replaces the host `from` by the host `to`. An earlier move may still be in progress.
    pub(super) fn replace(&mut self, from: NodeId, to: NodeId, epoch: u64) {
        let swap = |hosts: &mut Vec<NodeId>, out: NodeId, instead: NodeId| {
            hosts.retain(|host| *host != out);
            hosts.push(instead);
            hosts.sort_unstable();
        };
        swap(&mut self.hosts, from, to);
        swap(&mut self.joining, from, to);
        swap(&mut self.leaving, to, from);
        self.epoch = epoch;
    }

    pub(super) fn settle(&mut self) {
        self.joining.clear();
        self.leaving.clear();
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |hosts: &[NodeId]| hosts.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        write!(f, "on {}", names(&self.hosts))?;
        for (hosts, what) in [(&self.joining, "joining"), (&self.leaving, "leaving")] {
            if !hosts.is_empty() {
                write!(f, " ({what}: {})", names(hosts))?;
            }
        }
        match self.stage {
            Stage::Bootstrapping => f.write_str(" (bootstrapping)"),
            Stage::Opening => f.write_str(" (being given its keys)"),
            Stage::Serving => Ok(()),
        }
    }
}
