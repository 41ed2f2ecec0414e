//! The writer thread: writes the queued batches, in its own thread or in that of a waiting owner.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use consensus_api::StorageError;
use tracing::Span;

use crate::io_thread::guard;
use crate::queue::{News, Queue};
use crate::shared::{Shared, lock};
use crate::writer::{Mark, Writer};

/// The log is idle after this long without batches, and its end is marked.
const IDLE: Duration = Duration::from_millis(20);
/// The retry interval on a full disk.
const FULL: Duration = Duration::from_millis(100);
/// On a full disk, groups are asked for a snapshot again after so long: one may not have run yet, or its snapshot has failed.
const PLAN_AGAIN: Duration = Duration::from_secs(1);

/// Owns the writer, and the log's thread if there is one.
pub(crate) struct WriterThread {
    cell: Arc<WriterCell>,
    /// `None` if the polling thread does all file work.
    thread: Option<thread::JoinHandle<()>>,
}

/// The writer, used by one thread at a time.
struct WriterCell {
    folder: PathBuf,
    writer: Mutex<Writer>,
    queue: Arc<Queue>,
    shared: Arc<Shared>,
}

impl WriterThread {
    /// Without a thread: [`write`](Self::write) does all the work.
    pub(crate) fn inline(writer: Writer, queue: &Arc<Queue>, shared: &Arc<Shared>) -> Self {
        let folder = writer.folder().to_owned();
        let cell =
            WriterCell { folder, writer: Mutex::new(writer), queue: queue.clone(), shared: shared.clone() };
        Self { cell: Arc::new(cell), thread: None }
    }

    /// With a thread, which writes every queued batch.
    pub(crate) fn spawn(
        writer: Writer,
        queue: &Arc<Queue>,
        shared: &Arc<Shared>,
    ) -> Result<Self, StorageError> {
        let path = writer.folder().to_owned();
        let mut drive = Self::inline(writer, queue, shared);
        let cell = drive.cell.clone();
        let span = Span::current();
        let run = move || {
            let _of_the_node = span.entered();
            let ends = FailsWhenDropped(cell.shared.clone());
            cell.serve();
            drop(ends);
        };
        let started = thread::Builder::new().name("quorate-log".to_owned()).spawn(run);
        drive.thread = Some(started.map_err(StorageError::io("cannot start a thread for", path))?);
        Ok(drive)
    }

    /// Whether batches are written only when [`write`](Self::write) is called.
    pub(crate) const fn is_inline(&self) -> bool {
        self.thread.is_none()
    }

    /// Writes the queued batches in this thread, after the log's thread has finished its current work.
    pub(crate) fn write(&self) {
        self.cell.work(|cell, writer| {
            let has_work = !writer.group().is_done() || !cell.queue.is_empty();
            if has_work && writer.is_full() {
                writer.request_room();
            }
            writer.catch_up()?;
            cell.write(writer)
        });
    }

    /// Like [`write`](Self::write), while there is a thread, which need not wake up for it.
    pub(crate) fn write_beside_thread(&self) {
        self.write();
        self.cell.queue.wake_for_deadline();
    }

    /// Waits before a full disk is tried again.
    pub(crate) fn wait_for_room() {
        thread::sleep(FULL);
    }
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.cell.queue.end();
            // The thread has recorded any failure.
            drop(thread.join());
        } else {
            self.cell.work(|cell, writer| {
                cell.write(writer)?;
                writer.close()
            });
        }
    }
}

impl WriterCell {
    /// Does some work with the writer. `None` if that fails, or if the log has failed before: then nothing is written any more.
    fn work<T>(&self, work: impl FnOnce(&Self, &mut Writer) -> Result<T, StorageError>) -> Option<T> {
        let mut writer = lock(&self.writer);
        if self.shared.is_failed() {
            return None;
        }
        // A panic leaves the writer in an unknown state, so it counts as a failure, after which the writer is not used again.
        let done = guard(&self.folder, || work(self, &mut writer));
        done.map_err(|error| self.shared.fail(error)).ok()
    }

    /// Writes the queued batches, as far as there is space, and reports them as durable.
    fn write(&self, writer: &mut Writer) -> Result<(), StorageError> {
        // Submitted batches and copies take turns, so that neither starves.
        let mut has_copied = false;
        loop {
            let copies_first = !has_copied && writer.group().is_done() && writer.copy_forward()?;
            has_copied = copies_first || !self.queue.refill(writer.group());
            if has_copied && !copies_first && !writer.copy_forward()? {
                break;
            }
            if let Some(durable) = writer.write()? {
                self.shared.publish(durable);
            }
            writer.free_compacted()?;
            if !writer.group().is_done() {
                break;
            }
        }
        Ok(())
    }

    /// The log's thread: takes all queued batches, writes and syncs them, and reports them. During a sync the next batches queue up;
    /// there is no timer in the path of a write.
    fn serve(&self) -> Option<()> {
        let mut planned = Instant::now();
        loop {
            let (patience, has_room) =
                self.work(|_, writer| Ok((patience(writer), writer.group().is_done())))?;
            let news = self.queue.wait(patience, has_room);
            self.work(|_, writer| {
                if writer.is_full() && planned.elapsed() >= PLAN_AGAIN {
                    planned = Instant::now();
                    writer.plan_again_if_full();
                }
                self.write(writer)?;
                match news {
                    News::Batches => {
                        writer.outdate_copies();
                        Ok(())
                    }
                    News::Deadline => rest(writer),
                    News::End => writer.close(),
                }
            })?;
            if news == News::End {
                return Some(());
            }
        }
    }
}

/// How long to wait for batches before there is other work to do.
fn patience(writer: &mut Writer) -> Option<Duration> {
    let waits_for_room = writer.is_full() || !writer.group().is_done();
    let unmarked = writer.unmarked_for().map(|unmarked| IDLE.saturating_sub(unmarked));
    unmarked.or_else(|| waits_for_room.then_some(FULL)).or_else(|| writer.rest_of_start())
}

/// Work for idle times.
fn rest(writer: &mut Writer) -> Result<(), StorageError> {
    if writer.is_full() {
        writer.request_room();
    }
    writer.end_start_if_due();
    writer.catch_up()?;
    if writer.unmarked_for().is_some_and(|unmarked| unmarked >= IDLE) {
        writer.mark(Mark::Idle)?;
    }
    Ok(())
}

/// When the log's thread ends for whatever reason, the log counts as failed, so that no caller waits for ever. After a regular end there
/// are no callers left.
struct FailsWhenDropped(Arc<Shared>);

impl Drop for FailsWhenDropped {
    fn drop(&mut self) {
        self.0.fail(StorageError::Poisoned);
    }
}
