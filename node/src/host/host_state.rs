//! [`HostState`]: the state that a host's task shares with its handles.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use quorate_consensus_api::StopCause;
use quorate_lock::lock;
use quorate_replica::internal::Warnings;

use crate::host::shared::HostShared;
use crate::host::storage::AnyStorage;

/// The storage, the warnings and the shutdown state of a host.
pub(crate) struct HostState {
    pub(crate) shared: Arc<HostShared>,
    /// The host's storage. `None` once it is closed.
    pub(crate) storage: Mutex<Option<AnyStorage>>,
    warnings: Mutex<Warnings>,
    /// Whether all handles are dropped.
    pub(crate) is_abandoned: AtomicBool,
}

impl HostState {
    pub(crate) fn new(shared: Arc<HostShared>, storage: AnyStorage) -> Self {
        Self {
            shared,
            storage: Mutex::new(Some(storage)),
            warnings: Mutex::default(),
            is_abandoned: AtomicBool::new(false),
        }
    }

    pub(crate) fn warn(&self, warning: &str) {
        let mut warnings = lock(&self.warnings);
        warnings.now = self.shared.clock.now();
        warnings.warn(self.shared.settings.node, warning);
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        lock(&self.warnings).texts().to_vec()
    }

    /// Returns `Ready` once the host can end. Registers the task's waker for outgoing frames, and
    /// for events that may end the host.
    pub(crate) fn poll_end(&self, cx: &Context<'_>) -> Poll<()> {
        let shared = &self.shared;
        lock(&shared.peers)
            .waker
            .get_or_insert_with(|| cx.waker().clone());
        let is_stopped = shared.stopped.get().is_some();
        if !is_stopped && !self.is_abandoned.load(Ordering::Acquire) {
            return Poll::Pending; // the common case
        }
        let is_used = lock(&shared.mailboxes)
            .values()
            .any(|mailbox| !is_stopped || mailbox.is_replica());
        if is_used {
            return Poll::Pending;
        }
        self.stop(StopCause::ShutDown);
        Poll::Ready(())
    }

    /// Marks the host as stopped. No group can start afterwards, and the host's task stops the
    /// running groups.
    pub(crate) fn stop(&self, cause: StopCause) {
        // Hold the lock, so that a group which starts concurrently is either rejected or stopped.
        let mailboxes = lock(&self.shared.mailboxes);
        let is_first = self.shared.stopped.set(cause.clone()).is_ok();
        drop(mailboxes);
        if is_first && let StopCause::Failed(message) = cause {
            tracing::error!("the host stops: {message}");
        }
        self.shared.wake_task();
    }
}
