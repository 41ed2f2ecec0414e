//! [`restore_backup`]: initializes the log of a new cluster's member from a backup.

use quorate_consensus_api::{Engine, LogStorage, NodeId, StateMachine};
use tokio::io::AsyncRead;

use crate::recovery::backup::BackupError;
use crate::recovery::history::{HistoryError, OpenBackup, Until};
use crate::recovery::restore::new_log::{NewCluster, NewLog, cluster_name};
use crate::recovery::restore::restore_history::Restore;
use crate::start_checks::refuse;
use crate::worker::block_on::run_on_thread;

/// Restores a backup into any log storage. For a data directory, use `quorate::offline::restore`.
///
/// Initializes the log of `node`, an initial member of a new cluster, from a backup of `cluster`.
/// Call it once for each initial member, with the same backup. Usually there is one initial member,
/// and the others are added later. `machine` must be in its initial state, and is returned with the
/// state of the backup.
///
/// The new cluster may run another engine than the old cluster. The client sessions and log time
/// carry over, and the log begins above every index of the old cluster. The old members and their
/// addresses do not carry over, so the old cluster may keep running.
///
/// The log is marked as incomplete until the whole backup has been read and verified, and `machine`
/// has restored it. After a failure, or if the future is dropped, no node starts on the log until
/// you have repeated the call.
///
/// ```no_run
/// # use quorate_consensus_api::{Engine, LogStorage, NodeId, StateMachine};
/// # use quorate_node::{BackupError, NewCluster, restore_backup};
/// # async fn restore<E: Engine, S: StateMachine + Default>(
/// #     file: impl tokio::io::AsyncRead + Unpin + Send + 'static,
/// #     log: impl LogStorage,
/// # ) -> Result<(), BackupError> {
/// let new = NewCluster { name: "orders-2".to_owned(), members: vec![NodeId(1)] };
/// restore_backup::<E, _>("orders", file, &new, (NodeId(1), log), S::default()).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// [`BackupError`] with the fault in the backup and its position, or with the reason why the new
/// cluster cannot start.
pub async fn restore_backup<E: Engine, S: StateMachine>(
    cluster: &str,
    backup: impl AsyncRead + Unpin + Send + 'static,
    new_cluster: &NewCluster,
    (node, new): (NodeId, impl LogStorage),
    machine: S,
) -> Result<S, BackupError> {
    cluster_name(cluster)?;
    let new_log = NewLog::new(new_cluster, node, E::NAME)?.succeeding(cluster)?;
    let backup = OpenBackup::open(backup).await?;
    backup.check_cluster(cluster)?;
    let history = backup.history();
    let restore = move || Restore::new(history, Until::End, new_log)?.replay(new, machine);
    let restored = run_on_thread(restore).await;
    let restored = restored.map_err(|failure| refuse(node, failure.0))?;
    restored.map_err(|error| match error {
        HistoryError::Backup(error) => error,
        error => error.into_start_error(node).into(),
    })
}
