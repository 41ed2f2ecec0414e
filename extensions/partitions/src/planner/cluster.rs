//! [`Cluster`]: the planner's input, indexed by host and by group.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::{GroupId, NodeId};

use crate::map::Map;
use crate::map::placement::{Placement, Stage};
use crate::report::{GroupHealth, GroupReport, HostReport, HostState, Report};

/// A map, and the facts that a report adds to it.
pub(super) struct Cluster<'a> {
    pub(super) map: &'a Map,
    hosts: BTreeMap<NodeId, &'a HostReport>,
    groups: BTreeMap<GroupId, &'a GroupReport>,
    sizes: BTreeMap<GroupId, u64>,
    /// The old groups of the splits in progress.
    splitting: BTreeSet<GroupId>,
}

impl<'a> Cluster<'a> {
    /// Returns a cluster without a report: all hosts are up, and no zone or size is known.
    pub(super) fn of(map: &'a Map) -> Self {
        let splitting = map
            .partitions()
            .iter()
            .filter(|partition| partition.split.is_some())
            .map(|partition| partition.group)
            .collect();
        Self {
            map,
            hosts: BTreeMap::new(),
            groups: BTreeMap::new(),
            sizes: BTreeMap::new(),
            splitting,
        }
    }

    pub(super) fn new(map: &'a Map, report: &'a Report) -> Self {
        Self {
            hosts: report.hosts.iter().map(|host| (host.id, host)).collect(),
            groups: report.groups().map(|group| (group.id, group)).collect(),
            sizes: report
                .partitions
                .iter()
                .filter_map(|partition| Some((partition.group.id, partition.bytes?)))
                .collect(),
            ..Self::of(map)
        }
    }

    pub(super) fn state(&self, host: NodeId) -> HostState {
        self.hosts
            .get(&host)
            .map_or(HostState::Up, |host| host.state)
    }

    pub(super) fn is_active_and_up(&self, host: NodeId) -> bool {
        !self.map.is_draining(host) && self.state(host) == HostState::Up
    }

    pub(super) fn zone(&self, host: NodeId) -> Option<&'a str> {
        self.hosts.get(&host)?.zone.as_deref()
    }

    pub(super) fn leader_rank(&self, host: NodeId) -> Option<u32> {
        self.hosts.get(&host)?.leader_rank
    }

    pub(super) fn group(&self, group: GroupId) -> Option<&'a GroupReport> {
        self.groups.get(&group).copied()
    }

    pub(super) fn bytes(&self, group: GroupId) -> Option<u64> {
        self.sizes.get(&group).copied()
    }

    /// Returns a partition whose size is missing.
    pub(super) fn partition_without_size(&self) -> Option<GroupId> {
        let mut groups = self
            .map
            .partitions()
            .iter()
            .map(|partition| partition.group);
        groups.find(|group| !self.sizes.contains_key(group))
    }

    /// Returns true if the group serves, and no split or move is in progress in it.
    pub(super) fn is_idle(&self, group: GroupId) -> bool {
        let is_settled =
            |placement: &Placement| placement.stage == Stage::Serving && placement.is_settled();
        self.map.placement(group).is_some_and(is_settled) && !self.splitting.contains(&group)
    }

    /// Returns true if the group is idle and healthy.
    pub(super) fn is_stable(&self, group: GroupId) -> bool {
        self.is_idle(group)
            && self
                .group(group)
                .is_some_and(|group| group.health == GroupHealth::Healthy)
    }
}
