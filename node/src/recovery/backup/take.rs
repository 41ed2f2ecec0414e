//! [`Node::backup`]: writes the committed state to a file or a socket while the node keeps running.

use std::io;
use std::panic::AssertUnwindSafe;

use bytes::Bytes;
use futures::FutureExt;
use quorate_consensus_api::{
    Clock, Error, LogTime, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotReader, StateMachine, StorageError,
};
use quorate_replica::ReadLevel;
use quorate_replica::internal::{SnapshotHeader, panic_message};
use tokio::io::AsyncWrite;

use crate::handle::Node;
use crate::recovery::backup::BackupInfo;
use crate::recovery::backup::format::BackupWriter;
use crate::system_clock::SystemClock;

impl<S: StateMachine, D> Node<S, D> {
    /// Writes a backup of the state at a committed index, including the client sessions. It
    /// contains every write that completed on any member before this call.
    /// [`restore_backup`](crate::restore_backup) bootstraps a new cluster from it, on any engine.
    ///
    /// The node takes a snapshot, like [`take_snapshot`](Self::take_snapshot), and copies it to
    /// `to`. The node keeps serving meanwhile. A slow `to` blocks nothing, and costs at most 2 MiB
    /// of memory. An incomplete backup is detected when it is read. If `to` is a file, sync it
    /// after this call. Sync a large file on the log's disk every 1 MiB, because the log's syncs
    /// wait for its unsynced data.
    ///
    /// ```no_run
    /// # use quorate_consensus_api::{Error, StateMachine};
    /// # use quorate_node::Node;
    /// # async fn back_up<S: StateMachine>(
    /// #     node: Node<S>,
    /// #     mut file: impl tokio::io::AsyncWrite + Unpin + Send,
    /// # ) -> Result<(), Error> {
    /// println!("{}", node.backup(&mut file).await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`read`](Self::read) and [`take_snapshot`](Self::take_snapshot). Also
    /// [`Error::Refused`] with the error of `to`. Without a leader the error is
    /// [`Error::NoLeader`]; [`backup_local`](Self::backup_local) needs no leader.
    pub async fn backup(&self, to: impl AsyncWrite + Unpin + Send) -> Result<BackupInfo, Error> {
        self.take_backup(to, false).await
    }

    /// Writes a backup like [`backup`](Self::backup), but of the state that this node has applied.
    /// Like [`take_snapshot`](Self::take_snapshot), it works without a leader. Writes that
    /// completed on other nodes may be missing.
    ///
    /// # Errors
    /// As for [`take_snapshot`](Self::take_snapshot). Also [`Error::Refused`] with the error of
    /// `to`.
    pub async fn backup_local(
        &self,
        to: impl AsyncWrite + Unpin + Send,
    ) -> Result<BackupInfo, Error> {
        self.take_backup(to, true).await
    }

    async fn take_backup(
        &self,
        to: impl AsyncWrite + Unpin + Send,
        is_local: bool,
    ) -> Result<BackupInfo, Error> {
        // The backup has every write that was acknowledged before this time.
        let taken_at = SystemClock::new().wall();
        if !is_local {
            self.read_barrier(ReadLevel::Linearizable).await?;
        }
        let upto = self.take_snapshot().await?;
        let snapshots = self
            .shared()
            .snapshots
            .upgrade()
            .ok_or_else(|| self.shared().stopped())?;
        // An open snapshot stays readable after newer snapshots. Do not keep the storage itself,
        // because the node may stop meanwhile.
        let newest = self
            .shared()
            .unless_stopped(read(snapshots.latest()))
            .await?;
        drop(snapshots);
        let newest = newest?.filter(|newest| newest.mark().index >= upto);
        let Some(snapshot) = newest else {
            return Err(refused(format!("the snapshot of entry {upto} is gone")));
        };
        let mut info = self.describe(&*snapshot, taken_at, is_local).await?;
        let mut done = 0;
        let write_error = |done| {
            move |error: io::Error| {
                refused(format!(
                    "the backup cannot be written after {done} bytes of the state: {error}"
                ))
            }
        };
        let writer =
            BackupWriter::begin(to, &info, &(self.shared().service.command_schema)()).await;
        let mut writer = writer.map_err(write_error(done))?;
        while done < snapshot.len() {
            let chunk = read_chunk(&*snapshot, done).await?;
            writer.append(&chunk).await.map_err(write_error(done))?;
            done += chunk.len() as u64;
        }
        info.checksum = writer.finish().await.map_err(write_error(done))?;
        Ok(info)
    }

    /// Returns the description of a backup of `snapshot`, with checksum 0.
    async fn describe(
        &self,
        snapshot: &dyn SnapshotReader,
        taken_at: LogTime,
        is_local: bool,
    ) -> Result<BackupInfo, Error> {
        // The header may be longer than a chunk, but its time and version come first.
        let first_chunk = read_chunk(snapshot, 0).await?;
        let header =
            SnapshotHeader::read_from(&mut &*first_chunk).map_err(|failure| refused(failure.0))?;
        Ok(BackupInfo {
            cluster: self.cluster().clone(),
            group: Some(self.group()),
            is_local,
            engine: self.shared().engine.0.to_owned(),
            service: self.shared().service.name.to_owned(),
            index: snapshot.mark().index,
            log_time: header.time,
            taken_at,
            membership: snapshot.mark().membership.clone(),
            version: header.version,
            state_bytes: snapshot.len(),
            checksum: 0,
        })
    }
}

/// Reads the chunk at `offset`. Fails if the snapshot ends there.
async fn read_chunk(snapshot: &dyn SnapshotReader, offset: u64) -> Result<Bytes, Error> {
    let chunk = read(snapshot.read_at(offset, SNAPSHOT_CHUNK_BYTES_MAX)).await?;
    if chunk.is_empty() {
        return Err(refused(format!(
            "the snapshot ends after {offset} of its {} bytes",
            snapshot.len()
        )));
    }
    Ok(chunk)
}

/// Awaits an operation of the snapshot storage, and converts its errors and panics to
/// [`Error::Refused`].
async fn read<T>(operation: impl Future<Output = Result<T, StorageError>>) -> Result<T, Error> {
    let cause = match AssertUnwindSafe(operation).catch_unwind().await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => error.to_string(),
        Err(panic) => format!("its storage panicked: {}", panic_message(&*panic)),
    };
    Err(refused(format!("the backup has failed: {cause}")))
}

fn refused(reason: String) -> Error {
    Error::Refused { reason }
}
