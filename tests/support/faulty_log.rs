//! [`FaultyLog`]: a log whose disk fills up, hangs or panics on demand.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};

use quorate::health::{DiskUsage, Findings};
use quorate::local::MemoryLog;
use quorate::storage::{
    Batch, DiskSpace, Identity, LogStorage, Recovered, SnapshotStorage, StorageError, WriteSeq,
};

use crate::wait::Wait;

/// The switches of a [`FaultyLog`].
#[derive(Default)]
pub struct DiskFaults {
    /// The used share of the disk, which has 1000 MiB.
    pub used_percent: AtomicU64,
    /// Whether no write becomes durable.
    pub is_hung: AtomicBool,
    /// Whether a write panics.
    pub panics: AtomicBool,
}

/// A log, by default in memory, with the faults of its disk.
pub struct FaultyLog<L = MemoryLog>(pub L, pub Arc<DiskFaults>);

impl<L: LogStorage> LogStorage for FaultyLog<L> {
    type Reader = L::Reader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.0.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        assert!(!self.1.panics.load(Relaxed), "the disk has failed");
        self.0.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        if !self.1.is_hung.load(Relaxed) {
            return self.0.poll_durable(cx);
        }
        let waker = cx.waker().clone();
        tokio::spawn(async move {
            tokio::time::sleep(Wait::DEFAULT.interval).await;
            waker.wake();
        });
        Poll::Pending
    }

    fn room(&self) -> DiskSpace {
        if self.1.used_percent.load(Relaxed) == 100 {
            DiskSpace::Low
        } else {
            DiskSpace::Enough
        }
    }

    fn check_health(&self, findings: &mut Findings) {
        let free_bytes = (100 - self.1.used_percent.load(Relaxed)) * (10 << 20);
        findings.disk = Some(DiskUsage {
            data_bytes: 0,
            free_bytes,
            capacity_bytes: 1000 << 20,
        });
    }

    fn reader(&self) -> Self::Reader {
        self.0.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.0.snapshots()
    }
}
