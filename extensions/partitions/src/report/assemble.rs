//! Combines a map and the hosts' samples into a [`Report`]. A pure function.
//!
//! A *sample* is a replica's description of itself, and a page holds a host's samples.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::{GroupId, NodeId};

use crate::map::placement::{Placement, Stage};
use crate::map::{Map, MapEntry};
use crate::map_group::MAP_GROUP;
use crate::mutation::mutated;
use crate::report::sample::{Page, ReplicaSample};
use crate::report::{
    GroupHealth, GroupReport, HostReport, HostState, PartitionReport, ReplicaReport, ReplicaRole,
    Report, SplitReport,
};

/// For each host, all its replicas, or its state if it has not sent them. A missing host counts as
/// unreachable.
pub(super) type Responses = BTreeMap<NodeId, Result<Page, HostState>>;

/// Returns the report of the host `reporter`, which has collected `responses`.
pub(super) fn assemble(reporter: NodeId, map: &Map, responses: &Responses) -> Report {
    let samples = Samples { map, responses };
    let partitions: Vec<_> = map
        .partitions()
        .iter()
        .map(|entry| samples.partition(entry))
        .collect();
    let mut hosts: BTreeMap<_, _> = map.hosts().map(|id| (id, samples.host(id))).collect();
    for PartitionReport { group, bytes, .. } in &partitions {
        for replica in &group.replicas {
            hosts.entry(replica.host).and_modify(|host| {
                host.replicas += 1;
                host.leaders += usize::from(group.leader == Some(host.id));
                host.bytes = host.bytes.saturating_add(bytes.unwrap_or_default());
            });
        }
    }
    let voters = samples.group(MAP_GROUP);
    let planner = voters
        .leader
        .and_then(|leader| samples.page(leader)?.planner.clone());
    Report {
        reporter,
        epoch: map.epoch(),
        hosts: hosts.into_values().collect(),
        map: voters,
        partitions,
        planner,
    }
}

/// The responses of all hosts, with the map that says which replicas should exist.
struct Samples<'a> {
    map: &'a Map,
    responses: &'a Responses,
}

