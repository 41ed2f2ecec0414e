//! The commands `status` and `watch`: print the health of a cluster.

use std::iter;
use std::time::Duration;

use quorate::Status;
use quorate::admin::Membership;
use quorate::health::{Contact, Health, MemberHealth, ProblemKind};
use quorate::internal::{approximate, byte_size};
use quorate::machine::LogTime;
use quorate::offline::engine_named;
use quorate::runtime::Role;
use quorate_status_page::{Member, Problem, Remedy, Report, StatusPageConfig};

use crate::cluster_state::{ClusterState, NodeState};
use crate::console::print;
use crate::failure::Failure;
use crate::options::Options;
use crate::text::{lag, number, printable, table};
use crate::upgrade;

/// Maximum number of warnings shown.
const WARNINGS_MAX: usize = 5;
/// The index of the column `ZONE` in the table of members.
const ZONE_COLUMN: usize = 3;

/// Prints the status of the cluster. Returns whether there are no problems and all endpoints
/// responded. Fails if no node is ready.
pub(crate) fn show(cluster: &ClusterState, options: &Options) -> Result<bool, Failure> {
    if options.json {
        print(&format!("{}\n", to_json(cluster, options)))?;
    }
    let errors = cluster.errors();
    let (Some(health), Some(observer), Some(readiness)) =
        (&cluster.health, cluster.observer(), cluster.readiness())
    else {
        return Err(cluster.failure());
    };
    let is_partitioned = cluster.is_partitioned == Some(true);
    let problems = if is_partitioned {
        Problem::all_of_partitions(health, readiness)
    } else {
        Problem::all(health, readiness, Some(&options.program()))
    };
    if !options.json {
        let mut text = options.text_in_group(&describe(health, observer, &problems));
        if versioned(cluster).is_some() {
            text.extend(["\n", &upgrade::describe(health, options), "\n"]);
        }
        if !errors.is_empty() {
            text.push('\n');
        }
        for line in &errors {
            text.extend([printable(line).as_str(), "\n"]);
        }
        print(&text)?;
    }
    readiness.as_ref().map_err(|reason| match options.group {
        // The reason would include the remedy for a single group.
        None | Some(0) if is_partitioned => {
            "the map does not serve; partitions that have a quorum still serve, and `quorate partitions` shows them".to_owned()
        }
        Some(group) if is_partitioned => format!("group {group} does not serve"),
        Some(group) => format!("group {group} does not serve: {reason}"),
        None => format!("the cluster does not serve: {reason}"),
    })?;
    Ok(problems.iter().all(|it| it.kind.is_chosen()) && errors.is_empty())
}

/// Returns the health of the cluster, if its state machine declares a version.
fn versioned(cluster: &ClusterState) -> Option<&Health> {
    let health = cluster.health.as_ref()?;
    (health.newest_version() > 0 && upgrade::reports_service_version(cluster)).then_some(health)
}

/// Returns the report of each endpoint. Every report has the problems that all endpoints show
/// together.
fn to_json(cluster: &ClusterState, options: &Options) -> serde_json::Value {
    let config = StatusPageConfig::default().admin_command(Some(options.program()));
    let report = |node: &NodeState| {
        let mut health = node.health.clone();
        if let Some(merged) = &cluster.health {
            health.problems.clone_from(&merged.problems);
        }
        if health.cluster.is_empty() {
            health.cluster.clone_from(&options.cluster);
        }
        let new = if cluster.is_partitioned == Some(true) {
            Report::from_health_of_partitions
        } else {
            Report::from_health
        };
        new(&health, &node.status, node.readiness.clone(), &config)
            .with_leader_placement(node.placement)
    };
    let endpoints = cluster
        .endpoints
        .iter()
        .map(|(endpoint, state)| match state {
            Ok(node) => {
                let mut object =
                    serde_json::json!({ "endpoint": endpoint, "status": report(node) });
                if let Some(health) = versioned(cluster) {
                    object["upgrade"] = upgrade::to_json(health);
                }
                object
            }
            Err(error) => serde_json::json!({ "endpoint": endpoint, "error": error.to_string() }),
        });
    endpoints
        .map(|endpoint| options.json_in_group(endpoint))
        .collect()
}

/// Formats the status as text. `observer` is the node on whose view `health` is based.
fn describe(health: &Health, observer: &NodeState, problems: &[Problem]) -> String {
    let count = match problems.len() {
        0 => "No problems.".to_owned(),
        1 => "1 problem.".to_owned(),
        count => format!("{count} problems."),
    };
    let status = &observer.status;
    let mut parts = vec![
        format!("{} {count}\n", headline(status)),
        member_table(health, status),
    ];
    parts.extend(problems.iter().map(|problem| {
        let remedy =
            |remedy: &Remedy| vec![format!("  {}:", remedy.when), printable(&remedy.command)];
        let since =
            age(health, LogTime(problem.since_ms)).map(|age| vec!["  Since:".to_owned(), age]);
        let kind = vec!["  Kind:".to_owned(), problem.kind.name().to_owned()];
        let rows: Vec<_> = iter::once(kind)
            .chain(since)
            .chain(problem.remedies.iter().map(remedy))
            .collect();
        format!("{}\n{}", printable(&problem.text), table(&rows, 2))
    }));
    parts.push(summary(health, status));
    parts.extend(observer.placement.map(|placement| format!("{placement}\n")));
    parts.extend(warnings(health));
    parts.join("\n")
}

