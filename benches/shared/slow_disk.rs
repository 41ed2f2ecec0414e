//! [`SlowDisk`]: a log whose syncs can be slowed down.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use quorate::FileLog;
use quorate::engine::{Batch, WriteSeq};
use quorate::storage::{DiskSpace, Identity, LogStorage, Recovered, SnapshotStorage, StorageError};
use tokio::time::{Sleep, sleep_until};

/// How slow a disk is. Clones speak of the same disk.
#[derive(Clone, Default)]
pub struct Slowness(Arc<Mutex<Settings>>);

#[derive(Clone, Copy, Default)]
struct Settings {
    delay: Duration,
    stalled_until: Option<Instant>,
}

impl Slowness {
    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Every sync takes this much longer from now on.
    pub fn delay(&self, delay: Duration) {
        self.settings().delay = delay;
    }

    /// No sync comes to its end within this time.
    pub fn stall(&self, time: Duration) {
        self.settings().stalled_until = Some(Instant::now() + time);
    }

    /// When a sync that has just ended is to be reported, if not now.
    fn late(&self) -> Option<Instant> {
        let (now, settings) = (Instant::now(), *self.settings());
        let due = (now + settings.delay).max(settings.stalled_until.unwrap_or(now));
        (due > now).then_some(due)
    }
}

/// Reports syncs later than they happen, one after the other; those that end meanwhile are reported together
/// with the next. To a node that is a slower disk.
pub struct SlowDisk {
    inner: FileLog,
    slowness: Slowness,
    late: Option<(WriteSeq, Pin<Box<Sleep>>)>,
}

impl SlowDisk {
    /// That log, as slow as `slowness` says.
    pub fn new(inner: FileLog, slowness: Slowness) -> Self {
        Self { inner, slowness, late: None }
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
            if let Some((seq, sleep)) = &mut self.late {
                let seq = *seq;
                std::task::ready!(sleep.as_mut().poll(cx));
                self.late = None;
                return Poll::Ready(Ok(seq));
            }
            let seq = std::task::ready!(self.inner.poll_durable(cx))?;
            match self.slowness.late() {
                None => return Poll::Ready(Ok(seq)),
                Some(due) => self.late = Some((seq, Box::pin(sleep_until(due.into())))),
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