impl Samples<'_> {
    fn page(&self, host: NodeId) -> Option<&Page> {
        self.responses.get(&host)?.as_ref().ok()
    }

    fn state(&self, host: NodeId) -> HostState {
        match self.responses.get(&host) {
            Some(Ok(_)) => HostState::Up,
            Some(Err(state)) => *state,
            None => HostState::Unreachable,
        }
    }

    fn sample(&self, host: NodeId, group: GroupId) -> Option<&ReplicaSample> {
        let replicas = &self.page(host)?.replicas;
        replicas.get(
            replicas
                .binary_search_by_key(&group, |replica| replica.group)
                .ok()?,
        )
    }

    fn host(&self, id: NodeId) -> HostReport {
        HostReport {
            id,
            address: self.map.address(id).to_owned(),
            zone: self.page(id).and_then(|page| page.zone.clone()),
            state: self.state(id),
            is_draining: self.map.is_draining(id),
            leader_rank: self.page(id).and_then(|page| page.leader_rank),
            replicas: 0,
            leaders: 0,
            bytes: 0,
        }
    }

    #[allow(clippy::cast_precision_loss, reason = "rates are approximate")]
    fn partition(&self, entry: &MapEntry) -> PartitionReport {
        let group = self.group(entry.group);
        let samples = group.replicas.iter().filter_map(|replica| {
            Some((
                self.sample(replica.host, entry.group)?,
                self.page(replica.host)?.period.as_secs_f64().max(1.0),
            ))
        });
        let rate = |count: fn(&ReplicaSample) -> u64| {
            samples.clone().fold(0.0, |sum, (sample, seconds)| {
                sum + count(sample) as f64 / seconds
            })
        };
        let sizes = samples
            .clone()
            .filter_map(|(sample, _)| Some((sample.applied, sample.bytes?)));
        // Followers report no impediments.
        let newest = samples
            .clone()
            .max_by_key(|(sample, _)| (sample.role == ReplicaRole::Leader, sample.applied));
        PartitionReport {
            span: entry.span.clone(),
            split: entry.split.as_ref().map(|split| SplitReport {
                at: split.at.clone(),
                group: self.group(split.group),
            }),
            bytes: sizes.max().map(|(_, bytes)| bytes),
            writes_per_second: rate(|sample| sample.requests.writes),
            reads_per_second: rate(|sample| sample.requests.reads),
            stuck_locks: samples
                .clone()
                .map(|(sample, _)| sample.stuck_locks)
                .max()
                .unwrap_or_default(),
            impediments: newest.map_or_default(|(sample, _)| sample.impediments.clone()),
            group,
        }
    }

    fn group(&self, id: GroupId) -> GroupReport {
        let placement = self.map.placement(id);
        let mut hosts: BTreeSet<NodeId> = placement
            .into_iter()
            .flat_map(Placement::replicas)
            .collect();
        let samples: Vec<&ReplicaSample> = hosts
            .iter()
            .filter_map(|host| self.sample(*host, id))
            .collect();
        let is_joining =
            |host: &NodeId| placement.is_some_and(|placement| placement.joining().contains(host));
        // The most advanced replica knows the voters best. Without any, the map does.
        let members = samples.iter().filter(|sample| !sample.voters.is_empty());
        let voters = match members
            .max_by_key(|sample| (sample.commit, sample.role == ReplicaRole::Leader))
        {
            Some(sample) => sample.voters.clone(),
            None => hosts
                .iter()
                .copied()
                .filter(|host| !is_joining(host))
                .collect(),
        };
        hosts.extend(&voters);
        let replica = |host: NodeId| {
            let sample = self.sample(host, id);
            let (role, problem) = match sample {
                Some(sample) => (sample.role, sample.problem.clone()),
                None if self.state(host) != HostState::Up => (ReplicaRole::Unknown, None),
                None => (
                    ReplicaRole::Down,
                    Some("the host has not started the replica".to_owned()),
                ),
            };
            ReplicaReport {
                host,
                role,
                is_voter: voters.contains(&host),
                is_joining: is_joining(&host),
                is_leaving: placement.is_some_and(|placement| placement.leaving().contains(&host)),
                lag_entries: sample.map(|sample| lag_of(host, sample, &samples)),
                applied: sample.map(|sample| sample.applied),
                problem,
            }
        };
        let replicas: Vec<ReplicaReport> = hosts.iter().copied().map(replica).collect();
        let leader = leader_among(&samples, &replicas);
        let copies = placement.map_or(0, |placement| placement.hosts().len());
        let health = self.health(&replicas, copies, leader.is_some());
        GroupReport {
            id,
            leader: leader.filter(|_| health != GroupHealth::NoQuorum),
            health,
            is_serving: self.map.stage(id) == Some(Stage::Serving),
            copies,
            replicas,
        }
    }

    /// Returns the health of a group. A voter on a host without statistics is assumed to work.
    fn health(&self, replicas: &[ReplicaReport], copies: usize, has_leader: bool) -> GroupHealth {
        let voters = replicas.iter().filter(|replica| replica.is_voter);
        let unknown = voters
            .clone()
            .filter(|voter| self.state(voter.host) == HostState::NoStatistics)
            .count();
        let working = voters
            .clone()
            .filter(|voter| voter.is_working_voter())
            .count()
            + unknown;
        let mut lacks_copies = working < copies;
        lacks_copies &= !mutated("report/dead-voter-counted");
        if 2 * working <= voters.count() {
            GroupHealth::NoQuorum
        } else if !has_leader && unknown == 0 {
            GroupHealth::NoLeader
        } else if lacks_copies {
            GroupHealth::UnderReplicated
        } else if unknown > 0 {
            GroupHealth::Unknown
        } else {
            GroupHealth::Healthy
        }
    }
}

/// Returns the number of committed entries that the replica on `host` has not applied, or not
/// stored. A replica applies entries from memory, so only the leader notices that its disk hangs.
fn lag_of(host: NodeId, own: &ReplicaSample, samples: &[&ReplicaSample]) -> u64 {
    let unapplied = samples
        .iter()
        .map(|sample| sample.commit.0.saturating_sub(own.applied.0));
    let current = samples
        .iter()
        .filter(|sample| sample.generation >= own.generation);
    let unsynced = current
        .flat_map(|sample| &sample.unsynced)
        .filter(|(peer, _)| *peer == host);
    unapplied
        .chain(unsynced.map(|(_, entries)| *entries))
        .max()
        .unwrap_or_default()
}

/// Returns the leader of the highest generation that any replica knows, unless that leader itself
/// reports another role. The replicas of a leaderless engine have no generations, and name the
/// first voter that they reach.
fn leader_among(samples: &[&ReplicaSample], replicas: &[ReplicaReport]) -> Option<NodeId> {
    let (_, Reverse(leader)) = samples
        .iter()
        .filter_map(|sample| Some((sample.generation, Reverse(sample.leader?))))
        .max()?;
    let role = replicas.iter().find(|replica| replica.host == leader)?.role;
    matches!(role, ReplicaRole::Leader | ReplicaRole::Unknown).then_some(leader)
}
