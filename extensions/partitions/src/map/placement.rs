//! [`Placement`]: the hosts of one group's replicas, and how far the group is.

use std::fmt;

use consensus_api::NodeId;
use serde::{Deserialize, Serialize};

/// How far a group is. It only goes forward.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// Its founders are to begin it. It holds nothing, so it may still be given up for another.
    Founding,
    /// Every founder has its first entry on disk. It is being given its keys, and is never given up.
    Opening,
    /// It serves its keys.
    Serving,
}

/// The hosts of one group's replicas: where they are to be, and which are still on their way in or out.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Placement {
    pub(crate) stage: Stage,
    /// The map's epoch at the last change of `hosts`. A report about an earlier one does not count.
    pub(crate) epoch: u64,
    hosts: Vec<NodeId>,
    joining: Vec<NodeId>,
    leaving: Vec<NodeId>,
}

impl Placement {
    /// A group that those of `hosts` begin that are among `founders`. The others join afterwards.
    pub(super) fn new(hosts: &[NodeId], founders: &[NodeId], epoch: u64) -> Self {
        let mut hosts = hosts.to_vec();
        hosts.sort_unstable();
        let joining = hosts.iter().copied().filter(|host| !founders.contains(host)).collect();
        Self { stage: Stage::Founding, epoch, hosts, joining, leaving: Vec::new() }
    }

    /// The hosts whose replicas are to vote, in the order of their numbers.
    pub fn hosts(&self) -> &[NodeId] {
        &self.hosts
    }

    /// Those of [`hosts`](Self::hosts) that may not vote yet.
    pub fn joining(&self) -> &[NodeId] {
        &self.joining
    }

    /// Other hosts, which keep their replicas until the group has removed them.
    pub fn leaving(&self) -> &[NodeId] {
        &self.leaving
    }

    /// Whether no move is under way.
    pub fn is_settled(&self) -> bool {
        self.joining.is_empty() && self.leaving.is_empty()
    }

    /// All hosts that run a replica.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.hosts.iter().chain(&self.leaving).copied()
    }

    pub(crate) fn has_replica_on(&self, host: NodeId) -> bool {
        self.replicas().any(|other| other == host)
    }

    /// Whether the host's replica votes, and is to stay.
    pub(crate) fn is_settled_on(&self, host: NodeId) -> bool {
        self.hosts.contains(&host) && !self.joining.contains(&host)
    }

    /// The initial members, while the group is being founded.
    pub(crate) fn founders(&self) -> Vec<NodeId> {
        self.hosts.iter().copied().filter(|host| self.is_settled_on(*host)).collect()
    }

    /// Whether these are enough to found a group in its place. Fewer could be cut off from the others, with nobody to add these.
    pub(crate) fn is_majority(&self, founders: &[NodeId]) -> bool {
        2 * self.hosts.iter().filter(|host| founders.contains(host)).count() > self.hosts.len()
    }

    /// Replaces one of the hosts by another host, also while an earlier move is under way.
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
            Stage::Founding => f.write_str(" (being founded)"),
            Stage::Opening => f.write_str(" (being given its keys)"),
            Stage::Serving => Ok(()),
        }
    }
}
