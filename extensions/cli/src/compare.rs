//! The command `compare`: compares the replicas of each group at one log position, and names those
//! that differ. With `--trust`, it ends a difference.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use quorate::NodeId;
use quorate::admin::AdminClient;
use quorate::client::ClientCredentials;
use quorate::host::GroupId;
use quorate::internal::{named_nodes as named, program_name};
use quorate::machine::Index;
#[cfg(feature = "partitions")]
use quorate_partitions::internal::is_log_of_recovered_map;
use serde_json::{Value, json};

use crate::cluster_state::{ClusterState, without_outcome};
use crate::console::print;
use crate::failure::Failure;
use crate::options::{Options, node_id};
use crate::text::{number, printable};

/// The usual causes of a divergence.
const CAUSES: &str = "Find the cause first: `apply` may depend on a clock, on randomness or on hash order, or a new program may \
                      have changed the effect of a command before its version was agreed.";

/// The flags of `compare`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// After the replicas have diverged, declare the state of this node to be right. Each replica
    /// with another state discards it, and copies the right state
    #[arg(long, value_name = "ID", value_parser = node_id)]
    trust: Option<NodeId>,
}

/// The result of comparing the replicas of a group.
#[derive(Default)]
struct Comparison {
    /// The compared position. `None` if no replica has a digest.
    index: Option<Index>,
    /// The members with each digest, which is a hash of the replica's state.
    by_digest: BTreeMap<u128, Vec<NodeId>>,
    /// The members without a digest, each with the cause.
    missing: BTreeMap<NodeId, String>,
    /// The reason why no replica was compared.
    error: Option<String>,
}

impl Comparison {
    /// Compares the members of `group`. `addresses` has the known client addresses.
    async fn run(
        group: GroupId,
        addresses: &BTreeMap<NodeId, String>,
        connect: impl Fn(&[&str]) -> AdminClient,
    ) -> Result<Self, quorate::Error> {
        let client = |addresses: Vec<&str>| connect(&addresses).in_group(group);
        let members = client(addresses.values().map(String::as_str).collect())
            .members()
            .await?;
        let (asked, silent): (Vec<_>, Vec<_>) = members
            .members()
            .partition(|node| addresses.contains_key(node));
        let cause = format!(
            "it does not respond, belongs to another cluster, or its client address is unknown; see `{} status`, or name it with --endpoint",
            program_name()
        );
        let mut comparison = Self {
            missing: silent
                .into_iter()
                .map(|node| (node, cause.clone()))
                .collect(),
            ..Self::default()
        };
        let admin = client(asked.iter().map(|node| addresses[node].as_str()).collect());
        for (node, (_, digest)) in asked.into_iter().zip(admin.digests().await?) {
            match digest {
                Ok(digest) => {
                    comparison.index = Some(digest.index);
                    comparison
                        .by_digest
                        .entry(digest.digest)
                        .or_default()
                        .push(digest.node);
                }
                Err(error) => {
                    comparison.missing.insert(node, without_outcome(&error));
                }
            }
        }
        if comparison.has_diverged() {
            // A replica that is known to differ must not keep serving. Members of release 0.1.3
            // refuse the request.
            let _ = admin.begin_comparison().await;
        }
        Ok(comparison)
    }

    fn has_diverged(&self) -> bool {
        self.by_digest.len() > 1
    }

    fn is_complete(&self) -> bool {
        self.error.is_none() && self.missing.is_empty()
    }

    /// Returns the members that differ from most other members. Without such a majority, these are
    /// all compared members.
    fn differing(&self) -> BTreeSet<NodeId> {
        let compared: usize = self.by_digest.values().map(Vec::len).sum();
        self.by_digest
            .values()
            .filter(|nodes| 2 * nodes.len() <= compared)
            .flatten()
            .copied()
            .collect()
    }

