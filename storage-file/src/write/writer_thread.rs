//! [`WriterThread`]: runs the [`Writer`] on a dedicated thread, or on a caller's thread.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use quorate_consensus_api::StorageError;
use quorate_lock::lock;
use tracing::Span;

use crate::io_thread::catch_panic;
use crate::shared::Shared;
use crate::write::queue::{Queue, WakeReason};
use crate::write::writer::{EndMarker, Writer};

/// Time without batches after which the log counts as idle and writes an end marker, which confirms
/// all earlier batches as durable.
const IDLE_AFTER: Duration = Duration::from_millis(20);
/// Retry interval on a full disk.
const FULL_DISK_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which groups are asked for a snapshot again on a full disk. A group may not have
/// been running, or its snapshot may have failed.
const REPLAN_INTERVAL: Duration = Duration::from_secs(1);

/// Owner of the [`Writer`] and, except in inline mode, of the thread that runs it.
pub(crate) struct WriterThread {
    cell: Arc<WriterCell>,
    /// `None` in inline mode, where the polling thread does all file I/O.
    thread: Option<thread::JoinHandle<()>>,
}

/// The writer behind a mutex, so that the writer thread and callers can both use it.
struct WriterCell {
    directory: PathBuf,
    writer: Mutex<Writer>,
    queue: Arc<Queue>,
    shared: Arc<Shared>,
}

impl WriterThread {
    /// Creates an instance without a thread. Batches are written only by [`write`](Self::write).
    pub(crate) fn inline(writer: Writer, queue: &Arc<Queue>, shared: &Arc<Shared>) -> Self {
        let directory = writer.directory_path().to_owned();
        let cell = WriterCell {
            directory,
            writer: Mutex::new(writer),
            queue: queue.clone(),
            shared: shared.clone(),
        };
        Self {
            cell: Arc::new(cell),
            thread: None,
        }
    }

    /// Spawns the thread that writes every queued batch.
    pub(crate) fn spawn(
        writer: Writer,
        queue: &Arc<Queue>,
        shared: &Arc<Shared>,
    ) -> Result<Self, StorageError> {
        let path = writer.directory_path().to_owned();
        let mut this = Self::inline(writer, queue, shared);
        let cell = this.cell.clone();
        let span = Span::current();
        let run = move || {
            let _entered = span.entered();
            let fail_on_exit = FailOnDrop(cell.shared.clone());
            cell.run_loop();
            drop(fail_on_exit);
        };
        let started = thread::Builder::new()
            .name("quorate-log".to_owned())
            .spawn(run);
        this.thread = Some(started.map_err(StorageError::io("cannot start a thread for", path))?);
        Ok(this)
    }

    /// Returns whether batches are written only when [`write`](Self::write) is called.
    pub(crate) const fn is_inline(&self) -> bool {
        self.thread.is_none()
    }

    /// Writes the queued batches on the calling thread, after the writer thread has finished its
    /// current work.
    pub(crate) fn write(&self) {
        self.cell.with_writer(|cell, writer| {
            let has_work = !writer.group().is_done() || !cell.queue.is_empty();
            if has_work && writer.is_full() {
                writer.request_whole_spare();
            }
            writer.retry_pending_write()?;
            cell.write(writer)
        });
    }

    /// Writes the queued batches on the calling thread, and wakes the writer thread only if it must
    /// schedule the end marker.
    pub(crate) fn write_on_caller(&self) {
        self.write();
        self.cell.queue.wake_for_deadline();
    }

    /// Sleeps for the retry interval of a full disk.
    pub(crate) fn wait_for_space() {
        thread::sleep(FULL_DISK_RETRY_INTERVAL);
    }
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.cell.queue.close();
            // The thread has already recorded any failure.
            drop(thread.join());
        } else {
            self.cell.with_writer(|cell, writer| {
                cell.write(writer)?;
                writer.close()
            });
        }
    }
}

