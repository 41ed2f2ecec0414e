//! The problems that a [`Report`] shows, as conditions of the health model.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{GroupId, Index, NodeId};

use crate::impediment::Impediment;
use crate::report::{GroupHealth, GroupReport, PartitionReport, ReplicaReport, Report};

/// Maximum number of hosts that a condition names.
const HOSTS_SHOWN_MAX: usize = 8;

impl Report {
    /// Returns the problems of the partitions, the most severe first. The partitions with the same
    /// fault share a condition.
    ///
    /// The leader of the map adds these conditions to the health checks of the map's group, once
    /// per planner `interval`.
    pub fn problems(&self) -> Vec<Condition> {
        let with_health = |health| self.affected(move |partition| partition.group.health == health);
        let no_quorum = with_health(GroupHealth::NoQuorum).map(|(partitions, hosts)| {
            let remedy = "start those hosts, or restore the network. If they are up, follow `quorate status`. If their disks are lost, run `quorate partitions recover --lost HOSTS`";
            let cause = format!("{partitions} without a quorum, because of the replicas on {hosts}");
            Condition::error(ProblemKind::PartitionUnavailable, cause, remedy).subject("quorum")
        });
        let stuck_locks = self.affected(|partition| partition.stuck_locks > 0).map(|(partitions, _)| {
            let remedy = "`quorate partitions locks` names the primary key that each lock waits for; make its partition available";
            Condition::warning(ProblemKind::StuckLocks, format!("{partitions} blocked by stuck locks"), remedy)
        });
        let no_leader = with_health(GroupHealth::NoLeader).map(|(partitions, _)| {
            let remedy =
                "this is normal during an election. If it lasts, check the network between the hosts";
            Condition::warning(
                ProblemKind::PartitionUnavailable,
                format!("{partitions} without a leader"),
                remedy,
            )
            .subject("leader")
        });
        let under_replicated = with_health(GroupHealth::UnderReplicated).map(|(partitions, hosts)| {
            let remedy = "stop no other host. Start those hosts, or drain them and run `quorate partitions plan --run`. If they are up, follow `quorate status`";
            let cause = format!("{partitions} under-replicated, because of the replicas on {hosts}");
            Condition::warning(ProblemKind::UnderReplicated, cause, remedy)
        });
        let impediments: BTreeSet<Impediment> = self
            .partitions
            .iter()
            .flat_map(|partition| partition.impediments.iter().copied())
            .collect();
        let impeded = impediments
            .into_iter()
            .filter_map(|impediment| self.impeded_by(impediment));
        no_quorum
            .into_iter()
            .chain(impeded)
            .chain(stuck_locks)
            .chain(no_leader)
            .chain(under_replicated)
            .collect()
    }

    /// Returns the condition for the partitions that have `impediment`, if there are any.
    fn impeded_by(&self, impediment: Impediment) -> Option<Condition> {
        let (partitions, _) =
            self.affected(|partition| partition.impediments.contains(&impediment))?;
        Some(match impediment {
            Impediment::Restoring => Condition::error(
                ProblemKind::PartitionUnavailable,
                format!("{partitions} not serving, because a restore or a bulk load has not finished"),
                "if the restore no longer runs, repeat `quorate partitions restore`, or add --abort",
            )
            .subject("restore"),
            Impediment::Full(host) => Condition::error(
                ProblemKind::WritesRefused,
                format!(
                    "{partitions} refusing new data, because host {host} has reached host_data_bytes_max"
                ),
                "delete data, raise the limit, or add a host and run `quorate partitions plan --run`",
            )
            .subject(host.to_string()),
            Impediment::HoldsExhausted => Condition::warning(
                ProblemKind::BackupBlocked,
                format!("{partitions} out of history holds, so no further backup can begin"),
                "wait for the running backups, or stop one. The hold of a process that has died expires by itself",
            ),
        })
    }

    /// Returns the groups with a voter on `host` that would lack a quorum if `host` stopped.
    ///
    /// A voter counts only if it has applied everything that its group had committed in the
    /// `earlier` report. So lag is measured in time, whatever the write rate. If `earlier` is this
    /// report, a voter must have no lag at all.
    pub fn depending_on(&self, host: NodeId, earlier: &Self) -> Vec<GroupId> {
        let targets = earlier.commit_indexes();
        let depends = |group: &&GroupReport| {
            let voters = group.replicas.iter().filter(|replica| replica.is_voter);
            let fit = voters
                .clone()
                .filter(|voter| voter.host != host && has_caught_up(group, voter, &targets));
            voters.clone().any(|voter| voter.host == host) && 2 * fit.count() <= voters.count()
        };
        self.groups()
            .filter(depends)
            .map(|group| group.id)
            .collect()
    }

    /// Returns the groups with a voter that is not known to work, or that has not applied
    /// everything that its group had committed in the `earlier` report.
    pub fn lagging(&self, earlier: &Self) -> Vec<GroupId> {
        let targets = earlier.commit_indexes();
        let lags = |group: &&GroupReport| {
            group
                .replicas
                .iter()
                .any(|replica| replica.is_voter && !has_caught_up(group, replica, &targets))
        };
        self.groups().filter(lags).map(|group| group.id).collect()
    }

    fn commit_indexes(&self) -> BTreeMap<GroupId, Index> {
        self.groups()
            .map(|group| (group.id, commit_index(group)))
            .collect()
    }

    /// Describes the partitions that satisfy `holds`, and the hosts of their replicas that do not
    /// work. `None` without such a partition.
    fn affected(&self, holds: impl Fn(&PartitionReport) -> bool) -> Option<(String, String)> {
        let groups: Vec<&GroupReport> = self
            .partitions
            .iter()
            .filter(|partition| holds(partition))
            .map(|partition| &partition.group)
            .collect();
        let partitions = match &groups[..] {
            [] => return None,
            [only] => format!("1 partition (group {}) is", only.id),
            [first, ..] => format!(
                "{} partitions (such as group {}) are",
                groups.len(),
                first.id
            ),
        };
        let replicas = groups.iter().flat_map(|group| &group.replicas);
        let hosts: BTreeSet<NodeId> = replicas
            .filter(|replica| !replica.is_working_voter())
            .map(|replica| replica.host)
            .collect();
        let names: Vec<String> = hosts
            .iter()
            .take(HOSTS_SHOWN_MAX)
            .map(NodeId::to_string)
            .collect();
        let more = if hosts.len() > HOSTS_SHOWN_MAX {
            " and others"
        } else {
            ""
        };
        Some((
            partitions,
            format!(
                "host{} {}{more}",
                if hosts.len() == 1 { "" } else { "s" },
                names.join(", ")
            ),
        ))
    }
}

/// Returns the group's commit index, as the highest sum of a replica's applied index and lag.
fn commit_index(group: &GroupReport) -> Index {
    let commit = |replica: &ReplicaReport| {
        Some(Index(
            replica.applied?.0.saturating_add(replica.lag_entries?),
        ))
    };
    group
        .replicas
        .iter()
        .filter_map(commit)
        .max()
        .unwrap_or_default()
}

/// Returns true if the voter works, and has reached its group's target. A group without a target is
/// new, and its target is its commit index.
fn has_caught_up(
    group: &GroupReport,
    voter: &ReplicaReport,
    targets: &BTreeMap<GroupId, Index>,
) -> bool {
    let target = targets
        .get(&group.id)
        .copied()
        .unwrap_or_else(|| commit_index(group));
    voter.is_working_voter() && voter.applied >= Some(target)
}