    /// Returns the result as lines of text for the operator.
    fn lines(&self) -> Vec<String> {
        let entry = number(self.index.unwrap_or_default().0);
        let mut classes: Vec<&Vec<NodeId>> = self.by_digest.values().collect();
        classes.sort_by_key(|nodes| (std::cmp::Reverse(nodes.len()), nodes.first()));
        let conclusion = match &classes[..] {
            [] => None,
            [only] if only.len() == 1 => Some(format!(
                "Only {} has a digest at entry {entry}.",
                named(only)
            )),
            [all] => Some(format!(
                "The states of {} are equal at entry {entry}.",
                named(all)
            )),
            [most, other] => Some(format!(
                "DIVERGED at entry {entry}: the state on {} differs from that on {}.",
                named(most),
                named(other)
            )),
            several => {
                let places: Vec<String> = several.iter().map(|nodes| named(nodes)).collect();
                Some(format!(
                    "DIVERGED at entry {entry}: there are {} different states: one on {}.",
                    several.len(),
                    places.join("; one on ")
                ))
            }
        };
        let missing = self
            .missing
            .iter()
            .map(|(node, cause)| format!("Node {node} was not compared: {cause}"));
        let error = self
            .error
            .iter()
            .map(|cause| format!("No replica was compared: {cause}"));
        conclusion.into_iter().chain(missing).chain(error).collect()
    }

    fn json(&self, group: GroupId) -> Value {
        let digests = self.by_digest.iter().flat_map(|(digest, nodes)| {
            nodes
                .iter()
                .map(move |node| (node.to_string(), format!("{digest:032x}")))
        });
        let missing = self
            .missing
            .iter()
            .map(|(node, cause)| (node.to_string(), cause));
        json!({
            "group": group.0,
            "index": self.index.map(|index| index.0),
            "digests": digests.collect::<BTreeMap<_, _>>(),
            "differing": self.differing().iter().map(NodeId::to_string).collect::<Vec<_>>(),
            "not_compared": missing.collect::<BTreeMap<_, _>>(),
            "error": self.error,
        })
    }
}

/// Compares the selected group, or else all groups. Returns false if replicas have diverged.
/// Otherwise fails if a replica was not compared.
pub(crate) async fn run(
    endpoints: &[&str],
    credentials: &ClientCredentials,
    settings: &Settings,
    options: &Options,
) -> Result<bool, Failure> {
    let cluster = ClusterState::collect(endpoints, options, credentials).await;
    let connect = |endpoints: &[&str]| options.admin(endpoints, credentials);
    let SelectedGroups {
        groups,
        listing_error,
    } = select_groups(&cluster, endpoints, credentials, options).await?;
    let names_groups = options.group.is_some() || groups.len() > 1;
    if let Some(node) = settings.trust {
        trust(node, &groups, connect, options.json).await?;
        return listing_error.map_or(Ok(true), |error| Err(error.into()));
    }
    let mut has_diverged = false;
    let mut is_complete = true;
    for (group, addresses) in groups {
        let comparison = Comparison::run(group, &addresses, connect)
            .await
            .unwrap_or_else(|error| Comparison {
                error: Some(without_outcome(&error)),
                ..Comparison::default()
            });
        has_diverged |= comparison.has_diverged();
        is_complete &= comparison.is_complete();
        if options.json {
            print(&format!("{}\n", comparison.json(group)))?;
            continue;
        }
        let prefix = if names_groups {
            format!("Group {group}: ")
        } else {
            String::new()
        };
        for line in comparison.lines() {
            print(&format!("{prefix}{}\n", printable(&line)))?;
        }
    }
    if has_diverged && !options.json {
        print(&format!(
            "{CAUSES} Then decide which node is right, and run `{} compare --trust ID`.\n",
            program_name()
        ))?;
    }
    if has_diverged {
        return Ok(false);
    }
    if !is_complete {
        return Err("the comparison is incomplete".to_owned().into());
    }
    if let Some(error) = listing_error {
        return Err(error.into());
    }
    Ok(true)
}

/// Declares the state of `node` to be right, in each of `groups` whose replicas are known to differ.
async fn trust(
    node: NodeId,
    groups: &BTreeMap<GroupId, BTreeMap<NodeId, String>>,
    connect: impl Fn(&[&str]) -> AdminClient,
    is_json: bool,
) -> Result<(), Failure> {
    let mut errors = Vec::new();
    let mut has_repaired = false;
    for (group, addresses) in groups {
        let Some(address) = addresses.get(&node) else {
            continue;
        };
        let prefix = if groups.len() > 1 {
            format!("Group {group}: ")
        } else {
            String::new()
        };
        match connect(&[address]).in_group(*group).trust_state().await {
            Ok(false) => continue,
            Ok(true) if is_json => {
                let line = json!({ "group": group.0, "trusted": node.to_string() });
                print(&format!("{line}\n"))?;
            }
            Ok(true) => print(&format!(
                "{prefix}The replicas that differ from node {node} now copy its state. Start those that have stopped.\n"
            ))?,
            Err(error) => errors.push(format!("{prefix}{error}")),
        }
        has_repaired = true;
    }
    let program = program_name();
    if !groups
        .values()
        .any(|addresses| addresses.contains_key(&node))
    {
        errors.push(format!(
            "node {node} does not respond, or is not a member; see `{program} status`, or name it with --endpoint"
        ));
    } else if !has_repaired {
        errors.push(format!(
            "the cluster knows of no difference between its replicas, so nothing has changed; `{program} compare` looks for one"
        ));
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(Failure::of_lines(errors))
    }
}

