//! [`Report`]: the state of all hosts and partitions, as one host has collected it from the others.

mod apply_lag;
mod assemble;
mod collect;
mod problems;
pub(crate) mod sample;
#[cfg(test)]
mod tests;

use std::fmt;

use quorate_consensus_api::{GroupId, Index, NodeId};
use serde::{Deserialize, Serialize};

pub(crate) use self::apply_lag::ApplyLag;
pub(crate) use self::collect::collect;
use crate::impediment::Impediment;
use crate::key::Key;
use crate::span::Span;
use crate::statistics::PlannerReport;

/// The state of a cluster, as [`Partitions::report`](crate::Partitions::report) returns it. Each
/// host describes its own replicas, so the parts of a report are from slightly different moments.
/// `Display` prints a line for each host and each partition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The host that collected the report. Reachability is from its point of view.
    pub reporter: NodeId,
    /// The epoch of the reporter's map, which may be stale.
    pub epoch: u64,
    /// The hosts, sorted by id.
    pub hosts: Vec<HostReport>,
    /// The voters of the map's own group.
    pub map: GroupReport,
    /// The partitions, sorted by range or slot.
    pub partitions: Vec<PartitionReport>,
    /// The state of the planner. `None` unless the map has a reachable leader that has completed a
    /// round.
    pub planner: Option<PlannerReport>,
}

/// A host in a [`Report`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostReport {
    /// The id of the host.
    pub id: NodeId,
    /// The address at which other hosts reach the host. Empty if the transport has no addresses.
    pub address: String,
    /// The host's zone. For a host that is not up, the last zone that the reporter has seen.
    pub zone: Option<String>,
    /// Whether the host responds.
    pub state: HostState,
    /// True if the host's replicas are to be moved away.
    pub is_draining: bool,
    /// The host's rank in leader placement, from its priorities and the preferred zone: the highest
    /// rank should lead. `None` if the host is not up, or places leaders by latency.
    pub leader_rank: Option<u32>,
    /// Number of partition replicas on the host, including joining and leaving replicas.
    pub replicas: usize,
    /// Number of partitions that the host leads.
    pub leaders: usize,
    /// Sum of the known sizes of the host's replicas, in bytes.
    pub bytes: u64,
}

/// The way in which a host has responded to the reporter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HostState {
    /// The host has described its replicas.
    Up,
    /// The host responds, but has not described its replicas. It is probably overloaded.
    NoStatistics,
    /// The host does not respond.
    Unreachable,
}

/// A partition in a [`Report`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartitionReport {
    /// The keys of the partition.
    pub span: Span,
    /// The group that holds the keys.
    pub group: GroupReport,
    /// The split in progress, if any.
    pub split: Option<SplitReport>,
    /// The size of the state in bytes. `None` if no replica has reported it in time.
    pub bytes: Option<u64>,
    /// Commands per second in the last 10 to 20 seconds, summed over the hosts that are up.
    pub writes_per_second: f64,
    /// Queries per second in the last 10 to 20 seconds, summed over the hosts that are up.
    pub reads_per_second: f64,
    /// The result of [`Partition::stuck_locks`](crate::Partition::stuck_locks), or 0 if no replica
    /// has reported it in time.
    pub stuck_locks: u64,
    /// The reasons why the partition refuses requests although it has a leader. Serde skips this
    /// field, because the client protocol sends it after the report.
    #[serde(skip)]
    pub impediments: Vec<Impediment>,
}

/// A split in progress, in a [`PartitionReport`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SplitReport {
    /// The lowest key of the upper half.
    pub at: Key,
    /// The new group for the upper half.
    pub group: GroupReport,
}

/// A consensus group in a [`Report`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupReport {
    /// The id of the group.
    pub id: GroupId,
    /// The leader, if the group has a quorum and its replicas know a leader.
    pub leader: Option<NodeId>,
    /// The redundancy and availability of the group.
    pub health: GroupHealth,
    /// False while the group is being bootstrapped, or is receiving its keys.
    pub is_serving: bool,
    /// The number of voters that the group should have.
    pub copies: usize,
    /// The replicas, sorted by host.
    pub replicas: Vec<ReplicaReport>,
}

