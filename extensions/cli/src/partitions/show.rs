//! The command `partitions` without a subcommand: prints the hosts and the partitions.

use std::cmp::Reverse;
use std::process::ExitCode;

use quorate::internal::byte_size;
use quorate_partitions::{GroupHealth, HostState, PartitionReport, Report};
use quorate_program::Explanation;
use quorate_status_page::{GroupRow, HostRow, PartitionRow, PartitionTable, ReplicaRow};

use crate::console::print;
use crate::exit_code;
use crate::failure::Failure;
use crate::partitions::cluster::Cluster;
use crate::partitions::key;
use crate::partitions::settings::{Filter, Order};
use crate::text::{number, printable, table};

/// Maximum number of partitions in the text, without `--all`.
const ROWS_MAX: usize = 50;
/// Maximum number of faults of replicas that are shown below the table.
const FAULTS_MAX: usize = 10;
/// Maximum characters of a range in the text, without `--all` or `--key`.
const KEYS_CHARS_MAX: usize = 64;

/// Prints the hosts, and the partitions that `filter` selects. `is_hex` applies to the filter's
/// key.
pub(super) async fn run(
    cluster: &Cluster<'_>,
    filter: &Filter,
    is_hex: bool,
) -> Result<ExitCode, Failure> {
    let key = filter
        .key
        .as_deref()
        .map(|text| key::parse(text, is_hex))
        .transpose()?;
    let report = cluster.admin.report().await?;
    let mut table = PartitionTable::new(&report);
    let is_healthy = table.problems.is_empty()
        && report.hosts.iter().all(|host| host.state == HostState::Up)
        && report.map.health == GroupHealth::Healthy
        && !table.partitions.iter().any(PartitionRow::has_problem);
    select(
        &mut table.partitions,
        &report,
        filter,
        key.as_ref().map(AsRef::as_ref),
    )?;
    print(&if cluster.options.json {
        serde_json::to_string(&table).map_err(|error| error.to_string())? + "\n"
    } else {
        describe(&table, report.partitions.len(), filter)
    })?;
    Ok(exit_code::of_check(is_healthy || !filter.check))
}

/// Filters and sorts `rows`, which are those of `report`.
fn select(
    rows: &mut Vec<PartitionRow>,
    report: &Report,
    filter: &Filter,
    key: Option<&[u8]>,
) -> Result<(), Explanation> {
    if let Some(host) = filter.host.filter(|host| report.host(*host).is_none()) {
        return Err(
            Explanation::new(format!("host {host} does not belong to the cluster"))
                .with_remedy("`quorate partitions` lists the hosts"),
        );
    }
    let matches = |partition: &PartitionReport| {
        filter.host.is_none_or(|host| {
            partition
                .group
                .replicas
                .iter()
                .any(|replica| replica.host == host)
        }) && key.is_none_or(|key| partition.span.contains(key))
    };
    let mut matching = report.partitions.iter().map(matches);
    rows.retain(|row| matching.next() == Some(true) && (row.has_problem() || !filter.problems));
    let load = |row: &PartitionRow| row.writes_per_second + row.reads_per_second;
    match filter.sort {
        None => rows.sort_by_key(|row| Reverse(row.attention)),
        Some(Order::Key) => {}
        Some(Order::Size) => rows.sort_by_key(|row| Reverse(row.bytes)),
        Some(Order::Load) => rows.sort_by(|a, b| load(b).total_cmp(&load(a))),
    }
    Ok(())
}

