//! [`Model`]: a cluster without consensus. It has a real map, produces reports, and executes the
//! planner's actions.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::{GroupId, NodeId, Prng};

use crate::config::PlannerConfig;
use crate::error::Error;
use crate::key::Key;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::layout::{Layout, Scheme};
use crate::map::placement::Stage;
use crate::planner::decide;
use crate::planner::decision::{Action, Decisions};
use crate::planner::history::History;
use crate::report::{
    GroupHealth, GroupReport, HostReport, HostState, PartitionReport, ReplicaReport, ReplicaRole,
    Report,
};

pub(super) const MIB: u64 = 1 << 20;

#[derive(Clone, Default)]
pub(super) struct ModelHost {
    pub(super) zone: Option<String>,
    pub(super) rank: u32,
    /// Number of reports in which the host has been down. `None` while it is up.
    pub(super) down_for: Option<u32>,
}

pub(super) struct Model {
    pub(super) map: Map,
    pub(super) config: PlannerConfig,
    pub(super) hosts: BTreeMap<NodeId, ModelHost>,
    pub(super) leaders: BTreeMap<GroupId, NodeId>,
    pub(super) sizes: BTreeMap<GroupId, u64>,
    /// The replicas that do not run, although their host is up.
    pub(super) stopped: BTreeSet<(GroupId, NodeId)>,
    pub(super) history: History,
}

/// Returns the key for a number. Keys have the order of their numbers.
fn key(number: u64) -> Key {
    number.to_be_bytes().to_vec().into()
}

fn number(key: &Key) -> u64 {
    key.as_ref().try_into().map_or(0, u64::from_be_bytes)
}

impl Model {
    /// Returns a settled cluster of empty ranges. The first host of each group leads it.
    pub(super) fn new(hosts: u64, ranges: u64, copies: usize, config: PlannerConfig) -> Self {
        let scheme = Scheme::Range(
            (1..ranges)
                .map(|range| key(range * (u64::MAX / ranges)))
                .collect(),
        );
        let mut map = Map::default();
        let ids = (1..=hosts).map(NodeId);
        map.apply(Change::Started(Some(Layout {
            scheme,
            hosts: ids.clone().collect(),
            copies,
        })))
        .unwrap();
        let (leaders, sizes, stopped, history) = Default::default();
        let hosts = ids.map(|host| (host, ModelHost::default())).collect();
        let mut model = Self {
            map,
            config,
            hosts,
            leaders,
            sizes,
            stopped,
            history,
        };
        model.complete_changes(|| true);
        model
    }

    pub(super) fn host(&mut self, host: u64) -> &mut ModelHost {
        self.hosts.entry(NodeId(host)).or_default()
    }

    pub(super) fn add_host(&mut self, host: u64) -> &mut ModelHost {
        self.map
            .apply(Change::AddHost {
                host: NodeId(host),
                address: String::new(),
            })
            .unwrap();
        self.host(host)
    }

    pub(super) fn is_up(&self, host: NodeId) -> bool {
        self.hosts[&host].down_for.is_none()
    }

    pub(super) fn works(&self, group: GroupId, host: NodeId) -> bool {
        self.is_up(host) && !self.stopped.contains(&(group, host))
    }

    pub(super) fn size(&self, group: GroupId) -> u64 {
        self.sizes.get(&group).copied().unwrap_or_default()
    }

