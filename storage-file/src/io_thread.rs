//! A thread for blocking file work, so that no runtime ever waits for a disk.
//!
//! It is a thread of its own, not part of a runtime's blocking pool. So the store runs under any executor, and a full pool never delays a
//! node's log.
//!
//! A panic does not end the thread and leaves no caller waiting: it becomes an error with the panic's message.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;

use consensus_api::StorageError;
use futures::channel::oneshot;
use tracing::Span;

use crate::shared::Shared;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs one after the other, in order. Clones share the thread, which ends with the last of them.
#[derive(Clone)]
pub(crate) struct IoThread {
    /// `None` to run each job at once in the caller's thread: for simulation, which allows no concurrency.
    thread: Option<mpsc::Sender<Job>>,
    folder: Arc<Path>,
    shared: Arc<Shared>,
}

impl IoThread {
    /// Runs jobs on the calling thread, for the log in `folder`.
    pub(crate) fn inline(folder: &Path, shared: &Arc<Shared>) -> Self {
        Self { thread: None, folder: folder.into(), shared: shared.clone() }
    }

    /// Runs jobs on a thread of its own.
    pub(crate) fn spawn(name: &str, folder: &Path, shared: &Arc<Shared>) -> Result<Self, StorageError> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let run = move || queue.into_iter().for_each(|job| job());
        let started = thread::Builder::new().name(name.to_owned()).spawn(run);
        started.map_err(StorageError::io("cannot start a thread for", folder))?;
        Ok(Self { thread: Some(jobs), ..Self::inline(folder, shared) })
    }

    pub(crate) const fn is_inline(&self) -> bool {
        self.thread.is_none()
    }

    fn hand_over(&self, job: impl FnOnce() + Send + 'static) {
        match &self.thread {
            None => job(),
            // The thread lives as long as any `IoThread` that can send to it.
            Some(jobs) => {
                let span = Span::current();
                drop(jobs.send(Box::new(move || span.in_scope(job))));
            }
        }
    }

    /// Runs a job without waiting for it. The log depends on it all the same, and fails if the job panics.
    pub(crate) fn post(&self, job: impl FnOnce() + Send + 'static) {
        let (folder, shared) = (self.folder.clone(), self.shared.clone());
        self.hand_over(move || {
            let done = guard(&folder, || {
                job();
                Ok(())
            });
            done.unwrap_or_else(|panic| shared.fail(panic));
        });
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (answer, result) = oneshot::channel();
        let folder = self.folder.clone();
        self.hand_over(move || {
            // The caller may have been dropped.
            let _ = answer.send(guard(&folder, job));
        });
        result.await.unwrap_or(Err(StorageError::Poisoned))
    }

    /// Blocks until all earlier jobs are done.
    pub(crate) fn drain(&self) {
        let (done, wait) = mpsc::channel();
        self.hand_over(move || {
            let _ = done.send(());
        });
        // An error means that the thread has ended, and with it all jobs.
        let _ = wait.recv();
    }
}

/// Does some work on the log in `folder`. A panic becomes an error with the panic's message.
pub(crate) fn guard<T>(
    folder: &Path,
    work: impl FnOnce() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<&str>().copied();
        let message = message.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        let message = format!(
            "{}; that is a bug, so report it, and start the node again",
            message.unwrap_or("unknown")
        );
        Err(StorageError::io("the storage panicked while it worked in", folder)(io::Error::other(message)))
    })
}
