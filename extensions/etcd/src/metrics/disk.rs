//! [`MeteredLog`]: a log storage that measures the time until each write is durable.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use quorate::health::Findings;
use quorate::storage::{
    Batch, DiskSpace, Identity, LogStorage, Note, Recovered, Repair, SnapshotStorage, StopRecord,
    StorageError, WriteSeq,
};
use quorate_lock::lock;
use quorate_node::internal::{Buckets, Histogram};

/// etcd's buckets for syncs and commits, in seconds.
pub(super) static SYNC_BUCKETS: Buckets<14> = [
    0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096,
    8.192,
];

/// The durations of syncs, in [`SYNC_BUCKETS`].
pub(super) type SyncHistogram = Histogram<14>;

/// Forwards every call to `log`, and records the duration of each sync.
pub(super) struct MeteredLog<L> {
    log: L,
    syncs: Arc<Mutex<SyncHistogram>>,
    /// The writes in flight with their submission times, oldest first.
    in_flight: VecDeque<(WriteSeq, Instant)>,
    /// The end of the last sync. A write that was submitted earlier has waited for that sync, and
    /// the wait does not count.
    last_sync_at: Instant,
}

impl<L> MeteredLog<L> {
    pub(super) fn new(log: L, syncs: Arc<Mutex<SyncHistogram>>) -> Self {
        Self {
            log,
            syncs,
            in_flight: VecDeque::new(),
            last_sync_at: Instant::now(),
        }
    }
}

#[warn(
    clippy::missing_trait_methods,
    reason = "a default method would hide the method of the wrapped value"
)]
impl<L: LogStorage> LogStorage for MeteredLog<L> {
    type Reader = L::Reader;

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.in_flight.push_back((seq, Instant::now()));
        self.log.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let durable = ready!(self.log.poll_durable(cx))?;
        let ended = self.in_flight.partition_point(|(seq, _)| *seq <= durable);
        if let Some((_, submitted_at)) = self.in_flight.drain(..ended).next() {
            let now = Instant::now();
            lock(&self.syncs).record(now.duration_since(submitted_at.max(self.last_sync_at)));
            self.last_sync_at = now;
        }
        Poll::Ready(Ok(durable))
    }

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.log.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.log.attach(identity)
    }

    fn keep_note(&mut self, note: Note) {
        self.log.keep_note(note);
    }

    fn peer_states(&self) -> Bytes {
        self.log.peer_states()
    }

    fn room(&self) -> DiskSpace {
        self.log.room()
    }

    fn check_health(&self, findings: &mut Findings) {
        self.log.check_health(findings);
    }

    fn needed_repair(&self) -> Repair {
        self.log.needed_repair()
    }

    fn stop_record(&self) -> Option<StopRecord> {
        self.log.stop_record()
    }

    fn set_stop_record(&mut self, record: Option<&StopRecord>) -> Option<String> {
        self.log.set_stop_record(record)
    }

    fn reader(&self) -> Self::Reader {
        self.log.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.log.snapshots()
    }
}
