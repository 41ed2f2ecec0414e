//! Derives the problems of a cluster from the reports of its members. Each cause gives a single
//! problem.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::health::{Condition, ProblemKind, Severity};
use quorate_consensus_api::{Index, NodeId};
use quorate_text::program_name;

use crate::health::links::{Pairs, attribute, broken_links, is_running, peers_of};
use crate::health::text::{approximate, node_list};
use crate::health::{Contact, Health, MemberHealth, Problem, problem};

const CHECK_NETWORK: &str =
    "check the members' addresses, the network and the firewalls, in both directions";

/// Returns the problems, the most severe first. A problem that no member has reported starts at the
/// time of the check.
pub(super) fn problems(health: &Health) -> Vec<Problem> {
    let broken = broken_links(health);
    let new = |node, condition| Problem::new(node, condition, health.checked_at);
    let mut problems: Vec<Problem> = health
        .reports()
        .flat_map(|report| report.problems.clone())
        .collect();
    if health
        .own_report()
        .is_some_and(|own| own.problem(ProblemKind::Stopped).is_some())
        && health.reports().count() == 1
    {
        return problems;
    }
    for member in &health.members {
        let is_explained = problems
            .iter()
            .any(|problem| problem.node == Some(member.node) && explains_absence(problem.kind));
        let lacks_state = problems.iter().any(|problem| {
            problem.node == Some(member.node)
                && problem.kind == ProblemKind::DataDamaged
                && problem.severity == Severity::Error
        });
        let mut conditions = Vec::new();
        if !is_explained {
            conditions.extend(absence(health, member, &broken));
        }
        if !is_explained && !lacks_state {
            conditions.extend(lag(member));
        }
        conditions.extend(clock_skew(member));
        for condition in conditions {
            problems.push(new(Some(member.node), condition));
        }
    }
    let links = attribute(broken.clone()).into_iter();
    problems.extend(links.map(|(node, peers)| new(Some(node), broken_link(health, node, &peers))));
    let conditions = [
        no_leader(health, &broken),
        version_skew(health),
        zone_majority(health),
    ];
    problems.extend(
        conditions
            .into_iter()
            .flatten()
            .map(|condition| new(None, condition)),
    );
    problem::sort(&mut problems);
    problems
}

/// Returns whether a problem of this kind is the reason why its member takes no part.
const fn explains_absence(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::Stopped
            | ProblemKind::Removed
            | ProblemKind::StoreRefused
            | ProblemKind::ClusterMismatch
    )
}

/// Returns the problems of an observer that is not a member of the merged cluster.
pub(super) fn outsider_problems(check: &Health) -> Vec<Problem> {
    let Some(own) = check.own_report() else {
        return Vec::new();
    };
    let mut problems = own.problems.clone();
    if problems.is_empty()
        && let Some(cause) = &own.why_no_leader
    {
        let condition = Condition::warning(ProblemKind::NoLeader, cause, "");
        problems.push(Problem::new(Some(own.node), condition, check.checked_at));
    }
    problems
}

/// Returns the problem that the `foreign` checks come from other clusters than `health`.
pub(super) fn cluster_mismatch(health: &Health, foreign: &[&Health]) -> Option<Problem> {
    let clusters: BTreeMap<_, _> = foreign
        .iter()
        .rev()
        .chain([&health])
        .filter_map(|check| Some((check.cluster_id?, *check)))
        .collect();
    // A node that has no cluster ID yet belongs to no other cluster.
    if clusters.len() < 2 {
        return None;
    }
    let describe = |(id, check): (_, &Health)| {
        let addresses: Vec<&str> = check
            .members
            .iter()
            .filter_map(|member| member.address.as_deref())
            .collect();
        let commit = check.own_report().map_or(Index::ZERO, |own| own.commit);
        format!(
            "cluster ID {id} has committed entry {commit}, and has members at {}",
            addresses.join(", ")
        )
    };
    let described: Vec<String> = clusters.into_iter().map(describe).collect();
    let cause = format!(
        "the endpoints belong to different clusters: {}",
        described.join("; ")
    );
    let remedy = "if the endpoints should be a single cluster, stop the clients, and choose the cluster whose data to keep. Back up the \
                  other cluster, stop its machines, and add them with empty data directories";
    Some(Problem::new(
        None,
        Condition::error(ProblemKind::ClusterMismatch, cause, remedy),
        health.checked_at,
    ))
}

