//! A thread for blocking file I/O, so that no async runtime waits for the disk.
//!
//! The thread is dedicated rather than taken from a runtime's blocking pool. The storage therefore
//! runs under any executor, and an exhausted pool never delays the log.
//!
//! A panic in a job becomes an error with the panic's message. The thread keeps running, and no
//! caller is left waiting.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;

use futures::channel::oneshot;
use quorate_consensus_api::StorageError;
use tracing::Span;

use crate::shared::Shared;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs sequentially in submission order. Clones share the thread, which exits when the last
/// clone is dropped.
#[derive(Clone)]
pub(crate) struct IoThread {
    /// Job queue of the thread. `None` runs each job immediately on the calling thread, for
    /// deterministic simulation.
    thread: Option<mpsc::Sender<Job>>,
    directory: Arc<Path>,
    shared: Arc<Shared>,
}

impl IoThread {
    /// Creates an instance that runs jobs on the calling thread. `directory` is only used in error
    /// messages.
    pub(crate) fn inline(directory: &Path, shared: &Arc<Shared>) -> Self {
        Self {
            thread: None,
            directory: directory.into(),
            shared: shared.clone(),
        }
    }

    /// Spawns a thread called `name` that runs the jobs.
    pub(crate) fn spawn(
        name: &str,
        directory: &Path,
        shared: &Arc<Shared>,
    ) -> Result<Self, StorageError> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let run = move || queue.into_iter().for_each(|job| job());
        let started = thread::Builder::new().name(name.to_owned()).spawn(run);
        started.map_err(StorageError::io("cannot start a thread for", directory))?;
        Ok(Self {
            thread: Some(jobs),
            ..Self::inline(directory, shared)
        })
    }

    pub(crate) const fn is_inline(&self) -> bool {
        self.thread.is_none()
    }

    fn submit(&self, job: impl FnOnce() + Send + 'static) {
        match &self.thread {
            None => job(),
            // The send cannot fail: the thread lives as long as any sender.
            Some(jobs) => {
                let span = Span::current();
                drop(jobs.send(Box::new(move || span.in_scope(job))));
            }
        }
    }

    /// Queues a job without waiting for it. If the job panics, the log fails.
    pub(crate) fn post(&self, job: impl FnOnce() + Send + 'static) {
        let directory = self.directory.clone();
        let shared = self.shared.clone();
        self.submit(move || {
            let done = catch_panic(&directory, || {
                job();
                Ok(())
            });
            if let Err(panic) = done {
                shared.fail(panic);
            }
        });
    }

    /// Runs a job and returns its result. A panic is returned as an error.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (response, result) = oneshot::channel();
        let directory = self.directory.clone();
        self.submit(move || {
            // The caller's future may have been dropped.
            let _ = response.send(catch_panic(&directory, job));
        });
        result.await.unwrap_or(Err(StorageError::Poisoned))
    }

    /// Blocks until all earlier jobs are done.
    pub(crate) fn drain(&self) {
        let (done, wait) = mpsc::channel();
        self.submit(move || {
            let _ = done.send(());
        });
        // An error means that the thread has exited, so no job is left.
        let _ = wait.recv();
    }
}

/// Runs `work`, and converts a panic into an error that names `directory` and the panic's message.
pub(crate) fn catch_panic<T>(
    directory: &Path,
    work: impl FnOnce() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<&str>().copied();
        let message = message.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        let message = format!(
            "{}; report this bug and restart the node",
            message.unwrap_or("unknown")
        );
        Err(StorageError::io("the storage panicked in", directory)(
            io::Error::other(message),
        ))
    })
}
