//! [`SlowDisk`]: a log whose syncs can be slowed down.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use quorate::FileLog;
use quorate::engine::{Batch, WriteSeq};
use quorate::storage::{DiskSpace, Identity, LogStorage, Recovered, SnapshotStorage, StorageError};
use tokio::time::{Sleep, sleep_until};

/// A handle that injects delays and stalls into a [`SlowDisk`]. Clones control the same disk.
#[derive(Clone, Default)]
pub struct DiskFaults(Arc<Mutex<Settings>>);

#[derive(Clone, Copy, Default)]
struct Settings {
    delay: Duration,
    stalled_until: Option<Instant>,
}

impl DiskFaults {
    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds `delay` to every sync from now on.
    pub fn delay(&self, delay: Duration) {
        self.settings().delay = delay;
    }

    /// Blocks the completion of all syncs for `time`.
    pub fn stall(&self, time: Duration) {
        self.settings().stalled_until = Some(Instant::now() + time);
    }

    /// Returns when to report a sync that has just completed, or `None` to report it at once.
    fn report_time(&self) -> Option<Instant> {
        let now = Instant::now();
        let settings = *self.settings();
        let due = (now + settings.delay).max(settings.stalled_until.unwrap_or(now));
        (due > now).then_some(due)
    }
}

/// A [`FileLog`] that simulates a slow disk by reporting syncs late, in order. Syncs that complete
/// during a delay are reported together with the next sync.
pub struct SlowDisk {
    inner: FileLog,
    faults: DiskFaults,
    delayed: Option<(WriteSeq, Pin<Box<Sleep>>)>,
}

impl SlowDisk {
    /// Wraps `inner`, with the delays that `faults` sets.
    pub fn new(inner: FileLog, faults: DiskFaults) -> Self {
        Self {
            inner,
            faults,
            delayed: None,
        }
    }
}

impl LogStorage for SlowDisk {
    type Reader = <FileLog as LogStorage>::Reader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.inner.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.inner.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        loop {
            if let Some((seq, sleep)) = &mut self.delayed {
                let seq = *seq;
                std::task::ready!(sleep.as_mut().poll(cx));
                self.delayed = None;
                return Poll::Ready(Ok(seq));
            }
            let seq = std::task::ready!(self.inner.poll_durable(cx))?;
            match self.faults.report_time() {
                None => return Poll::Ready(Ok(seq)),
                Some(due) => self.delayed = Some((seq, Box::pin(sleep_until(due.into())))),
            }
        }
    }

    fn reader(&self) -> Self::Reader {
        self.inner.reader()
    }

    fn room(&self) -> DiskSpace {
        self.inner.room()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.inner.snapshots()
    }
}