impl WriterCell {
    /// Runs `work` with the writer locked. Returns `None` if `work` fails or the log has failed
    /// earlier. Nothing is written after a failure.
    fn with_writer<T>(
        &self,
        work: impl FnOnce(&Self, &mut Writer) -> Result<T, StorageError>,
    ) -> Option<T> {
        let mut writer = lock(&self.writer);
        if self.shared.is_failed() {
            return None;
        }
        // A panic leaves the writer in an unknown state, so it fails the log like an I/O error.
        let done = catch_panic(&self.directory, || work(self, &mut writer));
        match done {
            Ok(result) => Some(result),
            Err(error) => {
                self.shared.fail(error);
                None
            }
        }
    }

    /// Writes the queued batches until the disk is full, and reports them as durable.
    fn write(&self, writer: &mut Writer) -> Result<(), StorageError> {
        // Alternate between submitted batches and entries that are copied forward, so that neither
        // starves.
        let mut has_copied = false;
        loop {
            writer.evict_damaged()?;
            if !has_copied && writer.group().is_done() && writer.copy_forward()? {
                has_copied = true;
            } else if self.queue.refill(writer.group()) {
                has_copied = false;
            } else if writer.copy_forward()? {
                // No batch is queued, so copying continues.
                has_copied = true;
            } else {
                break;
            }
            if let Some(durable) = writer.write()? {
                self.shared.publish_durable(durable);
            }
            writer.free_compacted()?;
            if !writer.group().is_done() {
                break;
            }
        }
        Ok(())
    }

    /// Main loop of the writer thread: writes and syncs all queued batches, and reports them as
    /// durable. The next batches queue up during the sync, so group commit needs no timer.
    fn run_loop(&self) -> Option<()> {
        let mut planned_at = Instant::now();
        loop {
            let (timeout, has_space) = self.with_writer(|_, writer| {
                let timeouts = [idle_timeout(writer), writer.notes_due_in()];
                Ok((
                    timeouts.into_iter().flatten().min(),
                    writer.group().is_done(),
                ))
            })?;
            let reason = self.queue.wait(timeout, has_space);
            self.with_writer(|_, writer| {
                if writer.is_full() && planned_at.elapsed() >= REPLAN_INTERVAL {
                    planned_at = Instant::now();
                    writer.plan_again_if_full();
                }
                self.write(writer)?;
                if writer.notes_due_in() == Some(Duration::ZERO) {
                    writer.write_notes();
                }
                match reason {
                    WakeReason::Batches => {
                        // The copy guard is the file that detects a restored copy of the directory.
                        writer.renew_copy_guard_if_due();
                        Ok(())
                    }
                    WakeReason::Deadline => do_idle_work(writer),
                    WakeReason::End => writer.close(),
                }
            })?;
            if reason == WakeReason::End {
                return Some(());
            }
        }
    }
}

/// Returns how long the writer thread may wait for batches before idle work is due.
fn idle_timeout(writer: &mut Writer) -> Option<Duration> {
    let waits_for_space = writer.is_full() || !writer.group().is_done();
    if let Some(unmarked) = writer.unmarked_for() {
        return Some(IDLE_AFTER.saturating_sub(unmarked));
    }
    if waits_for_space {
        return Some(FULL_DISK_RETRY_INTERVAL);
    }
    // A write on a caller's thread does not interrupt a wait with a timeout, and needs its end
    // marker in time.
    let remaining = writer.startup_remaining()?;
    Some(remaining.min(IDLE_AFTER))
}

/// Retries writes on a full disk, ends the startup phase, and writes the idle end marker when due.
fn do_idle_work(writer: &mut Writer) -> Result<(), StorageError> {
    if writer.is_full() {
        writer.request_whole_spare();
    }
    writer.end_startup_if_due();
    writer.retry_pending_write()?;
    if writer
        .unmarked_for()
        .is_some_and(|unmarked| unmarked >= IDLE_AFTER)
    {
        writer.write_end_marker(EndMarker::Idle)?;
    }
    Ok(())
}

/// Guard that fails the log when the writer thread exits for any reason, so that no caller waits
/// forever. After a regular exit no callers are left.
struct FailOnDrop(Arc<Shared>);

impl Drop for FailOnDrop {
    fn drop(&mut self) {
        self.0.fail(StorageError::Poisoned);
    }
}