/// Returns why a member takes no part, unless a broken link explains that.
fn absence(health: &Health, member: &MemberHealth, broken: &Pairs) -> Option<Condition> {
    let node = member.node;
    let links = health.reports().filter_map(|report| report.link(node));
    let failures = links.filter_map(|link| link.failure.as_ref());
    let at = member
        .address
        .as_ref()
        .map_or_else(String::new, |address| format!(" at {address}"));
    match &member.contact {
        _ if !peers_of(broken, node).is_empty() => None,
        Contact::Reported(report) => {
            if !health.has_leader() {
                return None;
            }
            let cause = report.why_no_leader.as_ref()?;
            let cause = format!("node {node} has no leader, although other members do: {cause}");
            Some(Condition::error(ProblemKind::NoLeader, cause, ""))
        }
        Contact::Connected { .. } => None,
        Contact::Silent if is_running(health, member) => Some(Condition::warning(
            ProblemKind::MemberUnresponsive,
            format!("node {node}{at} is connected, but does not respond"),
            "check whether its process is paused or overloaded",
        )),
        // A failed handshake says more than a failed connection.
        Contact::Silent => Some(
            match failures.min_by_key(|(kind, _)| *kind == ProblemKind::MemberUnreachable) {
                Some((kind, reason)) => Condition::warning(*kind, reason, ""),
                None => Condition::warning(
                    ProblemKind::MemberUnreachable,
                    format!("node {node}{at} is unreachable"),
                    "start it there, or check the network",
                ),
            },
        ),
    }
}

/// Returns the condition of a running `node` that has no working connection to `peers`.
fn broken_link(health: &Health, node: NodeId, peers: &[NodeId]) -> Condition {
    let ends = peers.iter().flat_map(|peer| [(node, *peer), (*peer, node)]);
    let mut failures =
        ends.filter_map(|(from, to)| health.member(from)?.report()?.link(to)?.failure.as_ref());
    if let Some((kind, reason)) = failures.find(|(kind, _)| *kind != ProblemKind::MemberUnreachable)
    {
        return Condition::warning(*kind, reason, "");
    }
    let cause = match peers {
        [peer] => format!(
            "{} both run, but do not reach each other",
            node_list(&[node.min(*peer), node.max(*peer)])
        ),
        _ => format!(
            "node {node} runs, but has no working connection to {}",
            node_list(peers)
        ),
    };
    Condition::warning(ProblemKind::BrokenLink, cause, CHECK_NETWORK)
}

/// Returns the condition of a member whose log or state machine is behind. A restored log begins at
/// a high index, so the distance from index 0 is no number of entries.
fn lag(member: &MemberHealth) -> Option<Condition> {
    let MemberHealth {
        node,
        lag_entries,
        unapplied_entries,
        ..
    } = member;
    let report = member.report();
    if *lag_entries > 0 {
        let lacked = match report {
            Some(report) if report.commit == Index::ZERO => "all".to_owned(),
            _ => lag_entries.to_string(),
        };
        return Some(Condition::warning(
            ProblemKind::ReplicationLag,
            format!("node {node} lacks {lacked} of the committed entries"),
            "stop no other member until it has caught up. If the lag lasts and no other problem explains it, check its network and its disk",
        ));
    }
    (*unapplied_entries > 0).then(|| {
        let progress = match report {
            Some(report) if report.applied == Index::ZERO => "has applied no entry".to_owned(),
            _ => format!("is {unapplied_entries} entries behind"),
        };
        Condition::warning(
            ProblemKind::ApplyLag,
            format!("the state machine of node {node} {progress}"),
            "reduce the load, or find out why it applies entries slowly",
        )
    })
}

fn clock_skew(member: &MemberHealth) -> Option<Condition> {
    let skew = approximate(Duration::from_millis(member.clock_skew_ms.unsigned_abs()));
    let direction = if member.clock_skew_ms > 0 {
        "ahead of"
    } else {
        "behind"
    };
    let cause = format!(
        "the wall clock of node {} is {skew} {direction} the other members' clocks",
        member.node
    );
    let remedy = "correct the clock, and keep it synchronized with NTP";
    (member.clock_skew_ms != 0).then(|| Condition::warning(ProblemKind::ClockSkew, cause, remedy))
}

