//! [`restore_upload`]: restores the backup that an operator uploads into a data directory.

use quorate_client::RestoreListener;
use quorate_consensus_api::{Engine, NodeId, StartError, StateMachine};
use quorate_node::internal::{OpenBackupInternals, Until};
use quorate_node::{BackupError, EngineKind, OpenBackup};

use crate::offline::destination::Destination;
use crate::offline::error::OfflineError;
use crate::offline::new_member::NewMember;
use crate::offline::until::restore_until;

/// Waits until an operator has uploaded a backup of the cluster `old`, and creates the log of
/// `member` from it. Returns the state machine with which to start the node.
///
/// No node starts in the directory until an upload has been restored. `machine` is called for each
/// upload. If a backup is refused, the operator receives the reason and may retry.
///
/// # Errors
/// [`OfflineError`] if the directory already holds a log, or cannot be written.
pub async fn restore_upload<E: Engine, S: StateMachine>(
    listener: RestoreListener,
    old: &str,
    member: &NewMember,
    machine: impl Fn() -> S,
) -> Result<S, OfflineError> {
    Destination::begin(&member.directory, None)?.leave_marked();
    let engine = EngineKind::of::<E>();
    let restore = async |upload| {
        let backup = OpenBackup::open(upload).await?;
        backup.check_cluster(old)?;
        let restored = restore_until(backup.history(), Until::End, engine, member, machine()).await;
        restored.map_err(|error| backup_error(error, member.node))
    };
    Ok(listener.restore(restore).await)
}

fn backup_error(error: OfflineError, node: NodeId) -> BackupError {
    match error {
        OfflineError::Backup(error) => error,
        OfflineError::Log(error) => error.into(),
        error => {
            let problem = error.to_string();
            StartError::Log { node, problem }.into()
        }
    }
}
