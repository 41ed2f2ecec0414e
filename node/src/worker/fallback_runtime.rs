//! [`FallbackRuntime`]: a second runtime for what a start waits for, while the start blocks the only thread of the node's own runtime.

use std::cell::OnceCell;
use std::future::Future;
use std::time::Duration;
use std::{io, thread};

use consensus_api::Failure;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::worker::block_on::{block_on, block_on_timeout};

/// How long a start waits for a storage that may need this very thread, before it asks again on another runtime.
const TIMEOUT: Duration = Duration::from_millis(250);
/// How long it waits there. A storage that needs a task of the blocked runtime never answers.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// Waits for a snapshot storage while a node starts. A start is not async: it blocks the thread that it is called on. On a runtime without
/// another thread no timer fires meanwhile, and no socket is read.
pub(crate) struct FallbackRuntime {
    is_needed: bool,
    started: OnceCell<Started>,
}

struct Started {
    runtime: Handle,
    /// Ends the runtime when it goes.
    _needed: oneshot::Sender<()>,
}

impl FallbackRuntime {
    /// For a node that starts on this runtime.
    pub(crate) fn at_start(runtime: &Handle) -> Self {
        Self { is_needed: runtime.metrics().num_workers() < 2, started: OnceCell::new() }
    }

    /// For a thread that belongs to no runtime.
    pub(crate) const fn not_needed() -> Self {
        Self { is_needed: false, started: OnceCell::new() }
    }

    /// Waits for the future that `ask` returns. `ask` may be called twice.
    ///
    /// # Errors
    /// [`Failure`] when the storage does not answer while this thread waits.
    pub(crate) fn wait<F: Future>(&self, ask: impl Fn() -> F) -> Result<F::Output, Failure> {
        if !self.is_needed {
            return Ok(block_on(ask()));
        }
        if self.started.get().is_none()
            && let Some(answer) = block_on_timeout(ask(), TIMEOUT)
        {
            return Ok(answer);
        }
        self.within(|| block_on_timeout(ask(), TIMEOUT_MAX))?.ok_or_else(|| Failure(NEVER.to_owned()))
    }

    /// Runs work that waits for the storage, and cannot be repeated.
    ///
    /// # Errors
    /// [`Failure`] when the system grants no other runtime for it.
    pub(crate) fn within<T>(&self, work: impl FnOnce() -> T) -> Result<T, Failure> {
        if !self.is_needed {
            return Ok(work());
        }
        if self.started.get().is_none() {
            tracing::debug!(
                "the snapshot storage is waited for on a runtime of its own, for this one has no other thread"
            );
            let started =
                Started::new().map_err(|error| Failure(format!("there is no runtime for it: {error}")));
            let _ = self.started.set(started?);
        }
        let _within = self.started.get().map(|started| started.runtime.enter());
        Ok(work())
    }
}

const NEVER: &str = "the snapshot storage did not answer within five minutes; if it waits for a task of the runtime whose only \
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
        thread::Builder::new().name("quorate-start".to_owned()).spawn(run)?;
        Ok(Self { runtime: handle, _needed: needed })
    }
}
