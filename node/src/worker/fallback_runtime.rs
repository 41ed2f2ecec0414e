//! [`FallbackRuntime`]: a second runtime for the snapshot storage, while a node's start blocks the
//! only thread of its own runtime.

use std::cell::OnceCell;
use std::future::Future;
use std::time::Duration;
use std::{io, thread};

use quorate_consensus_api::Failure;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::worker::block_on::{block_on, block_on_timeout};

/// Timeout for the storage on the blocked runtime. After it, the operation is repeated on the
/// fallback runtime.
const TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout for the storage on the fallback runtime. A storage that needs a task of the blocked
/// runtime never responds.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// Waits for a snapshot storage while a node starts. Starting is synchronous, and blocks the
/// calling thread. On a single-threaded runtime, no timer fires and no socket is polled meanwhile.
pub(crate) struct FallbackRuntime {
    /// Whether the start may block the only worker thread of the node's runtime.
    is_needed: bool,
    started: OnceCell<Started>,
}

/// A running fallback runtime.
struct Started {
    runtime: Handle,
    /// Dropping this sender shuts the runtime down.
    _needed: oneshot::Sender<()>,
}

impl FallbackRuntime {
    /// Returns a fallback for a node that starts on `runtime`. It is used only if `runtime` has a
    /// single worker thread.
    pub(crate) fn at_start(runtime: &Handle) -> Self {
        Self {
            is_needed: runtime.metrics().num_workers() < 2,
            started: OnceCell::new(),
        }
    }

    /// Returns a fallback that never starts a runtime, for threads outside a runtime.
    pub(crate) const fn not_needed() -> Self {
        Self {
            is_needed: false,
            started: OnceCell::new(),
        }
    }

    /// Blocks on the future that `operation` returns. `operation` may be called twice.
    ///
    /// # Errors
    /// [`Failure`] if the storage does not respond within the timeout.
    pub(crate) fn wait<F: Future>(&self, operation: impl Fn() -> F) -> Result<F::Output, Failure> {
        if !self.is_needed {
            return Ok(block_on(operation()));
        }
        if self.started.get().is_none()
            && let Some(output) = block_on_timeout(operation(), TIMEOUT)
        {
            return Ok(output);
        }
        self.within(|| block_on_timeout(operation(), TIMEOUT_MAX))?
            .ok_or_else(|| Failure(STORAGE_TIMED_OUT.to_owned()))
    }

    /// Runs `work`, which blocks on the storage and cannot be repeated, in the context of the
    /// fallback runtime.
    ///
    /// # Errors
    /// [`Failure`] if the fallback runtime cannot be started.
    pub(crate) fn within<T>(&self, work: impl FnOnce() -> T) -> Result<T, Failure> {
        if !self.is_needed {
            return Ok(work());
        }
        if self.started.get().is_none() {
            tracing::debug!(
                "the snapshot storage runs on a fallback runtime, because the node's runtime has no other thread"
            );
            let started = Started::new()
                .map_err(|error| Failure(format!("there is no runtime for it: {error}")));
            let _ = self.started.set(started?);
        }
        let _guard = self.started.get().map(|started| started.runtime.enter());
        Ok(work())
    }
}

const STORAGE_TIMED_OUT: &str = "the snapshot storage did not respond within 5 minutes; if it waits for a task of the runtime whose only \
                     thread starts this node, start the node on a runtime of several threads";

impl Started {
    fn new() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (needed, ended) = oneshot::channel::<()>();
        let run = move || {
            let _ = runtime.block_on(ended);
            runtime.shutdown_background();
        };
        thread::Builder::new()
            .name("quorate-start".to_owned())
            .spawn(run)?;
        Ok(Self {
            runtime: handle,
            _needed: needed,
        })
    }
}
