//! [`restore_backup`] and [`OpenBackup`]: initialize the log of a new cluster's member from a
//! backup.

use std::any::type_name;
use std::fmt;
use std::future::Future;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use quorate_consensus_api::{
    ClusterName, Engine, Failure, Generation, Index, LogStorage, Membership, NodeId, SnapshotMark,
    SnapshotWriter, StateMachine,
};
use quorate_replica::internal::ClusterVersionInternals;
use quorate_replica::{Applier, ClusterVersion};
use tokio::io::AsyncRead;
use tokio::sync::watch;

use crate::recovery::backup::format::BackupReader;
use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::backup::{BackupError, BackupInfo};
use crate::recovery::restore::change_engine::{attach_empty, begin_after_snapshot};
use crate::recovery::restore::engine_kind::EngineKind;
use crate::recovery::restore::unsafe_recovery::{NewCluster, cluster_name};
use crate::start_checks::{check_members, refuse};
use crate::worker::block_on::{Owner, block_on, block_on_owned, run_on_thread};

/// Restores a backup into any log storage. For a data directory, use `quorate::offline::restore`.
///
/// Initializes the log of `node`, an initial member of a new cluster, from a backup of `cluster`.
/// Call it once for each initial member, with the same backup. Usually there is one initial member,
/// and the others are added later. `machine` must be in its initial state, and is returned with the
/// state of the backup.
///
/// The new cluster may run another engine than the old cluster. The client sessions, log time and
/// the log indexes carry over. The old members and their addresses do not, so the old cluster may
/// keep running.
///
/// The log stays empty until the whole backup has been read and verified, and `machine` has
/// restored it. Dropping the future before that also leaves the log empty.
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
    check_new_cluster(&cluster_name(cluster)?, new_cluster, node)?;
    let backup = OpenBackup::open(backup).await?;
    backup.check_cluster(cluster)?;
    backup
        .restore(EngineKind::of::<E>(), new_cluster, (node, new), machine)
        .await
}

/// A backup whose description has been read, and whose state has not. A program can select the
/// engine from the description, even if the backup is a stream. Pass the backup to
/// `quorate::offline::restore`.
pub struct OpenBackup(Source);

impl OpenBackup {
    /// Reads the description of a backup.
    ///
    /// # Errors
    /// [`BackupError`] if the description is missing or damaged.
    pub async fn open(
        backup: impl AsyncRead + Unpin + Send + 'static,
    ) -> Result<Self, BackupError> {
        Source::open(Box::new(backup)).await.map(Self)
    }

    /// Returns the description. Its checksum is still 0.
    pub const fn info(&self) -> &BackupInfo {
        &self.0.info
    }

    /// Checks that this is a backup of `cluster`.
    ///
    /// # Errors
    /// [`BackupError::Foreign`] if the backup belongs to another cluster.
    pub fn check_cluster(&self, cluster: &str) -> Result<(), BackupError> {
        if self.info().cluster.as_str() == cluster {
            return Ok(());
        }
        let found = self.info().cluster.to_string();
        let expected = cluster.to_owned();
        let remedy = "use a backup of the expected cluster, or name the cluster of this backup";
        Err(BackupError::Foreign {
            what: "cluster",
            found,
            expected,
            remedy,
        })
    }

    /// Checks that `service` can read this backup.
    ///
    /// # Errors
    /// [`BackupError::Foreign`] if the commands of the backup have another schema.
    pub(crate) fn check_service(&self, service: &ServiceSignature) -> Result<(), BackupError> {
        service.check_reads(&self.0.service)
    }

    /// Initializes the log of `node` like [`restore_backup`], for `engine`.
    ///
    /// # Errors
    /// As for [`restore_backup`].
    pub(crate) async fn restore<S: StateMachine>(
        self,
        engine: EngineKind,
        new_cluster: &NewCluster,
        new: (NodeId, impl LogStorage),
        machine: S,
    ) -> Result<S, BackupError> {
        let prepare = |backup: &Source, members: &Membership| {
            let applier = Applier::open(machine, members.clone());
            let applier = applier.map_err(|failure| state_error::<S>(&backup.info, failure))?;
            check(backup, &applier).map(|()| applier)
        };
        self.copy(engine, new_cluster, new, prepare, CopyingReader::restore)
            .await
    }

    /// Initializes the log of `node` like [`restore`](Self::restore), but without the state
    /// machine. All checksums are verified. If the service cannot read the state, the node refuses
    /// to start. Nothing checks that the service has the same commands. Returns the description,
    /// with the checksum.
    ///
    /// # Errors
    /// As for [`restore_backup`].
    pub(crate) async fn restore_unchecked(
        self,
        engine: EngineKind,
        new_cluster: &NewCluster,
        new: (NodeId, impl LogStorage),
    ) -> Result<BackupInfo, BackupError> {
        self.copy(
            engine,
            new_cluster,
            new,
            |_, _| Ok(()),
            |copying, (), _| copying.finish(),
        )
        .await
    }

