//! [`Plan`]: the moves that empty draining hosts and rebalance the other hosts. A pure function of the map.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use consensus_api::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::map::Map;
use crate::map::placement::Stage;

/// A move of one replica to another host. For group 0, a move of a vote on the map.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Move {
    /// The group of the replica.
    pub group: GroupId,
    /// The source host.
    pub from: NodeId,
    /// The target host.
    pub to: NodeId,
}

/// A rebalancing plan. After its moves, draining hosts have no replicas, and the replica counts of the other hosts differ by at most 1.
/// It ignores the size and load of replicas. `Display` prints it for an operator; nothing happens until it is [run](crate::Partitions::run).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    moves: Vec<Move>,
    /// Number of partition replicas on each host, before and after the moves.
    loads: BTreeMap<NodeId, (usize, usize)>,
}

impl Plan {
    /// Computes the plan for `map`. Moves in progress count as complete; groups that are still bootstrapping are not moved.
    pub fn of(map: &Map) -> Self {
        let mut draft = Draft::of(map);
        let before = draft.groups_by_host.clone();
        draft.drain();
        while draft.rebalance_one() {}
        let mut moves: Vec<Move> = votes_to_move(map).collect();
        // Derive the moves from the difference, so that a replica that the draft moved twice is moved once.
        for (group, placement) in map.groups().filter(|(group, _)| *group != GroupId::ZERO) {
            let sources = placement.hosts().iter().copied().filter(|host| !draft.holds(*host, group));
            let new =
                map.hosts().filter(|host| draft.holds(*host, group) && !placement.hosts().contains(host));
            moves.extend(sources.zip(new).map(|(from, to)| Move { group, from, to }));
        }
        let loads = before.iter().map(|(host, groups)| (*host, (groups.len(), draft.load(*host)))).collect();
        Self { moves, loads }
    }

    /// Returns the moves, sorted by group. Empty if the hosts are balanced.
    pub fn moves(&self) -> &[Move] {
        &self.moves
    }
}

fn votes_to_move(map: &Map) -> impl Iterator<Item = Move> {
    let voters = map.placement(GroupId::ZERO).map_or(&[][..], |voters| voters.hosts());
    let drained = voters.iter().copied().filter(|voter| map.is_draining(*voter));
    let others = map.active_hosts().filter(|host| !voters.contains(host));
    drained.zip(others).map(|(from, to)| Move { group: GroupId::ZERO, from, to })
}

/// The working assignment of groups to hosts while a plan is computed.
struct Draft<'a> {
    map: &'a Map,
    groups_by_host: BTreeMap<NodeId, BTreeSet<GroupId>>,
}

impl<'a> Draft<'a> {
    fn of(map: &'a Map) -> Self {
        let mut groups_by_host: BTreeMap<_, _> = map.hosts().map(|host| (host, BTreeSet::new())).collect();
        for (group, placement) in map.groups().filter(|(group, _)| *group != GroupId::ZERO) {
            for host in placement.hosts() {
                groups_by_host.entry(*host).or_default().insert(group);
            }
        }
        Self { map, groups_by_host }
    }

    fn load(&self, host: NodeId) -> usize {
        self.groups_by_host.get(&host).map_or(0, BTreeSet::len)
    }

    fn holds(&self, host: NodeId, group: GroupId) -> bool {
        self.groups_by_host.get(&host).is_some_and(|groups| groups.contains(&group))
    }

    fn movable(&self, host: NodeId) -> impl Iterator<Item = GroupId> + '_ {
        let groups = self.groups_by_host.get(&host).into_iter().flatten().copied();
        groups.filter(|group| self.map.stage(*group) != Some(Stage::Bootstrapping))
    }

    fn apply_move(&mut self, Move { group, from, to }: Move) {
        self.groups_by_host.entry(from).or_default().remove(&group);
        self.groups_by_host.entry(to).or_default().insert(group);
    }

    fn drain(&mut self) {
        let map = self.map;
        for from in map.hosts().filter(|host| map.is_draining(*host)) {
            for group in self.movable(from).collect::<Vec<_>>() {
                let free = map.active_hosts().filter(|host| !self.holds(*host, group));
                if let Some(to) = free.min_by_key(|host| self.load(*host)) {
                    self.apply_move(Move { group, from, to });
                }
            }
        }
    }

    /// Moves one replica from a more loaded host to the least loaded host. Each move lowers the sum of squared loads, so repetition terminates.
    fn rebalance_one(&mut self) -> bool {
        let mut hosts: Vec<NodeId> = self.map.active_hosts().collect();
        hosts.sort_by_key(|host| Reverse(self.load(*host)));
        let Some(&to) = hosts.last() else { return false };
        let mut fuller = hosts.into_iter().take_while(|from| self.load(*from) > self.load(to) + 1);
        let found = fuller.find_map(|from| {
            let group = self.movable(from).find(|group| !self.holds(to, *group))?;
            Some(Move { group, from, to })
        });
        found.map(|step| self.apply_move(step)).is_some()
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            GroupId::ZERO => f.write_str("a vote on the map")?,
            group => write!(f, "group {group}")?,
        }
        write!(f, " moves from host {} to host {}", self.from, self.to)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.moves.is_empty() {
            return f.write_str("nothing has to move");
        }
        self.moves.iter().try_for_each(|step| writeln!(f, "{step}"))?;
        let load =
            |(host, (before, after)): (&NodeId, &(usize, usize))| format!("host {host} {before} -> {after}");
        write!(f, "replicas: {}", self.loads.iter().map(load).collect::<Vec<_>>().join(", "))
    }
}
