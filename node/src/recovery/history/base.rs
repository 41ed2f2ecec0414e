//! [`Base`]: the state at which a replay begins.

use std::fmt;
use std::io::{self, BufReader, Read};
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{
    Failure, Index, LogSummary, LogTime, Membership, NodeId, SNAPSHOT_CHUNK_BYTES_MAX,
    SnapshotMark, SnapshotReader,
};
use quorate_replica::internal::{AnyApplier, CommandCheck, SnapshotHeader, StoredOrigin};

use crate::recovery::backup::BackupInfo;
use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::history::HistoryError;
use crate::worker::block_on::block_on;

/// The state of a [`History`](super::History) at which a replay begins: a snapshot, or the state
/// machine's initial state.
#[derive(Debug)]
pub struct Base {
    /// A log's hard state, which holds the origin. Empty if only the snapshot has the origin.
    pub(crate) hard_state: Bytes,
    /// The membership before the first entry.
    pub(crate) membership: Membership,
    pub(crate) time: LogTime,
    pub(crate) needs_database: bool,
    /// The backup that holds the state, unless a log does.
    pub(crate) backup: Option<BaseBackup>,
    pub(crate) snapshot: Option<BaseSnapshot>,
}

/// The description of the backup of a [`Base`].
#[derive(Debug)]
pub(crate) struct BaseBackup {
    pub(crate) info: BackupInfo,
    /// The service that wrote the state.
    pub(crate) service: ServiceSignature,
}

/// The snapshot of a [`Base`].
pub(crate) struct BaseSnapshot {
    pub(crate) mark: SnapshotMark,
    /// The length in bytes.
    pub(crate) len: u64,
    pub(crate) bytes: Box<dyn Read + Send>,
}

impl Base {
    /// Returns the index of the last entry that the state includes.
    pub fn index(&self) -> Index {
        self.snapshot
            .as_ref()
            .map_or(Index::ZERO, |snapshot| snapshot.mark.index)
    }

    /// Returns the log time of the state.
    pub const fn time(&self) -> LogTime {
        self.time
    }

    /// Returns the membership as of [`index`](Self::index).
    pub const fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns whether the base only refers to the database of a [state on disk](crate::OnDisk),
    /// and so does not hold the state.
    pub const fn needs_database(&self) -> bool {
        self.needs_database
    }

    /// Checks that `service` can read the state, and the commands that follow the state.
    ///
    /// # Errors
    /// [`HistoryError::Backup`] if the base is a backup whose commands have another schema.
    pub fn check_service(&self, service: &ServiceSignature) -> Result<(), HistoryError> {
        match &self.backup {
            Some(backup) => Ok(service.check_reads(&backup.service)?),
            None => Ok(()),
        }
    }

    /// Passes the schema in the snapshot to `check`. A snapshot that cannot be read has no schema.
    ///
    /// # Errors
    /// [`HistoryError`] if the commands of the program have another schema.
    pub fn check_commands(self, check: &mut CommandCheck) -> Result<(), HistoryError> {
        match SnapshotHeader::read_from(&mut self.into_bytes()) {
            Ok(header) => Ok(check.check_header(&header).map_err(Failure::from)?),
            Err(_) => Ok(()),
        }
    }

    /// Returns the bytes of the snapshot, which are empty for the initial state.
    pub(crate) fn into_bytes(self) -> Box<dyn Read + Send> {
        match self.snapshot {
            Some(snapshot) => snapshot.bytes,
            None => Box::new(io::empty()),
        }
    }

    /// Restores the origin and the snapshot into `applier`, which was opened with
    /// [`membership`](Self::membership). A database that is ahead of the base stays as it is, so
    /// continue after `applier.applied()`. Blocks.
    ///
    /// # Errors
    /// [`HistoryError`] if the snapshot is damaged, or if the state machine cannot restore it.
    pub fn restore_into(self, applier: &mut AnyApplier) -> Result<(), HistoryError> {
        let mut summary = LogSummary::default();
        summary.hard_state = Some(self.hard_state);
        // The IDs of the sessions in the log depend on the origin.
        applier.share_origin(&StoredOrigin::recover(&mut summary, NodeId(0))?.shared)?;
        if let Some(mut snapshot) = self.snapshot {
            applier.restore(snapshot.mark, &mut snapshot.bytes)?;
            // The state machine may stop reading before the last checksum.
            io::copy(&mut snapshot.bytes, &mut io::sink()).map_err(Failure::from)?;
        }
        Ok(())
    }
}

impl fmt::Debug for BaseSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BaseSnapshot").field(&self.mark).finish()
    }
}

/// Returns a blocking reader of `snapshot` from `offset` on, which can move to another thread.
pub(crate) fn read_snapshot(snapshot: Arc<dyn SnapshotReader>, offset: u64) -> impl Read + Send {
    BufReader::with_capacity(SNAPSHOT_CHUNK_BYTES_MAX, SnapshotBytes { snapshot, offset })
}

/// A sequential reader of a snapshot.
struct SnapshotBytes {
    snapshot: Arc<dyn SnapshotReader>,
    offset: u64,
}

impl Read for SnapshotBytes {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.offset >= self.snapshot.len() {
            return Ok(0);
        }
        let bytes_max = out.len().min(SNAPSHOT_CHUNK_BYTES_MAX);
        let chunk = block_on(self.snapshot.read_at(self.offset, bytes_max));
        let len = (&chunk.map_err(io::Error::other)?[..]).read(out)?;
        self.offset += len as u64;
        Ok(len)
    }
}
