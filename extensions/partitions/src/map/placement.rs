//! [`Placement`]: the hosts of one group's replicas, and the group's lifecycle stage.

use std::fmt;

use quorate_consensus_api::NodeId;
use serde::{Deserialize, Serialize};

/// The lifecycle stage of a group. The stage of a partition only moves forward. Add new variants at
/// the end: snapshots store the variant indexes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// The initial members are bootstrapping the group. It holds no data, so it may still be
    /// replaced by another group.
    #[serde(rename = "Founding")]
    Bootstrapping,
    /// Every initial member has its first entry on disk. The group is receiving its keys, and is
    /// never abandoned.
    Opening,
    /// The group serves its keys.
    Serving,
    /// The group has lost its quorum. Its surviving replicas have no contact with each other, and
    /// are the sources of new groups.
    Frozen,
    /// The stage of group 0 during an unsafe recovery.
    Recovering,
}

/// The hosts of one group's replicas: the target hosts, and the hosts that are still joining or
/// leaving.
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
    /// Returns the placement of a new group. The `hosts` that are in `initial_members` bootstrap
    /// it; the others join afterwards.
    pub(super) fn new(hosts: &[NodeId], initial_members: &[NodeId], epoch: u64) -> Self {
        let mut hosts = hosts.to_vec();
        hosts.sort_unstable();
        let joining = hosts
            .iter()
            .copied()
            .filter(|host| !initial_members.contains(host))
            .collect();
        Self {
            stage: Stage::Bootstrapping,
            epoch,
            hosts,
            joining,
            leaving: Vec::new(),
        }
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
        self.hosts
            .iter()
            .copied()
            .filter(|host| self.is_settled_on(*host))
            .collect()
    }

    /// Returns true if `initial_members` are a majority of the hosts. A minority could be
    /// partitioned from the rest, and then unable to add them.
    pub(crate) fn is_majority(&self, initial_members: &[NodeId]) -> bool {
        2 * self
            .hosts
            .iter()
            .filter(|host| initial_members.contains(host))
            .count()
            > self.hosts.len()
    }

    /// Replaces the host `from` by the host `to`. An earlier move may still be in progress.
    pub(super) fn replace(&mut self, from: NodeId, to: NodeId, epoch: u64) {
        let hosts = self.hosts.iter().copied().filter(|host| *host != from);
        self.set_hosts(&hosts.chain([to]).collect::<Vec<_>>(), epoch);
    }

    /// Makes `hosts` the target voters: the new hosts join, and the former hosts leave. An earlier
    /// move may still be in progress.
    pub(super) fn set_hosts(&mut self, hosts: &[NodeId], epoch: u64) {
        let mut hosts = hosts.to_vec();
        hosts.sort_unstable();
        let mut leaving: Vec<NodeId> = self.replicas().filter(|it| !hosts.contains(it)).collect();
        leaving.sort_unstable();
        let joining = hosts.iter().copied().filter(|it| !self.is_settled_on(*it));
        self.joining = joining.collect();
        self.leaving = leaving;
        self.hosts = hosts;
        self.epoch = epoch;
    }

    /// Adds those of `hosts` that have no replica in this placement as leaving, so that they keep
    /// their logs until the group has removed them.
    pub(super) fn add_leaving(&mut self, hosts: &[NodeId], epoch: u64) {
        let unlisted: Vec<NodeId> = hosts
            .iter()
            .copied()
            .filter(|host| !self.has_replica_on(*host))
            .collect();
        self.leaving.extend(unlisted);
        self.leaving.sort_unstable();
        self.epoch = epoch;
    }

    /// Freezes the group. The hosts without a surviving replica count as joining, and further
    /// survivors as leaving.
    pub(super) fn freeze(&mut self, survivors: &[NodeId], epoch: u64) {
        self.stage = Stage::Frozen;
        self.joining = self
            .hosts
            .iter()
            .copied()
            .filter(|host| !survivors.contains(host))
            .collect();
        self.leaving.clear();
        self.add_leaving(survivors, epoch);
    }

    /// Returns the hosts that have a replica of a frozen group.
    pub(crate) fn survivors(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.replicas().filter(|host| !self.joining.contains(host))
    }

    /// Removes `host` from the leaving hosts. Returns false if it was not leaving.
    pub(super) fn drop_leaving(&mut self, host: NodeId) -> bool {
        let Some(at) = self.leaving.iter().position(|other| *other == host) else {
            return false;
        };
        self.leaving.remove(at);
        true
    }

    /// Records that all moves are complete.
    pub(super) fn settle(&mut self) {
        self.joining.clear();
        self.leaving.clear();
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |hosts: &[NodeId]| {
            hosts
                .iter()
                .map(NodeId::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        };
        write!(f, "on {}", names(&self.hosts))?;
        let words = if self.stage == Stage::Frozen {
            ["lost", "also"]
        } else {
            ["joining", "leaving"]
        };
        for (hosts, what) in [&self.joining, &self.leaving].into_iter().zip(words) {
            if !hosts.is_empty() {
                write!(f, " ({what}: {})", names(hosts))?;
            }
        }
        match self.stage {
            Stage::Bootstrapping => f.write_str(" (bootstrapping)"),
            Stage::Opening => f.write_str(" (receiving its keys)"),
            Stage::Serving => Ok(()),
            Stage::Frozen => f.write_str(" (frozen)"),
            Stage::Recovering => f.write_str(" (a recovery is in progress)"),
        }
    }
}