    /// Initializes the log on another thread. `prepare` runs before the log is attached, and `read`
    /// copies the state into the snapshot.
    async fn copy<P, T: Send + 'static>(
        self,
        engine: EngineKind,
        new_cluster: &NewCluster,
        (node, mut new): (NodeId, impl LogStorage),
        prepare: impl FnOnce(&Source, &Membership) -> Result<P, BackupError> + Send + 'static,
        read: impl FnOnce(CopyingReader, P, SnapshotMark) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let Self(backup) = self;
        let (name, membership) = check_new_cluster(&backup.info.cluster, new_cluster, node)?;
        // The sender is dropped when the caller drops the future, which cancels the restore.
        let (_caller, owner) = watch::channel(());
        let restore = move || {
            let prepared = prepare(&backup, &membership)?;
            // Generation zero is below every generation of the new cluster.
            let mark = SnapshotMark {
                index: backup.info.index,
                generation: Generation::ZERO,
                membership,
            };
            block_on(attach_empty(&name, node, engine.name, &mut new))?;
            let copy = block_on(new.snapshots().begin(&mark))?;
            let copying = CopyingReader {
                backup,
                copy,
                owner,
                chunk: Bytes::new(),
                failed: None,
            };
            let result = read(copying, prepared, mark.clone())?;
            block_on(begin_after_snapshot(&mut new, mark))?;
            Ok(result)
        };
        run_on_thread(restore)
            .await
            .map_err(|failure| refuse(node, failure.0))?
    }
}

impl fmt::Debug for OpenBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OpenBackup").field(self.info()).finish()
    }
}

type Source = BackupReader<Box<dyn AsyncRead + Unpin + Send>>;

/// Returns the name and the initial membership of a valid new cluster.
fn check_new_cluster(
    old: &ClusterName,
    new_cluster: &NewCluster,
    node: NodeId,
) -> Result<(ClusterName, Membership), BackupError> {
    let members = check_members(node, &new_cluster.members)?;
    let name = cluster_name(&new_cluster.name)?;
    if name == *old {
        let problem = "the new cluster needs another name than the old one: its members use the name to reject the old members";
        return Err(refuse(node, problem.to_owned()).into());
    }
    Ok((name, members))
}

/// Checks that `applier` can restore the backup.
fn check<S: StateMachine>(backup: &Source, applier: &Applier<S>) -> Result<(), BackupError> {
    let info = &backup.info;
    ServiceSignature::of::<S>().check_reads(&backup.service)?;
    if let Some(persisted) = applier
        .erased()
        .persisted_index()
        .filter(|persisted| *persisted > Index::ZERO)
    {
        let cause = format!(
            "it has a state of its own already, up to entry {persisted}; let it begin with none"
        );
        return Err(state_error::<S>(info, Failure(cause)));
    }
    let supported = ClusterVersion::with_machine(applier.machine().machine_version());
    supported
        .check(info.version, "the backup")
        .map_err(|cause| state_error::<S>(info, cause.into()))
}

fn state_error<S>(info: &BackupInfo, Failure(cause): Failure) -> BackupError {
    BackupError::State {
        found: info.service.clone(),
        expected: type_name::<S>().to_owned(),
        cause,
    }
}

/// A reader of a backup's state that also writes the state to a snapshot.
struct CopyingReader {
    backup: Source,
    copy: Box<dyn SnapshotWriter>,
    /// Closes when the caller drops its future, which cancels the restore.
    owner: Owner,
    /// The bytes that are copied already, and that the state machine has not read yet.
    chunk: Bytes,
    /// The last error, which the state machine sees only as an I/O error.
    failed: Option<BackupError>,
}

impl CopyingReader {
    /// Restores the state into `applier`, and finishes the snapshot if the whole backup is valid.
    /// Blocks.
    fn restore<S: StateMachine>(
        mut self,
        mut applier: Applier<S>,
        mark: SnapshotMark,
    ) -> Result<S, BackupError> {
        let restored = applier.restore(mark, &mut self);
        if let Some(failed) = self.failed {
            return Err(failed);
        }
        restored.map_err(|failure| state_error::<S>(&self.backup.info, failure))?;
        // The state machine may stop reading before the end of the backup.
        self.finish().map(|_| applier.into_machine())
    }

    /// Copies the rest of the state, and finishes the snapshot if the whole backup is valid.
    /// Blocks.
    fn finish(mut self) -> Result<BackupInfo, BackupError> {
        while self.advance()? {}
        block_on(self.copy.finish())?;
        Ok(self.backup.info)
    }

    /// Reads and copies the next chunk. Returns `false` at the end of the backup.
    fn advance(&mut self) -> Result<bool, BackupError> {
        let Some(chunk) = unless_abandoned(&mut self.owner, self.backup.chunk())? else {
            return Ok(false);
        };
        block_on(self.copy.append(chunk.clone()))?;
        self.chunk = chunk;
        Ok(true)
    }
}

impl Read for CopyingReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            self.advance().map_err(|failed| {
                let io_error = io::Error::other(failed.clone());
                self.failed = Some(failed);
                io_error
            })?;
        }
        let len = out.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut out[..len]);
        Ok(len)
    }
}

/// Blocks on a read of the backup, unless the caller of [`restore_backup`] drops its future. A
/// connection may never deliver the rest.
fn unless_abandoned<T>(
    owner: &mut Owner,
    read: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, BackupError> {
    let interrupted = || BackupError::Io {
        bytes: 0,
        source: Arc::new(io::ErrorKind::Interrupted.into()),
    };
    block_on_owned(owner, read).ok_or_else(interrupted)?
}
