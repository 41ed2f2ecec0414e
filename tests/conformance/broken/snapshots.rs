//! [`StoredSnapshots`]: in-memory snapshots that outlive their log, with an optional flaw.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use quorate::engine::SnapshotMark;
use quorate::storage::{
    IncomingSnapshot, SnapshotReader, SnapshotStorage, SnapshotWriter, StorageError,
};
use quorate_lock::lock;

use crate::conformance::reopenable_log::SharedDisk;

/// A deliberate bug in [`StoredSnapshots`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SnapshotFlaw {
    None,
    /// A snapshot is visible from its first chunk on.
    ShowsUnfinished,
    /// The snapshot that finished last wins, even if its index is lower.
    LastFinishedWins,
    /// An open reader switches to the newest snapshot.
    PullsFromReaders,
    /// A read returns more bytes than requested.
    ReadsTooMuch,
    /// A transfer resumes from a partial snapshot with the same mark, even from another sender's
    /// disk.
    MixesDisks,
}

#[derive(Debug)]
struct Finished {
    mark: SnapshotMark,
    bytes: Bytes,
}

/// The snapshots on a disk.
#[derive(Clone, Default, Debug)]
pub(crate) struct StoredSnapshots {
    newest: Option<Arc<Finished>>,
    /// The last partially received snapshot.
    partial: Option<(IncomingSnapshot, BytesMut)>,
}

impl StoredSnapshots {
    pub(crate) fn open(disk: &SharedDisk, flaw: SnapshotFlaw) -> Box<dyn SnapshotStorage> {
        Box::new(OpenSnapshots {
            disk: disk.clone(),
            flaw,
        })
    }

    fn put(&mut self, snapshot: Finished, flaw: SnapshotFlaw) {
        let newer = self
            .newest
            .as_ref()
            .is_none_or(|old| old.mark.index <= snapshot.mark.index);
        if newer || flaw == SnapshotFlaw::LastFinishedWins {
            self.newest = Some(Arc::new(snapshot));
        }
    }
}

struct OpenSnapshots {
    disk: SharedDisk,
    flaw: SnapshotFlaw,
}

#[async_trait]
impl SnapshotStorage for OpenSnapshots {
    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let disk = self.disk.clone();
        let mark = mark.clone();
        Ok(Box::new(Writing {
            disk,
            flaw: self.flaw,
            mark,
            bytes: BytesMut::new(),
            incoming: None,
        }))
    }

    async fn receive(
        &self,
        incoming: &IncomingSnapshot,
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let part = lock(&self.disk).stored_snapshots.partial.clone();
        let is_same_transfer = |part: &IncomingSnapshot| {
            *part == *incoming
                || self.flaw == SnapshotFlaw::MixesDisks && part.mark == incoming.mark
        };
        let bytes = part
            .filter(|(part, _)| is_same_transfer(part))
            .map_or_default(|(_, bytes)| bytes);
        let disk = self.disk.clone();
        let mark = incoming.mark.clone();
        let incoming = Some(incoming.clone());
        Ok(Box::new(Writing {
            disk,
            flaw: self.flaw,
            mark,
            bytes,
            incoming,
        }))
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        let newest = lock(&self.disk).stored_snapshots.newest.clone();
        let read = |finished| Reading {
            disk: self.disk.clone(),
            flaw: self.flaw,
            finished,
        };
        Ok(newest.map(|finished| Box::new(read(finished)) as Box<dyn SnapshotReader>))
    }
}

struct Writing {
    disk: SharedDisk,
    flaw: SnapshotFlaw,
    mark: SnapshotMark,
    bytes: BytesMut,
    /// The identity of the transfer, if the snapshot comes from another node.
    incoming: Option<IncomingSnapshot>,
}

#[async_trait]
impl SnapshotWriter for Writing {
    fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        self.bytes.extend_from_slice(&chunk);
        if let Some(incoming) = &self.incoming {
            lock(&self.disk).stored_snapshots.partial =
                Some((incoming.clone(), self.bytes.clone()));
        }
        if self.flaw == SnapshotFlaw::ShowsUnfinished {
            let part = Finished {
                mark: self.mark.clone(),
                bytes: self.bytes.clone().freeze(),
            };
            lock(&self.disk).stored_snapshots.put(part, self.flaw);
        }
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Result<(), StorageError> {
        let whole = Finished {
            mark: self.mark,
            bytes: self.bytes.freeze(),
        };
        lock(&self.disk).stored_snapshots.put(whole, self.flaw);
        Ok(())
    }
}

struct Reading {
    disk: SharedDisk,
    flaw: SnapshotFlaw,
    finished: Arc<Finished>,
}

#[async_trait]
impl SnapshotReader for Reading {
    fn mark(&self) -> &SnapshotMark {
        &self.finished.mark
    }

    fn len(&self) -> u64 {
        self.finished.bytes.len() as u64
    }

    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let newest = lock(&self.disk)
            .stored_snapshots
            .newest
            .clone()
            .filter(|_| self.flaw == SnapshotFlaw::PullsFromReaders);
        let bytes = &newest.as_ref().unwrap_or(&self.finished).bytes;
        let from = bytes.len().min(offset as usize);
        let more = usize::from(self.flaw == SnapshotFlaw::ReadsTooMuch);
        let upto = bytes.len().min(from + bytes_max + more);
        Ok(bytes.slice(from..upto))
    }
}
