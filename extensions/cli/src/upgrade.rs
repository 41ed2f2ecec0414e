//! The command `upgrade`: shows the progress of an upgrade, and finalizes it.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use futures::{StreamExt, stream};
use quorate::NodeId;
use quorate::admin::AdminClient;
use quorate::client::ClientCredentials;
use quorate::health::{Health, MemberHealth, MemberReport};
use quorate::host::GroupId;
use quorate_program::Explanation;
use serde_json::{Value, json};

use crate::cluster_state::{ClusterState, endpoint_error};
use crate::compare::{SelectedGroups, select_groups};
use crate::console::{confirm, print};
use crate::failure::Failure;
use crate::options::Options;
use crate::text::{printable, table};

/// Number of groups that are checked at the same time.
const CHECKS_MAX: usize = 16;

/// The last release whose hosts of partitions report the version of the map instead of the service's.
const REPORTS_MAP_VERSION: &str = "0.1.3";

/// The options of `upgrade`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    #[command(subcommand)]
    action: Option<Action>,
}

/// The subcommands of `upgrade`.
#[derive(Subcommand, Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    /// Show the version of each node, the agreed version, and whether the upgrade can be finalized.
    /// This is the default
    Status,
    /// Raise the agreed version to the version that all members run. No node can roll back
    /// afterwards
    Finalize,
}

/// The health of a group, and the client address of the member that has checked it.
struct Checked {
    health: Health,
    address: String,
}

/// A group, with its health or the reason why that is unknown.
struct Group {
    id: GroupId,
    /// The start of each line about the group. Empty if the nodes have no other groups.
    prefix: String,
    checked: Result<Checked, String>,
}

/// Shows or finalizes the upgrade of the selected group, or else of all groups.
pub(crate) async fn run(
    endpoints: &[&str],
    credentials: &ClientCredentials,
    settings: &Settings,
    options: &Options,
) -> Result<(), Failure> {
    let cluster = ClusterState::collect(endpoints, options, credentials).await;
    let finalizes = settings.action == Some(Action::Finalize);
    let SelectedGroups {
        groups,
        listing_error,
    } = match (cluster.is_partitioned, options.group) {
        (Some(true), None | Some(0)) => select_map(&cluster)?,
        (Some(true), Some(_)) if finalizes => {
            let cause = "all partitions are finalized together";
            return Err(Explanation::new(cause)
                .with_remedy("leave out --group")
                .into());
        }
        _ => select_groups(&cluster, endpoints, credentials, options).await?,
    };
    let connect = |address: &str, id| options.admin(&[address], credentials).in_group(id);
    let names_groups = options.group.is_some() || groups.len() > 1;
    let checks = stream::iter(groups).map(async |(id, addresses)| Group {
        id,
        prefix: if names_groups {
            format!("Group {id}: ")
        } else {
            String::new()
        },
        checked: check(&addresses, |address| connect(address, id)).await,
    });
    let groups: Vec<Group> = checks.buffered(CHECKS_MAX).collect().await;
    let unknown = groups.iter().filter_map(|group| {
        let cause = group.checked.as_ref().err()?;
        Some(format!("{}{cause}", group.prefix))
    });
    let errors: Vec<String> = unknown.chain(listing_error).collect();
    if finalizes {
        return finalize(&groups, errors, connect, options).await;
    }
    show(&groups, options)?;
    if errors.is_empty() {
        Ok(())
    } else {
        Err(Failure::of_lines(errors))
    }
}

/// Selects the map's group, which reports and finalizes the version of all partitions.
fn select_map(cluster: &ClusterState) -> Result<SelectedGroups, Failure> {
    if !reports_service_version(cluster) {
        let cause = format!(
            "a host runs quorate {REPORTS_MAP_VERSION}, which does not report the version of the service"
        );
        return Err(Explanation::new(cause)
            .with_remedy("upgrade all hosts")
            .into());
    }
    Ok(SelectedGroups {
        groups: BTreeMap::from([(GroupId::ZERO, cluster.addresses())]),
        listing_error: None,
    })
}

/// Returns false if a host of partitions may report the version of the map.
pub(crate) fn reports_service_version(cluster: &ClusterState) -> bool {
    let members = cluster.health.iter().flat_map(|health| &health.members);
    let mut releases = members.filter_map(|member| member.report()?.version.as_deref());
    cluster.is_partitioned != Some(true) || releases.all(|it| it != REPORTS_MAP_VERSION)
}

/// Returns the health check of the first member that reports the agreed version and has a leader,
/// or else of any member.
async fn check(
    addresses: &BTreeMap<NodeId, String>,
    connect: impl Fn(&str) -> AdminClient,
) -> Result<Checked, String> {
    let mut result = Err("no member is known".to_owned());
    for address in addresses.values() {
        match connect(address).health().await {
            Ok(health) => {
                let own = health
                    .member(health.observer)
                    .and_then(MemberHealth::report);
                let is_current =
                    own.is_some_and(|own| own.has_leader() && own.agreed_version.is_some());
                let address = address.clone();
                result = Ok(Checked { health, address });
                if is_current {
                    break;
                }
            }
            Err(error) if result.is_err() => result = Err(endpoint_error(address, &error)),
            Err(_) => {}
        }
    }
    result
}

/// Returns the version that a member runs and that is not agreed yet, if there is one.
fn pending_version(health: &Health) -> Option<u32> {
    let newest = health.newest_version();
    (newest > health.agreed_version().unwrap_or(0)).then_some(newest)
}

