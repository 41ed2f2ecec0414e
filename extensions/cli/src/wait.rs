//! The command `wait`: blocks until a node can be stopped, or until the cluster has no problems.

use std::iter;
use std::time::{Duration, Instant};

use clap::Args;
use quorate::NodeId;
use quorate::client::ClientCredentials;
use quorate::health::{Health, ProblemKind};
use quorate::internal::program_name;
use quorate_program::Explanation;
use quorate_status_page::Problem;
use serde_json::json;
use tokio::time::sleep;

use crate::cluster_state::ClusterState;
use crate::console::print;
use crate::failure::Failure;
use crate::options::{Options, node_id};
#[cfg(feature = "partitions")]
use crate::partitions::Readiness;
use crate::text::printable;

/// Interval between health checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The options of `wait`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// The node that is to be stopped. Without it, wait until the cluster has no problems
    #[arg(value_parser = node_id)]
    id: Option<NodeId>,
    /// Fail after this time
    #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = quorate_program::duration::seconds)]
    timeout: Duration,
}

/// Checks the cluster until the condition holds. Prints the reason for waiting to standard error
/// whenever its kind changes.
pub(crate) async fn run(
    endpoints: &[&str],
    credentials: &ClientCredentials,
    settings: &Settings,
    options: &Options,
) -> Result<(), Failure> {
    let start = Instant::now();
    let mut shown = None;
    #[cfg(feature = "partitions")]
    let mut partitions = Readiness::new(&options.cluster, endpoints, credentials);
    let has_problems = loop {
        let cluster = ClusterState::collect(endpoints, options, credentials).await;
        cluster.check_examinable(options)?;
        let obstacle = obstacle(&cluster, settings.id)?;
        #[cfg(feature = "partitions")]
        let obstacle = match obstacle {
            None if cluster.is_partitioned == Some(true)
                && options.group.is_none_or(|group| group == 0) =>
            {
                partitions.obstacle(settings.id).await
            }
            obstacle => obstacle,
        };
        let Some(obstacle) = obstacle else {
            break cluster.health.is_some_and(|it| !it.problems.is_empty());
        };
        let problems = cluster.health.iter().flat_map(|health| &health.problems);
        let lines = |prefix: &str| -> Vec<String> {
            let problems = describe_problems(&cluster).into_iter();
            iter::once(format!("{prefix}: {obstacle}"))
                .chain(problems.map(|problem| format!("  {problem}")))
                .collect()
        };
        if start.elapsed() >= settings.timeout {
            return Err(Failure::of_lines(lines("timed out")));
        }
        let kinds = Some(
            problems
                .map(|problem| (problem.kind, problem.node))
                .collect::<Vec<_>>(),
        );
        if !options.json && shown != kinds {
            for line in lines("Waiting") {
                eprintln!("{}", printable(&line));
            }
            shown = kinds;
        }
        sleep(CHECK_INTERVAL).await;
    };
    let done = match settings.id {
        Some(id) => format!("Node {id} can be stopped."),
        None if has_problems => {
            "No faults. `status` shows problems that only an operator can end.".to_owned()
        }
        None => "No problems.".to_owned(),
    };
    let line = if options.json {
        options.json_in_group(json!({ "done": done })).to_string()
    } else {
        options.text_in_group(&done)
    };
    Ok(print(&format!("{line}\n"))?)
}

/// Returns the reason to keep waiting. Fails if `node` is not a member, which is probably a typing
/// error.
fn obstacle(cluster: &ClusterState, node: Option<NodeId>) -> Result<Option<String>, Explanation> {
    let (Some(health), Some(readiness)) = (&cluster.health, cluster.readiness()) else {
        return Ok(Some(cluster.errors().join("; ")));
    };
    if let Err(cause) = readiness {
        // The cause may include a remedy for a single group, which does not apply to partitions.
        return Ok(Some(if cluster.is_partitioned == Some(false) {
            format!("the cluster does not serve: {cause}")
        } else {
            "the cluster does not serve".to_owned()
        }));
    }
    if cluster.is_partitioned.is_none() {
        return Ok(Some(
            "no endpoint has said whether it serves partitions".to_owned(),
        ));
    }
    Ok(match node {
        None => {
            let has_faults = health.problems.iter().any(|it| !it.kind.is_chosen());
            has_faults.then(|| "the cluster has problems".to_owned())
        }
        Some(node) if health.member(node).is_none() => {
            return Err(Explanation::new(format!("node {node} is not a member"))
                .with_remedy(format!("`{} members` lists the members", program_name())));
        }
        Some(node) if has_problem(health, ProblemKind::DataDamaged, Some(node)) => Some(format!(
            "node {node} may be unable to restart until it has repaired its data"
        )),
        Some(_) if has_problem(health, ProblemKind::ClusterMismatch, None) => {
            Some("the endpoints belong to different clusters".to_owned())
        }
        Some(node) => (!health.can_stop(node))
            .then(|| format!("without node {node}, no quorum of the voters could serve")),
    })
}

/// Returns a line for each problem. A cause may include a remedy for a single group, which does not
/// apply to partitions.
fn describe_problems(cluster: &ClusterState) -> Vec<String> {
    let Some(health) = &cluster.health else {
        return Vec::new();
    };
    if cluster.is_partitioned == Some(true) {
        Problem::all_of_partitions(health, &Ok(Duration::ZERO))
            .into_iter()
            .map(|problem| problem.text)
            .collect()
    } else {
        health
            .problems
            .iter()
            .map(|problem| problem.cause.clone())
            .collect()
    }
}

fn has_problem(health: &Health, kind: ProblemKind, node: Option<NodeId>) -> bool {
    health
        .problems
        .iter()
        .any(|problem| problem.kind == kind && problem.node == node)
}
