//! The checks and messages that the restore and recovery commands of all programs share.
//!
//! An error here is a complete message for the operator. It may name the flags `--cluster` and
//! `--initial-members`, which have the same meaning in every program that has them.

use std::path::Path;

use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_node::internal::{OpenBackupInternals, ServiceSignature};
use quorate_node::{BackupError, BackupInfo, EngineKind, OpenBackup};

use crate::StateMachine;
use crate::offline::error::OfflineError;
use crate::offline::new_member::NewMember;
use crate::offline::survivor::Survivor;

/// A backup that a command restores. Its errors begin with its name if the backup is at fault.
#[derive(Debug)]
pub struct NamedBackup {
    /// The name under which the operator knows the backup, such as the path of its file.
    name: String,
    backup: OpenBackup,
}

impl NamedBackup {
    /// Takes the result of [`OpenBackup::open`] for the backup that messages call `name`.
    pub fn new(name: String, opened: Result<OpenBackup, BackupError>) -> Result<Self, Explanation> {
        match opened {
            Ok(backup) => Ok(Self { name, backup }),
            Err(error) => Err(describe(&name, error.into())),
        }
    }

    /// Returns the description of the backup. Its checksum is still 0.
    pub const fn info(&self) -> &BackupInfo {
        self.backup.info()
    }

    /// Checks that this is a backup of the cluster that `--cluster` names.
    pub fn check_cluster(&self, cluster: &str) -> Result<(), Explanation> {
        let Err(error) = self.backup.check_cluster(cluster) else {
            return Ok(());
        };
        let mut explanation = error.explain().with_context(&self.name);
        explanation.remedy = explanation.remedy.map(|remedy| remedy + " with --cluster");
        Err(explanation)
    }

    /// Checks that `service` can read the backup.
    pub fn check_service(&self, service: &ServiceSignature) -> Result<(), Explanation> {
        let checked = self.backup.check_service(service);
        checked.map_err(|error| describe(&self.name, error.into()))
    }

    /// Creates the log of `member` with [`restore`](super::restore), and returns `machine` with the
    /// state of the backup.
    pub async fn restore<S: StateMachine>(
        self,
        engine: EngineKind,
        member: &NewMember,
        machine: S,
    ) -> Result<S, Explanation> {
        let restored = super::restore(self.backup, engine, member, machine).await;
        restored.map_err(|error| describe(&self.name, error))
    }

    /// Creates the log of `member` with [`restore_unchecked`](super::restore_unchecked), and
    /// returns the complete description of the backup.
    pub async fn restore_unchecked(
        self,
        engine: EngineKind,
        member: &NewMember,
    ) -> Result<BackupInfo, Explanation> {
        let restored = super::restore_unchecked(self.backup, engine, member).await;
        restored.map_err(|error| describe(&self.name, error))
    }
}

/// Formats an error of restoring the backup `name`. Names the backup only if it is at fault.
fn describe(name: &str, error: OfflineError) -> Explanation {
    match error {
        OfflineError::Backup(BackupError::Start(error)) => error.explain(),
        OfflineError::Backup(error) => error.explain().with_context(name),
        error => error.explain(),
    }
}

/// Checks that `--initial-members` names `member`. `id_flag` is the flag that sets the member's ID.
pub fn check_initial_member(member: &NewMember, id_flag: &str) -> Result<(), Explanation> {
    if member.cluster.members.contains(&member.node) {
        return Ok(());
    }
    let cause = format!("--initial-members does not name node {}", member.node);
    Err(Explanation::new(cause).with_remedy(format!("choose one of them with {id_flag}")))
}

/// Checks that `--new-cluster`, the cluster of `member`, differs from the name `old`.
pub fn check_new_name(member: &NewMember, old: &str) -> Result<(), Explanation> {
    if member.cluster.name != old {
        return Ok(());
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