/// Finalizes all groups that have a pending version. Changes nothing if there are `errors`, or if
/// any group is not ready, because a host cannot roll back once one of its groups is finalized.
async fn finalize(
    groups: &[Group],
    mut errors: Vec<String>,
    connect: impl Fn(&str, GroupId) -> AdminClient,
    options: &Options,
) -> Result<(), Failure> {
    let mut pending = Vec::new();
    for group in groups {
        let Ok(Checked { health, address }) = &group.checked else {
            continue;
        };
        let Some(version) = pending_version(health) else {
            continue;
        };
        let prefix = &group.prefix;
        match health.can_finalize(version) {
            Ok(()) => pending.push((group, address, version)),
            Err(obstacles) => errors.push(format!(
                "{prefix}version {version} cannot be finalized: {obstacles}"
            )),
        }
    }
    if !errors.is_empty() {
        errors.push("nothing was changed".to_owned());
        return Err(Failure::of_lines(errors));
    }
    let warning = match pending[..] {
        [] => return Ok(show(groups, options)?),
        [(group, _, version)] => format!(
            "{}Version {version} takes effect, and no member can roll back afterwards.",
            group.prefix
        ),
        _ => format!(
            "The new versions of {} groups take effect, and no host can roll back afterwards.",
            pending.len()
        ),
    };
    confirm(Some(&warning), options)?;
    for (done, (group, address, version)) in pending.into_iter().enumerate() {
        let prefix = &group.prefix;
        let finalized = connect(address, group.id).finalize_upgrade(version).await;
        finalized.map_err(|error| {
            let mut failure = Failure::of_change(error);
            failure.explanation.cause.insert_str(0, prefix);
            failure.may_have_happened |= done > 0;
            failure
        })?;
        let line = if options.json {
            json!({ "group": group.id.0, "agreed_version": version }).to_string()
        } else {
            format!("{prefix}Version {version} is agreed.")
        };
        print(&format!("{line}\n")).map_err(Failure::after_change)?;
    }
    Ok(())
}

/// Prints a line for each group whose health is known. For a single group, also prints its members.
fn show(groups: &[Group], options: &Options) -> Result<(), Explanation> {
    for group in groups {
        let Ok(Checked { health, .. }) = &group.checked else {
            continue;
        };
        if options.json {
            let mut object = to_json(health);
            object["group"] = group.id.0.into();
            print(&format!("{object}\n"))?;
            continue;
        }
        if groups.len() == 1 {
            print(&format!("{}\n", member_table(health)))?;
        }
        print(&format!("{}{}\n", group.prefix, describe(health, options)))?;
    }
    Ok(())
}

/// Returns the sentences that name the agreed version, and say whether a later version can be
/// finalized.
pub(crate) fn describe(health: &Health, options: &Options) -> String {
    let Some(agreed) = health.agreed_version() else {
        return "The agreed version is unknown: no running member has reported it.".to_owned();
    };
    let agreed = format!("Version {agreed} is agreed.");
    let Some(version) = pending_version(health) else {
        return agreed;
    };
    let mut reports = health.members.iter().filter_map(MemberHealth::report);
    let is_manual =
        reports.any(|report| report.manual_finalize && report.machine_version == version);
    let obstacles = health.can_finalize(version);
    match obstacles.map_err(|it| printable(&it)) {
        Ok(()) if is_manual => format!(
            "{agreed} All members run version {version}, and can still roll back. To finalize it, run `{} upgrade finalize`.",
            options.program()
        ),
        Ok(()) => format!("{agreed} The members are about to agree on version {version}."),
        Err(obstacles) if is_manual => {
            format!("{agreed} Version {version} cannot be finalized yet: {obstacles}.")
        }
        Err(obstacles) => format!(
            "{agreed} Version {version} takes effect by itself once all members run it: {obstacles}."
        ),
    }
}

/// Returns the member's report, if it includes the member's versions.
fn report_of(member: &MemberHealth) -> Option<&MemberReport> {
    member.report().filter(|report| report.version.is_some())
}

fn member_table(health: &Health) -> String {
    let heading = ["NODE", "QUORATE", "FINALIZE", "VERSION"].map(str::to_owned);
    let row = |member: &MemberHealth| {
        let node = member.node.to_string();
        let Some(report) = report_of(member) else {
            return vec![node, "-".to_owned(), "-".to_owned(), "-".to_owned()];
        };
        let mode = if report.manual_finalize {
            "manual"
        } else {
            "automatic"
        };
        vec![
            node,
            printable(report.version.as_deref().unwrap_or_default()),
            mode.to_owned(),
            report.machine_version.to_string(),
        ]
    };
    let rows: Vec<_> = [heading.to_vec()]
        .into_iter()
        .chain(health.members.iter().map(row))
        .collect();
    table(&rows, 3)
}

/// Returns the progress of the upgrade as a JSON object.
pub(crate) fn to_json(health: &Health) -> Value {
    let member = |member: &MemberHealth| {
        let report = report_of(member);
        json!({
            "node": member.node.to_string(),
            "machine_version": report.map(|report| report.machine_version),
            "manual_finalize": report.map(|report| report.manual_finalize),
        })
    };
    let pending = pending_version(health);
    json!({
        "agreed_version": health.agreed_version(),
        "pending_version": pending,
        "can_finalize": pending.is_some_and(|version| health.can_finalize(version).is_ok()),
        "members": health.members.iter().map(member).collect::<Value>(),
    })
}