/// The groups that a command addresses.
pub(crate) struct SelectedGroups {
    /// For each group, the client addresses of the hosts that have a log of that group.
    pub(crate) groups: BTreeMap<GroupId, BTreeMap<NodeId, String>>,
    /// Set if a host has not listed its groups, so that `groups` may be incomplete.
    pub(crate) listing_error: Option<String>,
}

/// Returns the group that `--group` names, or else all groups. Fails if no node has responded.
pub(crate) async fn select_groups(
    cluster: &ClusterState,
    endpoints: &[&str],
    credentials: &ClientCredentials,
    options: &Options,
) -> Result<SelectedGroups, Failure> {
    cluster.check_examinable(options)?;
    let mut addresses = cluster.addresses();
    if options.group.is_some_and(|group| group != 0) {
        // The other groups of a host do not know the client addresses of their members.
        let in_group_zero = |endpoints: &[&str]| options.admin(endpoints, credentials).in_group(0);
        for (node, address) in ClusterState::ask_nodes(endpoints, in_group_zero)
            .await
            .addresses()
        {
            addresses.entry(node).or_insert(address);
        }
    }
    if addresses.is_empty() {
        return Err(Failure::of_lines(cluster.errors()));
    }
    let connect = |endpoints: &[&str]| options.admin(endpoints, credentials);
    Ok(match options.group {
        Some(group) => SelectedGroups {
            groups: BTreeMap::from([(GroupId(group), addresses)]),
            listing_error: None,
        },
        None => served_groups(&addresses, connect).await,
    })
}

/// Asks the hosts at `addresses` for their groups.
async fn served_groups(
    addresses: &BTreeMap<NodeId, String>,
    connect: impl Fn(&[&str]) -> AdminClient,
) -> SelectedGroups {
    let admin = connect(&addresses.values().map(String::as_str).collect::<Vec<_>>());
    let mut groups = BTreeMap::from([(GroupId::ZERO, addresses.clone())]);
    let mut listing_error = None;
    for ((node, address), (_, list)) in addresses.iter().zip(admin.groups().await) {
        let list = list.unwrap_or_else(|error| {
            listing_error = Some(format!("node {node} has not listed its groups: {error}"));
            Vec::new()
        });
        for status in &list {
            #[cfg(feature = "partitions")]
            if status.role.is_none() && is_log_of_recovered_map(status.group) {
                continue;
            }
            groups
                .entry(status.group)
                .or_default()
                .insert(*node, address.clone());
        }
    }
    SelectedGroups {
        groups,
        listing_error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn comparison(classes: &[&[u64]]) -> Comparison {
        let by_digest = (0..).zip(
            classes
                .iter()
                .map(|nodes| nodes.iter().copied().map(NodeId).collect()),
        );
        Comparison {
            index: Some(Index(7)),
            by_digest: by_digest.collect(),
            ..Comparison::default()
        }
    }

    #[test]
    fn differing_names_minority_or_all() {
        let differing = |classes| {
            comparison(classes)
                .differing()
                .iter()
                .map(|node| node.0)
                .collect::<Vec<_>>()
        };
        assert_eq!(differing(&[&[1, 2, 3]]), [0; 0]);
        assert_eq!(differing(&[&[2], &[1, 3]]), [2]);
        assert_eq!(differing(&[&[1, 2], &[3, 4]]), [1, 2, 3, 4]);
    }

    #[test]
    fn lines_name_each_of_three_states() {
        assert_eq!(
            comparison(&[&[4], &[2, 3], &[1]]).lines(),
            [
                "DIVERGED at entry 7: there are 3 different states: one on nodes 2, 3; one on node 1; one on node 4."
            ]
        );
    }
}
