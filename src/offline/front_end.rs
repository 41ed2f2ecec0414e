//! The checks and messages that the restore and recovery commands of all programs share.
//!
//! An error here is a complete message for the operator. It may name the flags `--cluster` and
//! `--initial-members`, which have the same meaning in every program that has them.

use std::path::Path;

use quorate_consensus_api::NodeId;
use quorate_consensus_api::internal::Explanation;
use quorate_text::{printable, shell_word};

use crate::offline::new_member::NewMember;
use crate::offline::survivor::Survivor;

/// Formats `ids` as the value of `--initial-members`.
pub fn member_list(ids: &[NodeId]) -> String {
    let ids: Vec<_> = ids.iter().map(NodeId::to_string).collect();
    ids.join(",")
}

/// Quotes `path` for a POSIX shell, if necessary.
pub fn path_word(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

/// Returns a line with the command for each other initial member of the cluster of `member`, whose
/// data directory is `into`. `command` names the source and its end, and `id_flag` sets the ID.
pub fn commands_of_others(member: &NewMember, command: &str, into: &Path, id_flag: &str) -> String {
    let name = shell_word(&member.cluster.name);
    let members = member_list(&member.cluster.members);
    let into = path_word(into);
    let others = member
        .cluster
        .members
        .iter()
        .filter(|id| **id != member.node);
    let line = |id| {
        format!(
            "\nOn the machine of node {id}: {command} --new-cluster {name} --initial-members {members} {id_flag} {id} --into {into}"
        )
    };
    others.map(line).collect::<Vec<_>>().concat()
}

/// Checks that `--initial-members` names `member`. `id_flag` is the flag that sets the member's ID.
pub fn check_initial_member(member: &NewMember, id_flag: &str) -> Result<(), Explanation> {
    if member.cluster.members.contains(&member.node) {
        return Ok(());
    }
    let cause = format!("--initial-members does not name node {}", member.node);
    Err(Explanation::new(cause).with_remedy(format!("choose one of them with {id_flag}")))
}

/// Checks the name of a new cluster. An existing cluster may have any name.
pub fn check_cluster_name(name: &str) -> Result<(), Explanation> {
    let shown = printable(name);
    if shown == name {
        return Ok(());
    }
    let cause = format!("the name of the new cluster, \"{shown}\", has a control character");
    Err(Explanation::new(cause).with_remedy("choose a name without it"))
}

/// Checks that `--new-cluster`, the cluster of `member`, is valid and differs from the name `old`.
pub fn check_new_name(member: &NewMember, old: &str) -> Result<(), Explanation> {
    if member.cluster.name != old {
        return check_cluster_name(&member.cluster.name);
    }
    let cause = format!("--new-cluster needs another name than {old}, the name of the old cluster");
    Err(Explanation::new(cause)
        .with_remedy("choose a new name, by which the new members reject the old members"))
}

/// Checks that `survivor` belongs to the cluster that `--cluster` names.
pub fn check_survivor_cluster(survivor: &Survivor, cluster: &str) -> Result<(), Explanation> {
    check_directory_cluster(survivor.directory(), survivor.cluster(), cluster)
}

/// Checks that `owner`, the cluster that `directory` belongs to, is the cluster that the operator
/// has named.
pub fn check_directory_cluster(
    directory: &Path,
    owner: &str,
    cluster: &str,
) -> Result<(), Explanation> {
    if owner == cluster {
        return Ok(());
    }
    let directory = directory.display();
    let cause = format!("{directory} belongs to cluster {owner}, not {cluster}");
    Err(Explanation::new(cause).with_remedy("name another directory, or correct --cluster"))
}

/// Returns the flags with which the operator accepts the possible loss of data, and bootstraps a
/// cluster from `survivor`. Scripts read the store ID from the last word.
pub fn acceptance_flags(survivor: &Survivor) -> String {
    format!(
        "--new-cluster NAME --into EMPTY-DIRECTORY --accept-loss-of {}",
        survivor.log().store()
    )
}

/// Returns the last line of a recovery that has only shown the possible loss. `remedy` says how to
/// proceed, usually with [`acceptance_flags`].
pub fn nothing_done(remedy: &str) -> String {
    format!("Nothing was done. To bootstrap a cluster from it: {remedy}")
}