/// Explains why no member has a leader.
fn no_leader(health: &Health, broken: &Pairs) -> Option<Condition> {
    if health.has_leader() {
        return None;
    }
    let own = health
        .reports()
        .filter(|report| report.why_no_leader.is_some())
        .min_by_key(|report| report.node != health.observer)?;
    let error =
        |cause: &str, remedy: &str| Some(Condition::error(ProblemKind::NoLeader, cause, remedy));
    if own
        .problems
        .iter()
        .any(|problem| problem.node == Some(own.node) && explains_absence(problem.kind))
    {
        return None;
    }
    if own.last == Index::ZERO || health.voter_sets.is_empty() {
        return error(own.why_no_leader.as_deref()?, "");
    }
    let voters = health
        .members
        .iter()
        .filter(|member| health.is_voter(member.node));
    let running: Vec<NodeId> = voters
        .clone()
        .filter(|voter| is_running(health, voter))
        .map(|voter| voter.node)
        .collect();
    if health.surplus(&running).is_none() {
        let cause = format!(
            "a majority of the voters must run and reach each other, but {} of the {} voters cannot be reached",
            voters.clone().count() - running.len(),
            voters.count()
        );
        let remedy = format!(
            "start the missing voters, or restore the network. If their disks are permanently lost, recover the cluster from a \
             surviving member with `{} recover`, or restore a backup",
            program_name()
        );
        return error(&cause, &remedy);
    }
    let reached = |node| {
        let cut = peers_of(broken, node);
        running
            .iter()
            .copied()
            .filter(|voter| !cut.contains(voter))
            .collect::<Vec<_>>()
    };
    let candidates: Vec<NodeId> = running
        .iter()
        .copied()
        .filter(|voter| health.surplus(&reached(*voter)).is_some())
        .collect();
    if candidates.is_empty() {
        return error(
            "a majority of the voters runs, but no voter reaches a majority",
            CHECK_NETWORK,
        );
    }
    let last = |node| {
        health
            .member(node)
            .and_then(MemberHealth::report)
            .map(|report| report.last)
    };
    let can_win = |candidate: &NodeId| {
        let mut votes = reached(*candidate);
        votes.retain(|voter| last(*candidate).is_none() || last(*voter) <= last(*candidate));
        health.surplus(&votes).is_some()
    };
    if candidates.iter().any(can_win) {
        return error(
            "the voters have not elected a leader yet",
            "if this lasts, check the other problems and the members' logs",
        );
    }
    let cause = format!(
        "a majority is reachable only from {}, whose log lacks entries that other voters have. Raft cannot elect such a node",
        node_list(&candidates)
    );
    error(&cause, CHECK_NETWORK)
}

fn version_skew(health: &Health) -> Option<Condition> {
    let mut versions: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for report in health.reports() {
        let Some(version) = &report.version else {
            continue;
        };
        let machine = report.machine_version;
        versions
            .entry(format!(
                "quorate {version} with version {machine} of the state machine"
            ))
            .or_default()
            .push(report.node);
    }
    let described: Vec<String> = versions
        .iter()
        .map(|(version, nodes)| format!("{version} on {}", node_list(nodes)))
        .collect();
    let cause = format!(
        "the members run different versions: {}",
        described.join("; ")
    );
    (versions.len() > 1).then(|| {
        Condition::warning(
            ProblemKind::VersionSkew,
            cause,
            "finish the upgrade, or roll it back",
        )
    })
}

/// Returns the condition that a single zone has a majority of the voters.
fn zone_majority(health: &Health) -> Option<Condition> {
    let voters = health
        .members
        .iter()
        .filter(|member| health.is_voter(member.node));
    let voter_count = voters.clone().count();
    let mut zones: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for (zone, node) in voters.filter_map(|member| Some((member.zone.as_deref()?, member.node))) {
        zones.entry(zone).or_default().push(node);
    }
    let (zone, nodes) = zones
        .iter()
        .find(|(_, nodes)| nodes.len() > 1 && nodes.len() * 2 > voter_count)?;
    let cause = format!(
        "zone {zone:?} has a majority of the voters, {}, so the cluster stops if that zone fails",
        node_list(nodes)
    );
    Some(Condition::warning(
        ProblemKind::ZoneMajority,
        cause,
        "spread the voters over at least three zones",
    ))
}
