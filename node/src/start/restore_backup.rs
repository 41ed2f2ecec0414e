//! [`restore_backup`]: begins a new cluster with a backup.

use std::any::type_name;
use std::future::Future;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use consensus_api::{
    ClusterName, Engine, Failure, Generation, Index, LogStorage, NodeId, Payload, Reads, SnapshotMark,
    SnapshotWriter, StateMachine,
};
use tokio::io::AsyncRead;
use tokio::sync::watch;

use crate::backup::format::BackupReader;
use crate::backup::{BackupError, BackupInfo};
use crate::start::builder::check_members;
use crate::start::change_engine::{attach_empty, begin_with, refuse};
use crate::start::unsafe_recovery::{NewCluster, name_of};
use crate::worker::block_on::{Owner, beside, block_on, block_on_owned};
use replica::Applier;
use replica::ClusterVersion;

/// Begins the log of `node`, an initial member of a new cluster, with a backup of `cluster`. Call it once for each initial member, always
/// with the same backup; usually there is one, to which others are added while it runs. `machine` is a state machine as of a first start;
/// it is returned with the state of the backup.
///
/// The new cluster may run another engine than the old one. Sessions of clients, log time and the numbers of entries continue. The members
/// of the old cluster and their addresses do not: it may still run.
///
/// The log remains empty until the whole backup was read, has passed its checksums, and `machine` has taken its state. Dropping the future
/// before that leaves it empty, too.
///
/// ```no_run
/// # use consensus_api::{Engine, LogStorage, NodeId, StateMachine};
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
/// [`BackupError`] says what is wrong with the backup and where, or why the new cluster cannot begin.
pub async fn restore_backup<E: Engine, S: StateMachine>(
    cluster: &str,
    backup: impl AsyncRead + Unpin + Send + 'static,
    new_cluster: &NewCluster,
    (node, mut new): (NodeId, impl LogStorage),
    machine: S,
) -> Result<S, BackupError> {
    let initial_members = check_members(node, &new_cluster.members)?;
    let (cluster, name) = (name_of(cluster)?, name_of(&new_cluster.name)?);
    if name == cluster {
        let problem = "the new cluster needs another name than the old one: by that its members tell those of the \
                       old one apart";
        return Err(refuse(node, problem.to_owned()).into());
    }
    // Held as long as the caller waits.
    let (_waits, mut owner) = watch::channel(());
    let restore = move || {
        let backup = unless_abandoned(&mut owner, BackupReader::open(backup))?;
        check::<S>(&backup, &cluster, &machine)?;
        // Lower than every generation of the new cluster.
        let (index, generation) = (backup.info.index, Generation::ZERO);
        let mark = SnapshotMark { index, generation, membership: initial_members };
        block_on(attach_empty::<E>(&name, node, &mut new))?;
        let copy = block_on(new.snapshots().begin(&mark))?;
        let copying = Copying { backup, copy, owner, chunk: Bytes::new(), failed: None };
        let machine = copying.restore(machine, mark.clone())?;
        block_on(begin_with(&mut new, mark))?;
        Ok(machine)
    };
    beside(restore).await.map_err(|failure| refuse(node, failure.0))?
}

/// Whether the backup is the expected cluster's, and the state machine can take its state.
fn check<S: StateMachine>(
    backup: &BackupReader<impl AsyncRead>,
    cluster: &ClusterName,
    machine: &S,
) -> Result<(), BackupError> {
    let info = &backup.info;
    if info.cluster != *cluster {
        let (found, expected) = (info.cluster.to_string(), cluster.to_string());
        let remedy = "take that one's backup, or name the cluster of this one";
        return Err(BackupError::Foreign { what: "cluster", found, expected, remedy });
    }
    if S::Command::form().reads(&backup.commands) == Reads::Nothing {
        let (found, expected) = (info.service.clone(), type_name::<S>().to_owned());
        let remedy = "its commands have another form, so restore it with the program that wrote it";
        return Err(BackupError::Foreign { what: "service", found, expected, remedy });
    }
    if let Some(own) = machine.applied().filter(|own| *own > Index::ZERO) {
        let cause = format!("it has a state of its own already, up to entry {own}; let it begin with none");
        return Err(unfit::<S>(info, Failure(cause)));
    }
    let runs = ClusterVersion::with_machine(machine.machine_version());
    runs.check(info.version, "the backup").map_err(|failure| unfit::<S>(info, failure))
}

fn unfit<S>(info: &BackupInfo, Failure(cause): Failure) -> BackupError {
    BackupError::State { found: info.service.clone(), expected: type_name::<S>().to_owned(), cause }
}

/// A backup whose state becomes a snapshot while the state machine reads it.
struct Copying<R> {
    backup: BackupReader<R>,
    copy: Box<dyn SnapshotWriter>,
    owner: Owner,
    chunk: Bytes,
    /// What the state machine sees only as an I/O error.
    failed: Option<BackupError>,
}

impl<R: AsyncRead + Unpin> Copying<R> {
    /// Gives the state machine the state, and finishes the snapshot if the whole backup is sound. Blocks.
    fn restore<S: StateMachine>(mut self, machine: S, mark: SnapshotMark) -> Result<S, BackupError> {
        let mut applier = Applier::new(machine, mark.membership.clone());
        let restored = applier.restore(mark, &mut self);
        if let Some(failed) = self.failed {
            return Err(failed);
        }
        restored.map_err(|failure| unfit::<S>(&self.backup.info, failure))?;
        // The state machine may know where its state ends, and not read up to the end of the backup.
        while self.advance()? {}
        block_on(self.copy.finish())?;
        Ok(applier.into_machine())
    }

    /// Reads the next chunk, if there is one.
    fn advance(&mut self) -> Result<bool, BackupError> {
        let Some(chunk) = unless_abandoned(&mut self.owner, self.backup.chunk())? else { return Ok(false) };
        block_on(self.copy.append(chunk.clone()))?;
        self.chunk = chunk;
        Ok(true)
    }
}

impl<R: AsyncRead + Unpin> Read for Copying<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            self.advance().map_err(|failed| {
                let shown = io::Error::other(failed.clone());
                self.failed = Some(failed);
                shown
            })?;
        }
        let len = out.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut out[..len]);
        Ok(len)
    }
}

/// Waits for the source of the backup, unless the caller of [`restore_backup`] has gone: a connection may never bring the rest. Blocks.
fn unless_abandoned<T>(
    owner: &mut Owner,
    read: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, BackupError> {
    let interrupted = || BackupError::Io { bytes: 0, source: Arc::new(io::ErrorKind::Interrupted.into()) };
    block_on_owned(owner, read).ok_or_else(interrupted)?
}