/// The redundancy and availability of a group, ordered from best to worst. A voter *works* if it
/// runs with its log on a host that is up.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GroupHealth {
    /// The group has a leader, and at least [`copies`](GroupReport::copies) voters work.
    Healthy,
    /// No fault is known, but the host of a voter has sent [no
    /// statistics](HostState::NoStatistics).
    Unknown,
    /// The group has a leader, but fewer than [`copies`](GroupReport::copies) voters work.
    UnderReplicated,
    /// A majority of the voters works, but has no leader. This is normal during an election.
    NoLeader,
    /// No majority of the voters works.
    NoQuorum,
}

/// A replica in a [`GroupReport`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReplicaReport {
    /// The host of the replica.
    pub host: NodeId,
    /// The role that the replica itself reports.
    pub role: ReplicaRole,
    /// True if the group counts the replica as a voter.
    pub is_voter: bool,
    /// True if the replica is the target of a move in progress.
    pub is_joining: bool,
    /// True if the replica is the source of a move in progress.
    pub is_leaving: bool,
    /// Number of committed entries that the replica has not applied or not stored. Under load, this
    /// includes the entries that were committed while the report was collected. `None` if the
    /// replica has not reported.
    pub lag_entries: Option<u64>,
    /// The index of the last entry that the replica has applied. `None` if the replica has not
    /// reported.
    pub applied: Option<Index>,
    /// The reason why the replica is [down](ReplicaRole::Down).
    pub problem: Option<String>,
}

/// The role of a replica in a [`ReplicaReport`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReplicaRole {
    /// The replica leads its group. With a leaderless engine, it is the first reachable voter.
    Leader,
    /// The replica is a voter that follows a leader, or waits for an election.
    Follower,
    /// The replica requests votes.
    Candidate,
    /// The replica does not vote yet.
    Learner,
    /// The host is up, but the replica has not started, has stopped, or has lost its log.
    Down,
    /// The host is not up.
    Unknown,
}

impl Report {
    /// Returns the host with the id `id`.
    pub fn host(&self, id: NodeId) -> Option<&HostReport> {
        self.hosts
            .get(self.hosts.binary_search_by_key(&id, |host| host.id).ok()?)
    }

    /// Returns the report with the field that its encoding lacks.
    pub(crate) fn with_impediments_apart(self) -> (Self, Vec<Vec<Impediment>>) {
        let impediments = self
            .partitions
            .iter()
            .map(|partition| partition.impediments.clone())
            .collect();
        (self, impediments)
    }

    /// Reverses [`with_impediments_apart`](Self::with_impediments_apart).
    pub(crate) fn from_parts((mut report, impediments): (Self, Vec<Vec<Impediment>>)) -> Self {
        for (partition, own) in report.partitions.iter_mut().zip(impediments) {
            partition.impediments = own;
        }
        report
    }

    /// Returns all groups: the map's group, the partitions' groups, and the new groups of splits in
    /// progress.
    pub fn groups(&self) -> impl Iterator<Item = &GroupReport> {
        [&self.map]
            .into_iter()
            .chain(self.partitions.iter().flat_map(PartitionReport::groups))
    }
}

impl PartitionReport {
    /// Describes the bootstrap, the split and the move in progress. Returns `None` if there is
    /// none.
    pub fn work(&self) -> Option<String> {
        let bootstrap = (!self.group.is_serving).then(|| "bootstrapping".to_owned());
        let split = self
            .split
            .as_ref()
            .map(|split| format!("splits at {} into group {}", split.at, split.group.id));
        let work: Vec<String> = [bootstrap, split, self.group.move_in_progress()]
            .into_iter()
            .flatten()
            .collect();
        (!work.is_empty()).then(|| work.join("; "))
    }

