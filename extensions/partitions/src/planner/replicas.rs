//! [`Draft`]: chooses the hosts of replicas. It empties draining hosts, spreads each group over
//! zones, and balances the hosts' loads.
//!
//! A host's *load* is the sum of the weights of its replicas. A host without a zone shares a zone
//! with no other host.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::{GroupId, NodeId};

use crate::map::placement::{Placement, Stage};
use crate::map::plan::Move;
use crate::map_group::MAP_GROUP;
use crate::mutation::mutated;
use crate::planner::cluster::Cluster;
use crate::planner::decision::{Action, Decisions, Wait};
use crate::report::HostState;

/// Minimum weight of a replica, in bytes. A replica weighs its size, so small replicas and replicas
/// without a size are balanced by count.
const WEIGHT_BYTES_MIN: u64 = 1 << 20;
/// Difference between two loads that causes no move, in percent of the mean bytes per host. Sizes
/// that fluctuate by less move nothing back.
const TOLERANCE_PERCENT: u128 = 5;

/// The extent of a draft.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// All moves, for an operator to review. A group may move several replicas at once, also while
    /// another change is in progress.
    Complete,
    /// The moves of one automatic round: at most one move in each group, and at most `moves` in the
    /// groups that have no move in progress.
    Round { moves: usize },
}

/// A host that could take a replica. The lowest value is the best target.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    /// Number of the group's other replicas in the host's zone.
    neighbors: usize,
    load: u128,
    host: NodeId,
}

