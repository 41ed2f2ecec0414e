//! The commands `status` and `watch`: combine the nodes' statuses into a report on the cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::{join_all, join4};
use quorate::admin::{AdminClient, Membership};
use quorate::runtime::{ClusterId, PlacementStatus, Role};
use quorate::{Error, Status};
use status_page::{Connection, Member, Remedy, Report, StatusPageConfig, problems};
use tokio::time::timeout;

use crate::options::Options;
use crate::print;
use crate::text::{number, printable, table};

/// Maximum number of warnings shown.
const WARNINGS_MAX: usize = 5;

/// The result of querying an endpoint.
pub(crate) struct NodeReport<'a> {
    endpoint: &'a str,
    status: Result<Status, Error>,
    cluster_id: Option<ClusterId>,
    placement: Option<PlacementStatus>,
    /// The latency of a linearizable read on the node, or the reason why the read failed.
    readiness: Result<Duration, String>,
}

/// Timeout of the linearizable read. A node that exceeds it counts as not ready.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Queries each node's status, cluster ID, leader placement and readiness.
pub(crate) async fn query<'a>(nodes: &'a [(&'a str, AdminClient)]) -> Vec<NodeReport<'a>> {
    let query = nodes.iter().map(async |(endpoint, node)| {
        let start = Instant::now();
        let read = async { (timeout(READ_TIMEOUT, node.members()).await, start.elapsed()) };
        let (mut statuses, mut ids, mut placements, (read, latency)) =
            join4(node.statuses(), node.cluster_ids(), node.leader_placements(), read).await;
        let placement = placements.pop().and_then(|(_, placement)| placement.ok().flatten());
        let cluster_id = ids.pop().and_then(|(_, id)| id.ok().flatten());
        let missing = || Err(Error::Refused { reason: "the node returned no status".to_owned() });
        let status = statuses.pop().map_or_else(missing, |(_, status)| status);
        let cause = status.as_ref().ok().and_then(|status| {
            let stopped = || Some(format!("the node has stopped: {}", status.stopped.as_ref()?));
            status.why_no_leader().or_else(stopped)
        });
        let readiness = match read {
            Ok(Ok(_)) => Ok(latency),
            Ok(Err(error)) => Err(cause.unwrap_or_else(|| error.to_string())),
            Err(_) => Err(cause.unwrap_or_else(|| format!("a read takes longer than {READ_TIMEOUT:?}"))),
        };
        NodeReport { endpoint, status, cluster_id, placement, readiness }
    });
    join_all(query).await
}

/// Prints the status of the cluster. Fails if no node is ready.
pub(crate) fn show(reports: &[NodeReport<'_>], options: &Options) -> Result<(), String> {
    if options.json {
        let config = StatusPageConfig::default().admin_command(Some(options.program()));
        let node =
            |NodeReport { endpoint, status, cluster_id, placement, readiness }: &NodeReport<'_>| match status
            {
                Ok(status) => {
                    let report = Report::new(options.cluster.clone(), status, readiness.clone(), &config)
                        .with_cluster_id(*cluster_id)
                        .with_leader_placement(*placement);
                    serde_json::json!({ "endpoint": endpoint, "status": report })
                }
                Err(error) => serde_json::json!({ "endpoint": endpoint, "error": error.to_string() }),
            };
        print(&format!(
            "{}\n",
            reports.iter().map(node).map(|node| options.json_in_group(node)).collect::<serde_json::Value>()
        ))?;
    }
    let errors = reports
        .iter()
        .filter_map(|node| Some(endpoint_error(node.endpoint, &node.status.as_ref().err()?.to_string())));
    let errors: Vec<String> = errors.collect();
    let mut responses: Vec<_> =
        reports.iter().filter_map(|node| Some((node.status.as_ref().ok()?, &node.readiness))).collect();
    responses.sort_by_key(|(status, readiness)| Reverse(authority_rank(status, readiness.is_ok())));
    let Some((_, readiness)) = responses.first() else { return Err(errors.join("\n")) };
    if !options.json {
        let mut text = options.text_in_group(&describe(
            &responses,
            [placement(reports), cluster_ids(reports)],
            &options.program(),
        ));
        if !errors.is_empty() {
            text.push('\n');
        }
        errors.iter().for_each(|line| text.extend([printable(line).as_str(), "\n"]));
        print(&text)?;
    }
    let subject = options.group.map_or_else(|| "the cluster".to_owned(), |group| format!("group {group}"));
    readiness.as_ref().map(drop).map_err(|reason| format!("{subject} does not serve: {reason}"))
}

/// Formats the state of leader placement, from the most authoritative node that reports it.
fn placement(reports: &[NodeReport<'_>]) -> Option<String> {
    let ranked = reports.iter().filter_map(|node| {
        Some((authority_rank(node.status.as_ref().ok()?, node.readiness.is_ok()), node.placement?))
    });
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, placement)| format!("{placement}\n"))
}

/// Formats the cluster IDs that the nodes reported. If the IDs differ, each ID is followed by its endpoints.
fn cluster_ids(reports: &[NodeReport<'_>]) -> Option<String> {
    let mut endpoints: BTreeMap<ClusterId, Vec<&str>> = BTreeMap::new();
    for node in reports {
        node.cluster_id.into_iter().for_each(|id| endpoints.entry(id).or_default().push(node.endpoint));
    }
    let lines = endpoints.iter().map(|(id, at)| match endpoints.len() {
        1 => format!("Cluster ID {id}"),
        _ => format!(
            "Cluster ID {id} at {}: the endpoints belong to different clusters",
            printable(&at.join(", "))
        ),
    });
    let lines: Vec<String> = lines.collect();
    (!lines.is_empty()).then(|| lines.join("\n") + "\n")
}

/// Formats an endpoint's error, prefixed with the endpoint unless the error names it already.
pub(crate) fn endpoint_error(endpoint: &str, error: &str) -> String {
    let error = error.strip_suffix("; it did not happen").unwrap_or(error);
    if error.contains(endpoint) { error.to_owned() } else { format!("{endpoint}: {error}") }
}

/// Returns a sort key for how authoritative a node's status is: by readiness, leadership, term and commit index.
fn authority_rank(status: &Status, serves: bool) -> (bool, bool, u64, u64) {
    (serves, status.role == Role::Leader, status.generation.round, status.commit.0)
}

/// Formats the cluster as the first node in `responses` sees it, the problems of all nodes, and `details`. Remedies start with `program`.
fn describe(
    responses: &[(&Status, &Result<Duration, String>)],
    details: [Option<String>; 2],
    program: &str,
) -> String {
    let Some((authoritative, _)) = responses.first() else { return String::new() };
    let (mut all_problems, mut seen_texts) = (Vec::new(), BTreeSet::new());
    for (status, readiness) in responses {
        for mut problem in problems(status, readiness, Some(program)) {
            if seen_texts.insert(problem.text.clone()) {
                if status.node != authoritative.node {
                    problem.text = format!("Node {} says: {}", status.node, problem.text);
                }
                all_problems.push(problem);
            }
        }
    }
    let count = match all_problems.len() {
        0 => "No problems.".to_owned(),
        1 => "1 problem.".to_owned(),
        count => format!("{count} problems."),
    };
    let mut parts = vec![format!("{} {count}\n", headline(authoritative)), progress_table(authoritative)];
    parts.extend(all_problems.iter().map(|problem| {
        let remedy = |remedy: &Remedy| vec![format!("  {}:", remedy.when), printable(&remedy.command)];
        let remedies: Vec<_> = problem.remedies.iter().map(remedy).collect();
        format!("{}\n{}", printable(&problem.text), table(&remedies, 2))
    }));
    parts.extend(details.into_iter().flatten());
    parts.extend(warnings(authoritative));
    parts.join("\n")
}

/// Formats a node's newest warnings. They do not count as problems, because the node keeps them after their cause is gone.
fn warnings(status: &Status) -> Option<String> {
    let earlier = status.notes.len().saturating_sub(WARNINGS_MAX);
    let more = if earlier > 0 { format!(" ({earlier} more with --json)") } else { String::new() };
    let mut text = format!("Warnings of node {}, the newest last{more}:\n", status.node);
    status.notes[earlier..].iter().for_each(|warning| text.extend(["  ", &printable(warning), "\n"]));
    (!status.notes.is_empty()).then_some(text)
}

fn headline(status: &Status) -> String {
    let term = status.generation.round;
    match status.leader {
        _ if status.role == Role::Peer => {
            format!("The cluster has no leader, as {} needs none.", status.engine)
        }
        Some(leader) => format!("Node {leader} leads in term {term}."),
        None => format!("There is no leader in term {term}."),
    }
}

fn progress_table(status: &Status) -> String {
    let heading = ["NODE", "ADDRESS", "ROLE", "LOG UP TO", "BEHIND"].map(str::to_owned).to_vec();
    let row = |member: Member| {
        let role = if member.connection == Connection::Closed { "out of reach" } else { member.role };
        let behind = member.lag_entries.filter(|_| member.connection != Connection::Own);
        vec![
            member.node,
            member.address.map_or("-".to_owned(), |address| printable(&address)),
            role.to_owned(),
            member.matched_index.map_or("-".to_owned(), number),
            behind.map_or("-".to_owned(), number),
        ]
    };
    let rows: Vec<_> = [heading].into_iter().chain(Member::all(status).map(row)).collect();
    table(&rows, 3)
}

/// Formats the members as a table.
pub(crate) fn membership_table(members: &Membership) -> String {
    let heading = ["NODE", "ADDRESS", "VOTES"].map(str::to_owned).to_vec();
    let row = |id| {
        let address = members.address(id).filter(|address| !address.is_empty());
        let votes = if members.is_voter(id) { "yes" } else { "no" };
        vec![format!("{id}"), address.map_or("-".to_owned(), printable), votes.to_owned()]
    };
    let rows: Vec<_> = [heading].into_iter().chain(members.members().map(row)).collect();
    table(&rows, 3)
}