/// Formats the whole output as text. `total` is the number of partitions before filtering.
fn describe(table: &PartitionTable, total: usize, filter: &Filter) -> String {
    let counted = |count: usize, noun| {
        format!(
            "{} {noun}{}",
            number(count as u64),
            if count == 1 { "" } else { "s" }
        )
    };
    let problems = if table.problems.is_empty() {
        "No problems".to_owned()
    } else {
        counted(table.problems.len(), "problem")
    };
    let partitions = counted(total, "partition");
    let hosts = counted(table.hosts.len(), "host");
    let mut parts = vec![format!(
        "{partitions} on {hosts}, as host {} sees them. {problems}.\n",
        table.reporter
    )];
    parts.push(lines(table.problems.iter().cloned()));
    parts.push(host_table(&table.hosts));
    let rows_max = if filter.all { usize::MAX } else { ROWS_MAX };
    let shown = &table.partitions[..table.partitions.len().min(rows_max)];
    let keys_max = if filter.all || filter.key.is_some() {
        usize::MAX
    } else {
        KEYS_CHARS_MAX
    };
    parts.push(if shown.is_empty() {
        "No partition matches.\n".to_owned()
    } else {
        partition_table(shown, keys_max)
    });
    let hidden = table.partitions.len() - shown.len();
    let more = (hidden > 0).then(|| {
        format!(
            "{} not shown; add --all, or a filter such as --problems.",
            counted(hidden, "partition")
        )
    });
    let work = shown.iter().filter_map(|row| {
        Some(format!(
            "Group {}: {}.",
            row.group.group,
            row.work.as_ref()?
        ))
    });
    let faults = [&table.map]
        .into_iter()
        .chain(shown.iter().map(|row| &row.group))
        .flat_map(faults)
        .take(FAULTS_MAX);
    let leader = table
        .map
        .leader
        .as_ref()
        .map_or_else(|| "no leader".to_owned(), |host| format!("leader {host}"));
    let map = format!(
        "Map: epoch {}, {}, {leader}, replicas {}.",
        table.epoch,
        words(table.map.health),
        replicas(&table.map)
    );
    let planner = table
        .planner
        .iter()
        .take(FAULTS_MAX)
        .map(|line| format!("Planner: {line}"));
    parts.push(lines(
        more.into_iter()
            .chain(work)
            .chain(faults)
            .chain([map])
            .chain(planner),
    ));
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

/// Escapes each line for the terminal, and ends it with a line feed.
fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.map(|line| printable(&line) + "\n").collect()
}

/// Turns a name of the JSON output, such as `no_quorum`, into words.
fn words(name: &str) -> String {
    name.replace('_', " ")
}

/// Returns a line for each replica of `group` that has a problem.
fn faults(group: &GroupRow) -> impl Iterator<Item = String> {
    group.replicas.iter().filter_map(|replica| {
        Some(format!(
            "Group {} on host {}: {}",
            group.group,
            replica.host,
            replica.problem.as_ref()?
        ))
    })
}

/// Formats the hosts of a group's replicas, such as `1,2(down),3(joining)`.
fn replicas(group: &GroupRow) -> String {
    let replica = |replica: &ReplicaRow| match replica.role.as_str() {
        role @ ("down" | "unknown") => format!("{}({role})", replica.host),
        _ if replica.joining => format!("{}(joining)", replica.host),
        _ if replica.leaving => format!("{}(leaving)", replica.host),
        _ => replica.host.clone(),
    };
    group
        .replicas
        .iter()
        .map(replica)
        .collect::<Vec<_>>()
        .join(",")
}

/// Formats a table cell, with `-` for a missing value.
fn cell(text: Option<String>) -> String {
    text.map_or_else(|| "-".to_owned(), |text| printable(&text))
}

fn host_table(hosts: &[HostRow]) -> String {
    let heading = [
        "HOST", "ADDRESS", "ZONE", "STATE", "REPLICAS", "LEADERS", "SIZE",
    ]
    .map(str::to_owned)
    .to_vec();
    let row = |host: &HostRow| {
        let state = words(host.state) + if host.draining { ", draining" } else { "" };
        let [replicas, leaders] = [host.replicas, host.leaders].map(|count| number(count as u64));
        vec![
            host.host.clone(),
            cell(host.address.clone()),
            cell(host.zone.clone()),
            state,
            replicas,
            leaders,
            byte_size(host.bytes),
        ]
    };
    table(
        &[heading]
            .into_iter()
            .chain(hosts.iter().map(row))
            .collect::<Vec<_>>(),
        4,
    )
}

/// Formats the partitions as a table. A range is cut off after `keys_max` characters.
fn partition_table(partitions: &[PartitionRow], keys_max: usize) -> String {
    let heading = [
        "KEYS",
        "GROUP",
        "STATE",
        "LEADER",
        "REPLICAS",
        "SIZE",
        "WRITES/S",
        "READS/S",
        "LAG",
        "STUCK LOCKS",
    ];
    let row = |row: &PartitionRow| {
        let keys = match row.keys.char_indices().nth(keys_max) {
            Some((at, _)) => format!("{}…", &row.keys[..at]),
            None => row.keys.clone(),
        };
        vec![
            printable(&keys),
            row.group.group.to_string(),
            words(row.group.health),
            cell(row.group.leader.clone()),
            replicas(&row.group),
            cell(row.bytes.map(byte_size)),
            format!("{:.0}", row.writes_per_second),
            format!("{:.0}", row.reads_per_second),
            cell(row.group.lag_entries.map(number)),
            number(row.stuck_locks),
        ]
    };
    table(
        &[heading.map(str::to_owned).to_vec()]
            .into_iter()
            .chain(partitions.iter().map(row))
            .collect::<Vec<_>>(),
        5,
    )
}
