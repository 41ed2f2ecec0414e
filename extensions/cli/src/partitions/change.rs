//! The subcommands of `partitions` that split ranges, move replicas, add and remove hosts, and
//! change the replication factor.

use std::time::{Duration, Instant};

use quorate::NodeId;
use quorate::host::GroupId;
use quorate::internal::program_name;
use quorate_partitions::{Error, Key, Map, Move};
use quorate_program::Explanation;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::backup::with_spinner;
use crate::console::{confirm, print};
use crate::failure::Failure;
use crate::partitions::cluster::Cluster;
use crate::text::printable;

/// Interval between the maps that `wait` reads.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of moves in the text of a plan. The JSON has all moves.
const MOVES_SHOWN_MAX: usize = 50;

/// Returns the command that executes the plan, as messages quote it.
fn run_plan() -> String {
    format!("`{} partitions plan --run`", program_name())
}

pub(super) async fn split(cluster: &Cluster<'_>, at: Key) -> Result<(), Failure> {
    with_spinner("the range is split", cluster.admin.split(at.clone())).await?;
    cluster.print_done(&format!("A partition starts at {at}."))
}

pub(super) async fn move_replica(
    cluster: &Cluster<'_>,
    group: GroupId,
    from: NodeId,
    to: NodeId,
) -> Result<(), Failure> {
    with_spinner(
        "the replica moves",
        cluster.admin.move_replica(group, from, to),
    )
    .await?;
    cluster.print_done(&format!(
        "Group {group} has moved from host {from} to host {to}."
    ))
}

pub(super) async fn transfer(
    cluster: &Cluster<'_>,
    group: GroupId,
    to: NodeId,
) -> Result<(), Failure> {
    cluster.admin.transfer_leader(group, to).await?;
    cluster.print_done(&format!("Host {to} leads group {group}."))
}

pub(super) async fn add_host(
    cluster: &Cluster<'_>,
    host: NodeId,
    address: &str,
) -> Result<(), Failure> {
    cluster.admin.add_host(host, address).await?;
    cluster.print_done(&format!(
        "Host {host} belongs to the cluster. {} gives it replicas.",
        run_plan()
    ))
}

pub(super) async fn drain(cluster: &Cluster<'_>, host: NodeId) -> Result<(), Failure> {
    cluster.admin.drain(host).await?;
    cluster.print_done(&format!(
        "Host {host} is draining. {} moves its replicas away.",
        run_plan()
    ))
}

pub(super) async fn remove_host(cluster: &Cluster<'_>, host: NodeId) -> Result<(), Failure> {
    cluster.admin.remove_host(host).await?;
    cluster.print_done(&format!(
        "Host {host} no longer belongs to the cluster. Stop it if it still runs."
    ))
}

pub(super) async fn replace_host(
    cluster: &Cluster<'_>,
    old: NodeId,
    new: NodeId,
    address: &str,
) -> Result<(), Failure> {
    with_spinner(
        "the replicas move",
        cluster.admin.replace_host(old, new, address),
    )
    .await?;
    cluster.print_done(&format!("Host {new} has replaced host {old}."))
}

/// Prints the replication factor, after changing it to `count` if that is given.
pub(super) async fn copies(cluster: &Cluster<'_>, count: Option<usize>) -> Result<(), Failure> {
    let old = cluster.admin.current_map().await?.copies();
    let describe = |count| format!("The replication factor is {count}.");
    let Some(count) = count else {
        let line = if cluster.options.json {
            json!({ "copies": old }).to_string()
        } else {
            describe(old)
        };
        return Ok(print(&format!("{line}\n"))?);
    };
    // The hosts refuse 0.
    let warning = (1..old).contains(&count).then(|| {
        let tolerated = match (count - 1) / 2 {
            0 => "stops serving when any of its hosts fails".to_owned(),
            failures => format!("tolerates the failure of {failures} of its hosts"),
        };
        format!("Each partition keeps {count} of its {old} replicas, and then {tolerated}.")
    });
    confirm(warning.as_deref(), cluster.options)?;
    with_spinner("the replicas change", cluster.admin.set_copies(count)).await?;
    cluster.print_done(&describe(count))
}

/// Prints the plan, and executes it if `should_run`.
pub(super) async fn plan(cluster: &Cluster<'_>, should_run: bool) -> Result<(), Failure> {
    let plan = cluster.admin.plan().await?;
    let is_json = cluster.options.json;
    if !is_json {
        print(&format!("{plan:.MOVES_SHOWN_MAX$}\n"))?;
    }
    let has_moves = !plan.moves().is_empty();
    // A plan omits the moves that have begun, such as those of an interrupted command.
    if !is_json && !has_moves {
        let map = cluster.admin.current_map().await?;
        if !map.is_settled() {
            let (work, program) = (work_in(&map), program_name());
            let work = printable(&work);
            print(&format!(
                "Earlier work continues: {work}. `{program} partitions wait` waits for it.\n"
            ))?;
        }
    }
    if should_run && has_moves {
        with_spinner("the replicas move", cluster.admin.run(&plan)).await?;
    }
    let step = |it: &Move| json!({ "group": it.group.0, "from": it.from.to_string(), "to": it.to.to_string() });
    let text = match (is_json, has_moves, should_run) {
        (true, ..) => format!(
            "{}\n",
            json!({ "moves": plan.moves().iter().map(step).collect::<Value>(), "has_run": should_run })
        ),
        (false, false, _) => String::new(),
        (false, true, false) => format!("Nothing has moved. {} executes the plan.\n", run_plan()),
        (false, true, true) => "All moves are complete.\n".to_owned(),
    };
    print(&text).map_err(|text| Failure {
        earlier_lines: Vec::new(),
        explanation: text.into(),
        may_have_happened: should_run && has_moves,
    })
}

/// Waits until no split or move is in progress. Prints the reason for waiting to standard error
/// whenever the reason changes.
pub(super) async fn wait(cluster: &Cluster<'_>, timeout: Duration) -> Result<(), Failure> {
    let start = Instant::now();
    let mut shown = String::new();
    loop {
        let reason = match cluster.admin.current_map().await {
            Ok(map) if map.is_settled() => {
                return cluster.print_done("No split or move is in progress.");
            }
            Ok(map) => work_in(&map),
            Err(Error::Unavailable { reason }) => reason,
            Err(error) => return Err(error.into()),
        };
        if start.elapsed() >= timeout {
            return Err(Explanation::new(format!("timed out: {reason}"))
                .with_remedy(format!("`{} partitions` shows the details", program_name()))
                .into());
        }
        if !cluster.options.json && shown != reason {
            eprintln!("Waiting: {}", printable(&reason));
            shown = reason;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Describes the work that keeps `map` from being settled.
fn work_in(map: &Map) -> String {
    if !map.is_ready() {
        return "the partitions are bootstrapping".to_owned();
    }
    let splits = map
        .partitions()
        .iter()
        .filter(|partition| partition.split.is_some())
        .count();
    let groups = map
        .partitions()
        .iter()
        .map(|partition| partition.group)
        .chain([GroupId::ZERO]);
    let moves = groups
        .filter_map(|group| map.placement(group))
        .filter(|placement| !placement.is_settled())
        .count();
    format!("splits in progress: {splits}; moves in progress: {moves}")
}