/// Formats the time since `time`. Returns `None` for less than 1 second, and for an unknown time.
fn age(health: &Health, time: LogTime) -> Option<String> {
    let age = Duration::from_millis(health.checked_at.millis_since(time));
    if time == LogTime::ZERO || age.as_secs() == 0 {
        return None;
    }
    Some(format!(
        "{} ago",
        approximate(age.max(Duration::from_secs(2)))
    ))
}

/// Formats the cluster's name, its ID, its engine and the failures that it tolerates.
fn summary(health: &Health, status: &Status) -> String {
    let name = (!health.cluster.is_empty())
        .then(|| format!("Cluster name {}", printable(&health.cluster)));
    let id = health.cluster_id.map(|id| format!("Cluster ID {id}"));
    let engine = format!("Engine {}", printable(status.engine.0));
    let tolerated = format!(
        "Failures tolerated: {}",
        health
            .failures_tolerated()
            .map_or_else(|| "-".to_owned(), |count| count.to_string())
    );
    name.into_iter()
        .chain(id)
        .chain([engine, tolerated])
        .map(|line| line + "\n")
        .collect()
}

/// Formats the observer's newest warnings. They do not count as problems, because a node keeps them
/// after their cause is gone.
fn warnings(health: &Health) -> Option<String> {
    if health.warnings.is_empty() {
        return None;
    }
    let earlier = health.warnings.len().saturating_sub(WARNINGS_MAX);
    let more = if earlier > 0 {
        format!(" ({earlier} more with --json)")
    } else {
        String::new()
    };
    let mut text = format!(
        "Past warnings of node {}, the newest last{more}:\n",
        health.observer
    );
    for (time, warning) in &health.warnings[earlier..] {
        let age = age(health, *time).map_or_else(String::new, |age| format!(" ({age})"));
        text.extend(["  ", &printable(warning), &age, "\n"]);
    }
    Some(text)
}

/// Returns the sentence that names the leader and the term.
fn headline(status: &Status) -> String {
    let term = status.generation.round;
    // A node that is not a member does not report itself as leaderless.
    let lacks_leader = engine_named(status.engine.0).is_some_and(|it| !it.capabilities.leader);
    match status.leader {
        _ if status.is_leaderless() || lacks_leader => {
            format!(
                "The cluster has no leader, as {} needs none.",
                status.engine
            )
        }
        Some(leader) => format!("Node {leader} leads in term {term}."),
        None => format!("There is no leader in term {term}."),
    }
}

fn member_table(health: &Health, status: &Status) -> String {
    let heading = [
        "NODE",
        "ADDRESS",
        "ROLE",
        "ZONE",
        "VERSION",
        "LOG UP TO",
        "BEHIND",
        "DATA",
        "FREE",
    ];
    let row = |checked: &MemberHealth| {
        let member = Member::with_health(checked.node, status, health);
        let has = |kind| {
            health
                .problems
                .iter()
                .any(|problem| problem.kind == kind && problem.node == Some(checked.node))
        };
        let role = match checked.contact {
            _ if has(ProblemKind::Stopped) => "stopped",
            Contact::Silent if has(ProblemKind::MemberUnreachable) => "unreachable",
            Contact::Silent => "no response",
            _ => member.role,
        };
        let version = member.version.map(|version| match member.machine_version {
            Some(machine @ 1..) => format!("{version}/{machine}"),
            _ => version,
        });
        let cells = [
            Some(member.node),
            member.address,
            Some(role.to_owned()),
            member.zone,
            version,
            member.matched_index.map(number),
            member
                .lag_entries
                .filter(|_| role != Role::Leader.as_str())
                .map(|entries| lag(entries, member.matched_index)),
            member.data_bytes.map(byte_size),
            member.free_bytes.map(byte_size),
        ];
        cells
            .map(|cell| cell.map_or_else(|| "-".to_owned(), |cell| printable(&cell)))
            .to_vec()
    };
    let members = health
        .members
        .iter()
        .filter(|member| status.membership.contains(member.node));
    let mut rows: Vec<_> = [heading.map(str::to_owned).to_vec()]
        .into_iter()
        .chain(members.map(row))
        .collect();
    let has_zones = health.members.iter().any(|member| member.zone.is_some());
    if !has_zones {
        for row in &mut rows {
            row.remove(ZONE_COLUMN);
        }
    }
    table(&rows, 4 + usize::from(has_zones))
}

/// Formats the members as a table.
pub(crate) fn membership_table(members: &Membership) -> String {
    let heading = ["NODE", "ADDRESS", "VOTES"].map(str::to_owned).to_vec();
    let row = |id| {
        let address = members.address(id).filter(|address| !address.is_empty());
        let votes = if members.is_voter(id) { "yes" } else { "no" };
        vec![
            format!("{id}"),
            address.map_or("-".to_owned(), printable),
            votes.to_owned(),
        ]
    };
    let rows: Vec<_> = [heading]
        .into_iter()
        .chain(members.members().map(row))
        .collect();
    table(&rows, 3)
}
