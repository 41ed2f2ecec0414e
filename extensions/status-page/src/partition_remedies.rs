//! The remedies for the groups of a map and of its partitions. These groups refuse direct
//! membership changes, and their hosts cannot be recovered offline, so the remedies for a single
//! group do not apply.

use quorate_consensus_api::NodeId;
use quorate_consensus_api::health::ProblemKind;
use quorate_node::Health;

/// The beginning of every command.
const PROGRAM: &str = "quorate partitions";

/// The text of a problem, and its commands, each with the condition under which it applies.
pub(crate) type Advice = (String, Vec<(&'static str, String)>);

/// Returns the advice for a problem of `health`.
pub(crate) fn advice(problem: &quorate_node::Problem, health: &Health) -> Advice {
    let with_remedy = |remedy: &str| format!("{} {remedy}", cause_of(problem, health));
    let add = |when, host: NodeId| vec![(when, format!("{PROGRAM} add-host {host} HOST:PORT"))];
    match (problem.kind, problem.node) {
        (ProblemKind::MemberUnreachable, Some(host)) => {
            let text = with_remedy("Start the host at its address, or check the network.");
            // Without a leader of the map, no replica can move.
            let commands = if health.has_leader() {
                replacements(host)
            } else {
                Vec::new()
            };
            (text, commands)
        }
        (ProblemKind::StoreRefused, Some(host)) if health.member(host).is_none() => (
            cause_of(problem, health),
            add("It should belong to the cluster", host),
        ),
        // Only a rollback has a separate remedy. Its replicas stop, so no group adds them again.
        (ProblemKind::StoreRefused, Some(host)) if !problem.remedy.is_empty() => (
            with_remedy("Use the disk with its newest state, or treat the host as lost."),
            replacements(host),
        ),
        (ProblemKind::StoreRefused, Some(_)) => {
            let remedy = "The groups of the host add it again automatically. Each group needs a quorum without this host.";
            (with_remedy(remedy), Vec::new())
        }
        (ProblemKind::Removed, Some(_)) => {
            let remedy = "If `quorate partitions` lists the host, the host needs no action. Otherwise stop the host, and empty its data \
                          directory before you add it again.";
            (with_remedy(remedy), Vec::new())
        }
        (ProblemKind::NoLeader, Some(host)) if health.member(host).is_none() => {
            (problem.to_string(), add("It waits to be added", host))
        }
        (ProblemKind::NoLeader, None)
            if !health.members.iter().any(|it| health.is_voter(it.node)) =>
        {
            (
                problem.to_string(),
                add("It waits to be added", health.observer),
            )
        }
        (ProblemKind::NoLeader, None) if lacks_majority(health) && !problem.remedy.is_empty() => {
            let absent = health
                .members
                .iter()
                .filter(|member| member.report().is_none());
            let lost: Vec<String> = absent.map(|member| member.node.to_string()).collect();
            let recover = format!("{PROGRAM} recover --lost {}", lost.join(","));
            let text = with_remedy("Start the missing hosts, or restore the network.");
            (text, vec![("Their disks are permanently lost", recover)])
        }
        (ProblemKind::ZoneMajority, _) => (
            problem.to_string(),
            vec![("To move a vote", format!("{PROGRAM} move GROUP FROM TO"))],
        ),
        _ => (problem.to_string(), Vec::new()),
    }
}

/// Returns the commands that give the replicas of the lost `host` to other hosts.
fn replacements(host: NodeId) -> Vec<(&'static str, String)> {
    let retire =
        format!("{PROGRAM} drain {host} && {PROGRAM} plan --run && {PROGRAM} remove-host {host}");
    vec![
        (
            "It is lost, and a new host replaces it",
            format!("{PROGRAM} replace-host {host} NEW-ID HOST:PORT"),
        ),
        ("It is lost, and enough hosts remain", retire),
    ]
}

/// Returns true if at least half of the voters have not responded.
fn lacks_majority(health: &Health) -> bool {
    let voters = health
        .members
        .iter()
        .filter(|member| health.is_voter(member.node));
    let absent = voters.clone().filter(|voter| voter.report().is_none());
    2 * absent.count() >= voters.count()
}

/// Returns the cause of `problem`. A cause that includes the remedy for a single group is replaced.
fn cause_of(problem: &quorate_node::Problem, health: &Health) -> String {
    let Some(host) = problem.node.filter(|_| problem.remedy.is_empty()) else {
        return problem.cause.clone();
    };
    let member = health.member(host);
    match (
        problem.kind,
        member.and_then(|member| member.address.as_ref()),
    ) {
        (ProblemKind::MemberUnreachable, Some(address)) => {
            format!("Host {host} at {address} is unreachable.")
        }
        (ProblemKind::MemberUnreachable, None) => format!("Host {host} is unreachable."),
        (ProblemKind::StoreRefused, _) if member.is_none() => {
            format!("Host {host} is not a member of the cluster, so its messages are refused.")
        }
        (ProblemKind::StoreRefused, _) => {
            format!("The disk of host {host} was wiped or is a copy, so its messages are refused.")
        }
        (ProblemKind::Removed, _) => format!("Host {host} was removed from the group of the map."),
        _ => problem.cause.clone(),
    }
}