/// The assignment of groups to hosts after the planned moves. Moves in progress count as complete.
pub(super) struct Draft<'a> {
    cluster: &'a Cluster<'a>,
    scope: Scope,
    decisions: &'a mut Decisions,
    pub(super) hosts: BTreeMap<GroupId, Vec<NodeId>>,
    loads: BTreeMap<NodeId, u128>,
    /// The hosts that may get replicas, by zone, each with its load.
    targets: BTreeMap<Option<&'a str>, BTreeSet<(u128, NodeId)>>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(
        cluster: &'a Cluster<'a>,
        scope: Scope,
        decisions: &'a mut Decisions,
    ) -> Self {
        let hosts = cluster
            .map
            .groups()
            .map(|(group, placement)| (group, placement.hosts().to_vec()))
            .collect();
        let mut draft = Self {
            cluster,
            scope,
            decisions,
            hosts,
            loads: BTreeMap::new(),
            targets: BTreeMap::new(),
        };
        for (group, placement) in cluster.map.groups() {
            let weight = draft.weight(group);
            for host in placement.hosts() {
                *draft.loads.entry(*host).or_default() += weight;
            }
        }
        for host in cluster
            .map
            .hosts()
            .filter(|host| !cluster.map.is_draining(*host))
        {
            let mut is_target = match cluster.state(host) {
                HostState::Up => true,
                HostState::NoStatistics => scope == Scope::Complete,
                HostState::Unreachable => false,
            };
            is_target |= mutated("planner/dead-host-gets-replicas");
            let entry = (draft.load(host), host);
            let in_zone = draft.targets.entry(cluster.zone(host)).or_default();
            if is_target {
                in_zone.insert(entry);
            }
        }
        draft
    }

    /// Moves replicas off the draining hosts. The unreachable hosts go first, because their groups
    /// lack a copy.
    pub(super) fn drain(&mut self) {
        let cluster = self.cluster;
        let replicas = cluster.map.groups().flat_map(|(group, placement)| {
            placement.hosts().iter().map(move |host| (*host, group))
        });
        let mut replicas: Vec<_> = replicas
            .filter(|(host, _)| cluster.map.is_draining(*host))
            .collect();
        replicas.sort_by_key(|(host, _)| cluster.state(*host) != HostState::Unreachable);
        for (host, group) in replicas {
            if !self.may_drain(group, host) {
                self.decisions.wait(Wait::DrainBlocked { group, host });
            } else if let Some(target) = self.best_target(group, Some(host)) {
                self.try_move(Move {
                    group,
                    from: host,
                    to: target.host,
                });
            } else {
                self.decisions.wait(Wait::NoTarget { group, host });
            }
        }
    }

    /// Moves replicas from zones that have several replicas of a group to zones that have fewer.
    pub(super) fn spread(&mut self) {
        if mutated("planner/spread-omitted") {
            return;
        }
        for (group, _) in self.cluster.map.groups() {
            while let Some(step) = self.spreading_move(group) {
                if !self.try_move(step) {
                    return;
                }
            }
        }
    }

    /// Moves replicas to hosts with lower loads, until no move of a single replica is a gain.
    pub(super) fn balance(&mut self) {
        let bytes = |(group, hosts): (&GroupId, &Vec<NodeId>)| {
            u128::from(self.cluster.bytes(*group).unwrap_or_default()) * hosts.len() as u128
        };
        let targets = self
            .targets
            .values()
            .map(BTreeSet::len)
            .sum::<usize>()
            .max(1);
        let tolerance =
            self.hosts.iter().map(bytes).sum::<u128>() / targets as u128 * TOLERANCE_PERCENT / 100;
        while self.balance_once(tolerance) {}
    }

    /// Adds or removes replicas until `group` has `count` replicas, or no host can take another.
    pub(super) fn resize(&mut self, group: GroupId, count: usize) {
        let weight = self.weight(group);
        while self.hosts_of(group).len() < count
            && let Some(Target { host, load, .. }) = self.best_target(group, None)
        {
            self.hosts.entry(group).or_default().push(host);
            self.set_load(host, load + weight);
        }
        while self.hosts_of(group).len() > count
            && let Some(host) = self.least_needed(group)
        {
            self.hosts
                .entry(group)
                .or_default()
                .retain(|it| *it != host);
            self.set_load(host, self.load(host) - weight);
        }
    }

    /// Returns the host whose replica of `group` is removed first: a replica that does not work,
    /// then a draining host, then a host in the fullest zone, then the host with the highest load.
    fn least_needed(&self, group: GroupId) -> Option<NodeId> {
        let cluster = self.cluster;
        let replicas = cluster.group(group).map_or(&[][..], |it| &it.replicas);
        self.hosts_of(group).iter().copied().max_by_key(|&host| {
            let mut working = replicas.iter().filter(|it| it.is_working_voter());
            (
                cluster.state(host) == HostState::Unreachable,
                !working.any(|replica| replica.host == host),
                cluster.map.is_draining(host),
                self.neighbors(group, Some(host), cluster.zone(host)),
                self.load(host),
            )
        })
    }

    /// Examines each replica once. The host with the highest load goes first, and offers its
    /// heaviest replica first. Returns true if a further pass may find more moves.
    fn balance_once(&mut self, tolerance: u128) -> bool {
        let mut replicas = BTreeMap::<NodeId, Vec<(u128, Reverse<GroupId>)>>::new();
        for (group, hosts) in self.hosts.iter().filter(|(group, _)| **group != MAP_GROUP) {
            let replica = (self.weight(*group), Reverse(*group));
            for host in hosts {
                replicas.entry(*host).or_default().push(replica);
            }
        }
        replicas
            .values_mut()
            .for_each(|replicas| replicas.sort_unstable());
        let mut queue: BTreeSet<_> = self
            .targets
            .values()
            .flatten()
            .map(|&(load, host)| (Reverse(load), host))
            .collect();
        let mut has_moved = false;
        while let Some((_, from)) = queue.pop_first() {
            let Some((_, Reverse(group))) = replicas.get_mut(&from).and_then(Vec::pop) else {
                continue;
            };
            if let Some(to) = self.balancing_target(group, from, tolerance) {
                let is_queued = queue.remove(&(Reverse(self.load(to)), to));
                if !self.try_move(Move { group, from, to }) {
                    return false;
                }
                has_moved = true;
                if is_queued {
                    queue.insert((Reverse(self.load(to)), to));
                }
            }
            queue.insert((Reverse(self.load(from)), from));
        }
        has_moved
    }

    /// Returns the host to which the replica of `group` should move from `from`. The move must keep
    /// the spread over zones, and leave its target more than `tolerance` below the load of `from`.
    fn balancing_target(&self, group: GroupId, from: NodeId, tolerance: u128) -> Option<NodeId> {
        let target = self.best_target(group, Some(from))?;
        if !self.may_optimize(group) {
            return None;
        }
        let mut keeps_spread =
            target.neighbors <= self.neighbors(group, Some(from), self.cluster.zone(from));
        keeps_spread |= mutated("planner/zones-ignored");
        let mut is_gain = target.load + self.weight(group) + tolerance < self.load(from);
        if mutated("planner/replicas-exchanged") {
            is_gain = target.load < self.load(from);
        }
        (keeps_spread && is_gain).then_some(target.host)
    }

    /// Returns the move that lowers the number of the group's replicas in a zone the most, if any
    /// move does.
    fn spreading_move(&self, group: GroupId) -> Option<Move> {
        let neighbors = |host: NodeId| self.neighbors(group, Some(host), self.cluster.zone(host));
        let from = self
            .hosts_of(group)
            .iter()
            .copied()
            .max_by_key(|host| (neighbors(*host), self.load(*host)))?;
        let target = self
            .best_target(group, Some(from))
            .filter(|target| target.neighbors < neighbors(from))?;
        self.may_optimize(group).then_some(Move {
            group,
            from,
            to: target.host,
        })
    }

    /// Returns the best host for the replica that `from` has, or for a further replica: in a zone
    /// with the fewest other replicas, and with the lowest load.
    fn best_target(&self, group: GroupId, from: Option<NodeId>) -> Option<Target> {
        let best_in_zone = |zone: Option<&str>, hosts: &BTreeSet<(u128, NodeId)>| {
            let &(load, host) = hosts
                .iter()
                .find(|(_, host)| !self.hosts_of(group).contains(host))?;
            Some(Target {
                neighbors: self.neighbors(group, from, zone),
                load,
                host,
            })
        };
        self.targets
            .iter()
            .filter_map(|(zone, hosts)| best_in_zone(*zone, hosts))
            .min()
    }

    /// Returns the number of the group's replicas in `zone`, without the replica on `except`.
    fn neighbors(&self, group: GroupId, except: Option<NodeId>, zone: Option<&str>) -> usize {
        let others = self
            .hosts_of(group)
            .iter()
            .filter(|host| zone.is_some() && Some(**host) != except);
        others
            .filter(|host| self.cluster.zone(**host) == zone)
            .count()
    }

    /// Returns true if the replica of `group` may move off the draining `host` now.
    fn may_drain(&self, group: GroupId, host: NodeId) -> bool {
        let placement = self
            .cluster
            .map
            .placement(group)
            .filter(|placement| placement.stage != Stage::Bootstrapping);
        let Some(placement) = placement else {
            return false;
        };
        // A move to a dead host never completes, so it is redirected.
        let is_free = placement.is_settled() || placement.joining().contains(&host);
        let has_leader = self
            .cluster
            .group(group)
            .is_some_and(|group| group.leader.is_some());
        self.scope == Scope::Complete
            || (is_free && has_leader && !self.decisions.has_action_for(group))
    }

    /// Returns true if the group may move a replica for the spread or the balance.
    fn may_optimize(&self, group: GroupId) -> bool {
        let cluster = self.cluster;
        if self.scope == Scope::Complete {
            let is_reachable = |host: &NodeId| cluster.state(*host) != HostState::Unreachable;
            return cluster.map.stage(group) != Some(Stage::Bootstrapping)
                && self.hosts_of(group).iter().all(is_reachable);
        }
        let mut is_stable = cluster.is_stable(group);
        is_stable |= mutated("planner/unhealthy-group-balanced");
        is_stable && !self.decisions.has_action_for(group)
    }

    /// Adds a move to the draft. Returns false if the limit of the round is reached.
    fn try_move(&mut self, step: Move) -> bool {
        let Move { group, from, to } = step;
        if let Scope::Round { moves } = &mut self.scope
            && self
                .cluster
                .map
                .placement(group)
                .is_some_and(Placement::is_settled)
        {
            let Some(rest) = moves.checked_sub(1) else {
                self.decisions.wait(Wait::Limit("moves_max"));
                return false;
            };
            *moves = rest;
        }
        self.decisions.act(Action::Move(step));
        if let Some(hosts) = self.hosts.get_mut(&group) {
            for host in hosts {
                if *host == from {
                    *host = to;
                }
            }
        }
        self.set_load(from, self.load(from) - self.weight(group));
        self.set_load(to, self.load(to) + self.weight(group));
        true
    }

    fn set_load(&mut self, host: NodeId, load: u128) {
        let old = self.loads.insert(host, load).unwrap_or_default();
        if let Some(targets) = self.targets.get_mut(&self.cluster.zone(host))
            && targets.remove(&(old, host))
        {
            targets.insert((load, host));
        }
    }

    fn hosts_of(&self, group: GroupId) -> &[NodeId] {
        self.hosts.get(&group).map_or(&[], Vec::as_slice)
    }

    fn load(&self, host: NodeId) -> u128 {
        self.loads.get(&host).copied().unwrap_or_default()
    }

    /// Returns the weight of a replica of `group`. A vote on the map weighs nothing, because every
    /// host has a replica of the map.
    fn weight(&self, group: GroupId) -> u128 {
        let bytes = self
            .cluster
            .bytes(group)
            .unwrap_or_default()
            .max(WEIGHT_BYTES_MIN);
        if group == MAP_GROUP { 0 } else { bytes.into() }
    }
}
