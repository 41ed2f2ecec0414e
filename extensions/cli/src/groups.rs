//! The command `groups`: lists the groups that some hosts report.

use std::collections::BTreeMap;

use quorate::Error;
use quorate::admin::GroupStatus;
use quorate::host::GroupId;
use serde_json::{Value, json};

use crate::cluster_state::endpoint_error;
use crate::console::print;
use crate::failure::Failure;
use crate::options::Options;
use crate::text::{number, printable, table};

/// An endpoint, and the groups that it reported.
type HostGroups<'a> = (&'a str, Result<Vec<GroupStatus>, Error>);

/// Prints the groups. Fails if no host responded.
pub(crate) fn show(hosts: &[HostGroups<'_>], options: &Options) -> Result<(), Failure> {
    let errors = hosts
        .iter()
        .filter_map(|(endpoint, list)| Some(endpoint_error(endpoint, list.as_ref().err()?)));
    let errors: Vec<String> = errors.collect();
    if options.json {
        print(&format!(
            "{}\n",
            hosts.iter().map(host_json).collect::<Value>()
        ))?;
    }
    if errors.len() == hosts.len() {
        return Err(Failure::of_lines(errors));
    }
    if options.json {
        return Ok(());
    }
    let mut text = groups_table(hosts);
    if !errors.is_empty() {
        text.push('\n');
    }
    for line in &errors {
        text.extend([printable(line).as_str(), "\n"]);
    }
    Ok(print(&text)?)
}

/// Returns the replica's role, or "stopped" or "not served".
fn role(status: &GroupStatus) -> &'static str {
    if status.has_stopped {
        "stopped"
    } else {
        status.role.map_or("not served", |role| role.as_str())
    }
}

/// Returns a table with a row per group and a column per responding host. Leader, term and index
/// come from the most up-to-date replica.
fn groups_table(hosts: &[HostGroups<'_>]) -> String {
    let responses: Vec<_> = hosts
        .iter()
        .filter_map(|(endpoint, list)| Some((*endpoint, list.as_ref().ok()?)))
        .collect();
    let mut groups: BTreeMap<GroupId, Vec<Option<&GroupStatus>>> = BTreeMap::new();
    for (column, (_, list)) in responses.iter().enumerate() {
        for status in *list {
            groups
                .entry(status.group)
                .or_insert_with(|| vec![None; responses.len()])[column] = Some(status);
        }
    }
    let endpoints = responses.iter().map(|(endpoint, _)| *endpoint);
    let heading = ["GROUP"]
        .into_iter()
        .chain(endpoints)
        .chain(["LEADER", "TERM", "APPLIED"]);
    let mut rows = vec![heading.map(printable).collect::<Vec<_>>()];
    for (group, replicas) in groups {
        let served = replicas
            .iter()
            .flatten()
            .filter(|status| status.role.is_some());
        let newest = served.max_by_key(|status| {
            (
                !status.has_stopped,
                status.term,
                status.leader.is_some(),
                status.applied,
            )
        });
        let figures = [
            newest
                .and_then(|newest| newest.leader)
                .map(|leader| leader.to_string()),
            newest.map(|newest| number(newest.term)),
            newest.map(|newest| number(newest.applied.0)),
        ];
        let roles = replicas
            .iter()
            .map(|status| status.map(|status| role(status).to_owned()));
        let cells = [Some(group.to_string())]
            .into_iter()
            .chain(roles)
            .chain(figures);
        rows.push(
            cells
                .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
                .collect(),
        );
    }
    table(&rows, 1 + responses.len())
}

fn host_json((endpoint, list): &HostGroups<'_>) -> Value {
    let group = |status: &GroupStatus| {
        json!({
            "group": status.group.0,
            "role": role(status),
            "leader": status.leader.map(|leader| leader.to_string()),
            "term": status.role.map(|_| status.term),
            "applied_index": status.role.map(|_| status.applied.0),
        })
    };
    match list {
        Ok(list) => {
            json!({ "endpoint": endpoint, "groups": list.iter().map(group).collect::<Value>() })
        }
        Err(error) => json!({ "endpoint": endpoint, "error": error.to_string() }),
    }
}