    pub(super) fn hosts_of(&self, group: GroupId) -> &[NodeId] {
        self.map.placement(group).unwrap().hosts()
    }

    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.map
            .partitions()
            .iter()
            .map(|partition| partition.group)
            .collect()
    }

    /// Returns the voters. A joining replica becomes a voter when its move completes.
    pub(super) fn voters(&self, group: GroupId) -> Vec<NodeId> {
        let placement = self.map.placement(group).unwrap();
        placement
            .replicas()
            .filter(|host| !placement.joining().contains(host))
            .collect()
    }

    pub(super) fn leader_counts(&self) -> Vec<usize> {
        let count = |host| {
            self.groups()
                .iter()
                .filter(|group| self.leaders.get(group) == Some(&host))
                .count()
        };
        self.map.hosts().map(count).collect()
    }

    /// Completes the splits and moves that can complete, each if `is_due` returns true. Then elects
    /// the missing leaders.
    pub(super) fn complete_changes(&mut self, mut is_due: impl FnMut() -> bool) {
        let map = self.map.clone();
        for (group, placement) in map.groups() {
            if placement.stage != Stage::Serving && is_due() {
                self.map.apply(Change::Bootstrapped(group)).unwrap();
                self.map.apply(Change::Opened(group)).unwrap();
            }
            let can_complete = self.leaders.contains_key(&group)
                && placement.joining().iter().all(|it| self.is_up(*it));
            if !placement.is_settled() && can_complete && is_due() {
                self.map
                    .apply(Change::Settled {
                        group,
                        epoch: placement.epoch,
                    })
                    .unwrap();
            }
        }
        for (old, split) in map
            .partitions()
            .iter()
            .filter_map(|it| Some((it.group, it.split.as_ref()?)))
        {
            if self.map.is_cut_at(&split.at) {
                let half = self.size(old) / 2;
                self.sizes.extend([(old, half), (split.group, half)]);
            }
        }
        self.elect();
    }

    pub(super) fn elect(&mut self) {
        let leader_of = |group| {
            let voters = self.voters(group);
            let working: Vec<NodeId> = voters
                .iter()
                .copied()
                .filter(|host| self.works(group, *host))
                .collect();
            let kept = self
                .leaders
                .get(&group)
                .filter(|leader| working.contains(leader));
            Some((
                group,
                *kept
                    .or(working.first())
                    .filter(|_| 2 * working.len() > voters.len())?,
            ))
        };
        self.leaders = self
            .map
            .groups()
            .filter_map(|(group, _)| leader_of(group))
            .collect();
    }

    /// Returns the decisions for a new report, without executing them.
    pub(super) fn decide(&mut self) -> Decisions {
        self.elect();
        let report = self.report();
        self.hosts
            .values_mut()
            .filter_map(|host| host.down_for.as_mut())
            .for_each(|reports| *reports += 1);
        self.history.observe(&report);
        decide(&self.map, &report, &self.history, &self.config)
    }

    pub(super) fn execute(&mut self, action: Action) -> Result<(), Error> {
        match action {
            Action::ReplaceHost(host) => self.map.apply(Change::Drain(host)),
            Action::Move(step) => self.map.apply(Change::Move(vec![step])),
            Action::Transfer(transfer) => {
                self.history.record_transfer(transfer);
                self.leaders.insert(transfer.group, transfer.to);
                Ok(())
            }
            Action::Split(group) => {
                let range = self.map.partition_in(group).unwrap().span.range().unwrap();
                let at =
                    key(number(&range.start).midpoint(range.end.as_ref().map_or(u64::MAX, number)));
                self.map.apply(Change::Split {
                    at,
                    initial_members: self.hosts_of(group).to_vec(),
                })
            }
        }
    }

    /// Runs a round in which all actions succeed, and all changes complete that can.
    pub(super) fn round(&mut self) -> Decisions {
        let decisions = self.decide();
        decisions
            .actions
            .iter()
            .for_each(|action| self.execute(*action).unwrap());
        self.complete_changes(|| true);
        decisions
    }

    /// Runs rounds until a round has no action. Returns all actions.
    pub(super) fn settle(&mut self) -> Vec<Action> {
        let rounds = (0..1000).map(|_| self.round().actions);
        rounds
            .take_while(|actions| !actions.is_empty())
            .flatten()
            .collect()
    }

    /// Makes one random change that the planner has not asked for.
    pub(super) fn disturb(&mut self, prng: &mut Prng) {
        let groups = self.groups();
        let count = self.hosts.len() as u64;
        let group = groups[prng.below(groups.len() as u64) as usize];
        let host = 1 + prng.below(count);
        let member = self.hosts_of(group)[prng.below(self.hosts_of(group).len() as u64) as usize];
        match prng.below(12) {
            0 => _ = self.host(host).down_for.get_or_insert(0),
            1..=3 => self.host(host).down_for = None,
            4 => _ = self.map.apply(Change::Drain(NodeId(host))),
            5 => _ = self.add_host(host),
            6 => {
                let zone = self.host(host).zone.clone();
                self.add_host((count + 1).min(12)).zone = zone;
            }
            7 => _ = self.stopped.insert((group, member)),
            8 => self
                .leaders
                .values_mut()
                .for_each(|leader| *leader = NodeId(host)),
            9 => {
                _ = self.execute(Action::Move(crate::Move {
                    group,
                    from: member,
                    to: NodeId(host),
                }));
            }
            _ => _ = self.sizes.insert(group, prng.below(200 * MIB)),
        }
    }

    pub(super) fn report(&self) -> Report {
        let host = |id: NodeId| HostReport {
            id,
            address: String::new(),
            zone: self.hosts[&id].zone.clone(),
            state: if self.is_up(id) {
                HostState::Up
            } else {
                HostState::Unreachable
            },
            is_draining: self.map.is_draining(id),
            leader_rank: self.is_up(id).then_some(self.hosts[&id].rank),
            replicas: 0,
            leaders: 0,
            bytes: 0,
        };
        let partitions = self.map.partitions().iter().map(|entry| PartitionReport {
            span: entry.span.clone(),
            group: self.group_report(entry.group),
            split: None,
            bytes: Some(self.size(entry.group)),
            writes_per_second: 0.0,
            reads_per_second: 0.0,
            stuck_locks: 0,
            impediments: Vec::new(),
        });
        Report {
            reporter: NodeId(1),
            epoch: self.map.epoch(),
            hosts: self.map.hosts().map(host).collect(),
            map: self.group_report(GroupId::ZERO),
            partitions: partitions.collect(),
            planner: None,
        }
    }

    fn group_report(&self, id: GroupId) -> GroupReport {
        let placement = self.map.placement(id).unwrap();
        let leader = self.leaders.get(&id).copied();
        let replica = |host: NodeId| {
            let is_joining = placement.joining().contains(&host);
            let role = match host {
                _ if !self.is_up(host) => ReplicaRole::Unknown,
                _ if !self.works(id, host) => ReplicaRole::Down,
                _ if is_joining => ReplicaRole::Learner,
                _ if leader == Some(host) => ReplicaRole::Leader,
                _ => ReplicaRole::Follower,
            };
            let is_leaving = placement.leaving().contains(&host);
            ReplicaReport {
                host,
                role,
                is_voter: !is_joining,
                is_joining,
                is_leaving,
                lag_entries: Some(0),
                applied: None,
                problem: None,
            }
        };
        let replicas: Vec<_> = placement.replicas().map(replica).collect();
        let copies = placement.hosts().len();
        let health = match replicas
            .iter()
            .filter(|replica| replica.is_working_voter())
            .count()
        {
            _ if leader.is_none() => GroupHealth::NoQuorum,
            working if working < copies => GroupHealth::UnderReplicated,
            _ => GroupHealth::Healthy,
        };
        GroupReport {
            id,
            leader,
            health,
            is_serving: true,
            copies,
            replicas,
        }
    }
}
