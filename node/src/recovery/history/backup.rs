//! [`BackupHistory`] and [`Base::from_backup`]: a backup as the base of a history.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use quorate_consensus_api::{
    ChangePosition, Entry, Generation, Index, LogTime, NodeId, SnapshotMark, StorageError,
};
use tokio::io::{AsyncRead, ReadBuf};

use crate::recovery::backup::BackupInfo;
use crate::recovery::backup::format::BackupReader;
use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::history::base::{BaseBackup, BaseSnapshot};
use crate::recovery::history::{Base, History, HistoryError, HistoryInfo, Until, WallTimes};
use crate::worker::block_on::{Owner, block_on, block_on_owned};

/// A backup file as a [`History`], which has one state and no entries.
#[derive(Debug)]
pub struct BackupHistory {
    path: PathBuf,
    info: HistoryInfo,
}

impl BackupHistory {
    /// Reads the description of the backup in the file `path`. Blocks.
    ///
    /// # Errors
    /// [`HistoryError`] if the file cannot be read, or is not a backup.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, HistoryError> {
        let path = path.into();
        let (_, backup) = open_file(&path)?;
        let info = backup.history_info();
        Ok(Self { path, info })
    }
}

impl History for BackupHistory {
    fn info(&self) -> &HistoryInfo {
        &self.info
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        let (base, backup) = open_file(&self.path)?;
        backup.check_until(until).map(|()| base)
    }

    fn entries(&mut self, _: Index) -> Result<Vec<Entry>, HistoryError> {
        Ok(Vec::new())
    }
}

fn open_file(path: &Path) -> Result<(Base, BackupInfo), HistoryError> {
    Base::from_backup(File::open(path).map_err(StorageError::io("cannot read", path))?)
}

impl BackupInfo {
    /// Describes a history that ends with this backup.
    pub(crate) fn history_info(&self) -> HistoryInfo {
        HistoryInfo {
            group: self.group,
            is_local: self.is_local,
            wall_times: Some(WallTimes::default()),
            complete_until: if self.is_local {
                LogTime::ZERO
            } else {
                self.taken_at
            },
            ..HistoryInfo::new(self.cluster.clone(), &self.engine, self.index)
        }
    }

    /// Checks that the backup holds the state at `until`.
    ///
    /// # Errors
    /// [`HistoryError::Unreachable`] with the backup's position.
    pub fn check_until(&self, until: Until) -> Result<(), HistoryError> {
        let position = ChangePosition::after_entry(self.index);
        let holds_state = match until {
            Until::End => true,
            Until::Position(end) => end == position,
            // The backup does not record the wall time of its last entry.
            Until::Time(end) | Until::LogTime(end) => self.log_time < end && end == self.taken_at,
        };
        if holds_state {
            return Ok(());
        }
        Err(HistoryError::Unreachable {
            cause: format!(
                "the backup holds only the state of {}, and not the state before {until}",
                Until::Time(self.taken_at)
            ),
            ranges: vec![(position, position)],
            remedy: Some("restore from an archive".to_owned()),
        })
    }
}

impl Base {
    /// Reads the description of a backup, and returns its state as a base. The state is verified
    /// as it is read. Blocks.
    ///
    /// # Errors
    /// [`HistoryError::Backup`] if the description is missing or damaged.
    pub fn from_backup(
        backup: impl Read + Send + 'static,
    ) -> Result<(Self, BackupInfo), HistoryError> {
        let source: Source = Box::new(Blocking(Box::new(backup)));
        let backup = block_on(BackupReader::open(source))?;
        let info = backup.info.clone();
        let service = backup.service.clone();
        let base = Self::of_backup(&info, service, StateReader::new(backup, None));
        Ok((base, info))
    }

    /// Returns the base of the backup `info`, which `service` took.
    pub(super) fn of_backup(
        info: &BackupInfo,
        service: ServiceSignature,
        state: impl Read + Send + 'static,
    ) -> Self {
        // A backup has no generation. Zero would mean that the state begins a new cluster.
        let mark = SnapshotMark {
            index: info.index,
            generation: Generation::new(1, NodeId(1)),
            membership: info.membership.clone(),
        };
        Self {
            hard_state: Bytes::new(),
            membership: info.membership.clone(),
            time: info.log_time,
            needs_database: false,
            backup: Some(BaseBackup {
                info: info.clone(),
                service,
            }),
            snapshot: Some(BaseSnapshot {
                mark,
                len: info.state_bytes,
                bytes: Box::new(state),
            }),
        }
    }
}

/// Adapts a blocking reader to [`AsyncRead`].
pub(super) struct Blocking(pub(super) Box<dyn Read + Send>);

impl AsyncRead for Blocking {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.0.read(out.initialize_unfilled());
        Poll::Ready(read.map(|len| out.advance(len)))
    }
}

/// The bytes of a backup.
pub(super) type Source = Box<dyn AsyncRead + Unpin + Send>;

/// A blocking reader of the state in a backup. Its errors contain a
/// [`BackupError`](crate::BackupError).
pub(super) struct StateReader {
    pub(super) backup: BackupReader<Source>,
    /// The verified bytes that have not been read yet.
    chunk: Bytes,
    /// Ends the wait for a source that may never deliver the rest, such as a connection.
    owner: Option<Owner>,
}

impl StateReader {
    pub(super) const fn new(backup: BackupReader<Source>, owner: Option<Owner>) -> Self {
        Self {
            backup,
            chunk: Bytes::new(),
            owner,
        }
    }
}

impl Read for StateReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            let reading = self.backup.chunk();
            let chunk = match &mut self.owner {
                Some(owner) => block_on_owned(owner, reading),
                None => Some(block_on(reading)),
            };
            let chunk = chunk.ok_or_else(|| io::Error::other("the restore was cancelled"))?;
            self.chunk = chunk.map_err(io::Error::other)?.unwrap_or_default();
        }
        let len = out.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut out[..len]);
        Ok(len)
    }
}
