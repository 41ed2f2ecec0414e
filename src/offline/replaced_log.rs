//! [`ReplacedLog`]: an empty log in place of the log of one group of a stopped host.

use std::future::poll_fn;
use std::task::{Context, Poll};

use quorate_consensus_api::{
    Batch, GroupId, GroupStorage, Identity, LogStorage, Recovered, SnapshotStorage, StorageError,
    WriteSeq,
};
use quorate_node::internal::block_on;
use quorate_storage_file::{FileReader, GroupLog, SharedFileLog};

/// The new log of a group. It does the work of the shared storage, as a running host would.
pub(super) struct ReplacedLog {
    log: GroupLog,
    storage: SharedFileLog,
}

impl ReplacedLog {
    /// Removes the log of `group` durably, and opens a new log for the group. Blocks.
    pub(super) fn new(
        mut storage: SharedFileLog,
        host: &Identity,
        group: GroupId,
    ) -> Result<Self, StorageError> {
        storage.attach(host)?;
        let mut removal = storage.remove(group);
        block_on(poll_fn(|cx| {
            storage.poll_work(cx, &mut Vec::new())?;
            removal.as_mut().poll(cx)
        }))?;
        let mut log = storage.log(group)?;
        log.set_stop_record(None);
        Ok(Self { log, storage })
    }
}

impl LogStorage for ReplacedLog {
    type Reader = FileReader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.log.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.log.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        self.storage.poll_work(cx, &mut Vec::new())?;
        self.log.poll_durable(cx)
    }

    fn reader(&self) -> FileReader {
        self.log.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.log.snapshots()
    }
}
