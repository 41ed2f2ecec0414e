//! [`GroupLog`]: the [`LogStorage`] of one group in a shared log.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{
    Batch, DiskSpace, Identity, LogStorage, Note, Recovered, Repair, SnapshotStorage, StopRecord,
    StorageError, WriteSeq,
};

use super::shared_log::{Progress, SharedLog, Waiter};
use super::snapshots::{self, GroupSnapshots};
use crate::format::operation::LogId;
use crate::format::stop_file::StopFile;
use crate::log::rejection_reason;
use crate::reader::FileReader;

/// The log of one group in a [`SharedFileLog`](crate::SharedFileLog).
pub struct GroupLog {
    shared: Arc<SharedLog>,
    id: LogId,
    progress: Arc<Progress>,
    /// Last batch that `poll_durable` returned.
    reported: Option<WriteSeq>,
    /// True after a batch was rejected. No later batch of this group may be written.
    is_poisoned: bool,
}

impl GroupLog {
    pub(super) const fn new(shared: Arc<SharedLog>, id: LogId, progress: Arc<Progress>) -> Self {
        Self {
            shared,
            id,
            progress,
            reported: None,
            is_poisoned: false,
        }
    }

    /// Returns the file for the group's stop record. A simulated disk has none.
    fn stop_file(&self) -> Option<StopFile<'_>> {
        let directory = &self.shared.log.resources.directory;
        directory.is_real().then(|| StopFile {
            directory: directory.path(),
            group: Some(self.id.group),
            store: self.id.store(self.shared.store),
        })
    }

    fn check(&self) -> Result<(), StorageError> {
        if self.is_poisoned {
            Err(StorageError::Poisoned)
        } else {
            self.shared.check()
        }
    }
}

impl LogStorage for GroupLog {
    type Reader = FileReader;

    fn attach(&mut self, _: &Identity) -> Result<Recovered, StorageError> {
        snapshots::remove_leftovers(&self.shared, self.id)?;
        let shared = &self.shared.log.resources.shared;
        let mut outline = shared
            .logs()
            .get(self.id)
            .map_or_default(|log| log.summary.clone());
        shared.notes.complete(self.id, &mut outline);
        Ok(Recovered {
            store: self.id.store(self.shared.store),
            outline,
            // The groups of the damaged store are unknown. If every group counted as lost forever,
            // such hosts could never bootstrap a new group.
            is_substitute: self.shared.is_substitute
                && (self.id == LogId::FIRST || self.shared.is_new),
            warnings: Vec::new(),
        })
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.check()?;
        if let Some(what) = rejection_reason(&batch) {
            self.is_poisoned = true;
            return Err(StorageError::Unsupported { what });
        }
        // An empty batch needs no write and no sync.
        let selection = if batch.is_empty() {
            None
        } else {
            self.id.selection()
        };
        self.shared
            .submit(selection, &batch, Waiter::Group(self.progress.clone(), seq));
        Ok(())
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        if self.progress.durable() == self.reported {
            self.progress.waker.register(cx.waker());
        }
        self.check()?;
        let durable = self.progress.durable();
        let reported = std::mem::replace(&mut self.reported, durable);
        match durable {
            Some(seq) if durable != reported => Poll::Ready(Ok(seq)),
            _ => Poll::Pending,
        }
    }

    fn room(&self) -> DiskSpace {
        self.shared.disk_space()
    }

    fn check_health(&self, findings: &mut Findings) {
        self.shared
            .log
            .resources
            .shared
            .check_health(self.id, findings);
    }

    fn needed_repair(&self) -> Repair {
        self.shared
            .log
            .resources
            .shared
            .damage
            .needed_repair(self.id)
    }

    fn stop_record(&self) -> Option<StopRecord> {
        self.stop_file()?.read()
    }

    fn set_stop_record(&mut self, record: Option<&StopRecord>) -> Option<String> {
        self.stop_file()?.set(record)
    }

    fn keep_note(&mut self, note: Note) {
        self.shared.log.keep_note_of(self.id, note);
    }

    fn peer_states(&self) -> Bytes {
        self.shared.log.resources.shared.notes.peer_states(self.id)
    }

    fn reader(&self) -> FileReader {
        FileReader {
            log: self.id,
            ..self.shared.log.reader()
        }
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        if self.id == LogId::FIRST {
            return self.shared.log.snapshots();
        }
        Box::new(GroupSnapshots::new(&self.shared, self.id))
    }
}

impl Drop for GroupLog {
    fn drop(&mut self) {
        self.progress.close();
    }
}

impl fmt::Debug for GroupLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupLog")
            .field("group", &self.id.group)
            .finish_non_exhaustive()
    }
}