    fn groups(&self) -> impl Iterator<Item = &GroupReport> {
        [&self.group]
            .into_iter()
            .chain(self.split.as_ref().map(|split| &split.group))
    }
}

impl GroupReport {
    /// Returns true if a majority of the voters is known to work, not counting a voter on `host`.
    pub fn survives_without(&self, host: NodeId) -> bool {
        let working = self
            .replicas
            .iter()
            .filter(|replica| replica.is_working_voter() && replica.host != host);
        2 * working.count()
            > self
                .replicas
                .iter()
                .filter(|replica| replica.is_voter)
                .count()
    }

    fn move_in_progress(&self) -> Option<String> {
        let hosts = |holds: fn(&ReplicaReport) -> bool| {
            let hosts = self.replicas.iter().filter(|replica| holds(replica));
            hosts
                .map(|replica| replica.host.to_string())
                .collect::<Vec<_>>()
                .join(", ")
        };
        match (
            hosts(|replica| replica.is_leaving),
            hosts(|replica| replica.is_joining),
        ) {
            (_, to) if to.is_empty() => None,
            (from, to) if from.is_empty() => Some(format!("adds host {to}")),
            (from, to) => Some(format!("moves from host {from} to host {to}")),
        }
    }
}

impl ReplicaReport {
    /// Returns true if the replica is a voter, and runs with its log on a host that is up.
    pub const fn is_working_voter(&self) -> bool {
        self.is_voter
            && matches!(
                self.role,
                ReplicaRole::Leader | ReplicaRole::Follower | ReplicaRole::Candidate
            )
    }
}

impl fmt::Display for HostState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Up => "up",
            Self::NoStatistics => "no statistics",
            Self::Unreachable => "unreachable",
        })
    }
}

impl fmt::Display for GroupHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Healthy => "healthy",
            Self::Unknown => "unknown",
            Self::UnderReplicated => "under-replicated",
            Self::NoLeader => "no leader",
            Self::NoQuorum => "no quorum",
        })
    }
}

impl fmt::Display for ReplicaRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Down => "down",
            Self::Unknown => "unknown",
        })
    }
}

impl fmt::Display for HostReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            id,
            state,
            replicas,
            leaders,
            bytes,
            ..
        } = self;
        write!(f, "host {id}")?;
        if let Some(zone) = &self.zone {
            write!(f, " in zone {zone:?}")?;
        }
        let draining = if self.is_draining { ", draining" } else { "" };
        write!(
            f,
            ": {state}{draining}, {replicas} replicas, {leaders} leaders, {bytes} bytes"
        )
    }
}

impl fmt::Display for GroupReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let replicas: Vec<String> = self
            .replicas
            .iter()
            .map(|replica| format!("{} {}", replica.host, replica.role))
            .collect();
        write!(
            f,
            "group {}, {} ({})",
            self.id,
            self.health,
            replicas.join(", ")
        )
    }
}

impl fmt::Display for PartitionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.span, self.group)?;
        if let Some(bytes) = self.bytes {
            write!(f, ", {bytes} bytes")?;
        }
        write!(
            f,
            ", {:.1} writes/s, {:.1} reads/s",
            self.writes_per_second, self.reads_per_second
        )?;
        if self.stuck_locks > 0 {
            write!(f, ", {} stuck locks", self.stuck_locks)?;
        }
        if let Some(work) = self.work() {
            write!(f, "; {work}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "map of epoch {}: {}", self.epoch, self.map)?;
        self.hosts
            .iter()
            .try_for_each(|host| write!(f, "\n{host}"))?;
        self.partitions
            .iter()
            .try_for_each(|partition| write!(f, "\n{partition}"))?;
        let Some(PlannerReport {
            host,
            actions,
            waits,
            last_error,
            ..
        }) = &self.planner
        else {
            return Ok(());
        };
        let mut lines = actions.iter().chain(waits).chain(last_error);
        lines.try_for_each(|line| write!(f, "\nplanner on host {host}: {line}"))
    }
}
