//! [`HostState`]: the state that a host's task shares with its handles.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use crate::host::shared::Exchange;
use crate::host::storage::AnyStorage;
use crate::lock::lock;
use replica::Notes;
use replica::{RUNTIME_GONE, SHUT_DOWN};

/// The storage, the warnings and the shutdown state of a host.
pub(crate) struct HostState {
    pub(crate) exchange: Arc<Exchange>,
    /// The host's storage. `None` once it is closed.
    pub(crate) storage: Mutex<Option<AnyStorage>>,
    notes: Mutex<Notes>,
    /// Whether all handles are dropped.
    pub(crate) is_abandoned: AtomicBool,
}

impl HostState {
    pub(crate) fn new(exchange: Arc<Exchange>, storage: AnyStorage) -> Self {
        Self {
            exchange,
            storage: Mutex::new(Some(storage)),
            notes: Mutex::default(),
            is_abandoned: AtomicBool::new(false),
        }
    }

    pub(crate) fn note(&self, note: &str) {
        let mut notes = lock(&self.notes);
        notes.now = self.exchange.clock.now();
        notes.note(self.exchange.settings.node, note);
    }

    pub(crate) fn notes(&self) -> Vec<String> {
        lock(&self.notes).texts().to_vec()
    }

    /// Returns `Ready` once the host can end. Registers the task's waker for outgoing frames, and for events that may end the host.
    pub(crate) fn poll_end(&self, cx: &Context<'_>) -> Poll<()> {
        let exchange = &self.exchange;
        lock(&exchange.peers).waker.get_or_insert_with(|| cx.waker().clone());
        let is_stopped = exchange.stopped.get().is_some();
        if !is_stopped && !self.is_abandoned.load(Ordering::Acquire) {
            return Poll::Pending; // the common case
        }
        let is_used =
            lock(&exchange.mailboxes).values().any(|mailbox| !is_stopped || mailbox.is_of_a_replica());
        if is_used {
            return Poll::Pending;
        }
        self.stop(SHUT_DOWN);
        Poll::Ready(())
    }

    /// Marks the host as stopped. No group can start afterwards, and the host's task stops the running groups.
    pub(crate) fn stop(&self, cause: &str) {
        // Hold the lock, so that a group which starts concurrently is either rejected or stopped.
        let mailboxes = lock(&self.exchange.mailboxes);
        let is_first = self.exchange.stopped.set(cause.into()).is_ok();
        drop(mailboxes);
        if is_first && cause != SHUT_DOWN && cause != RUNTIME_GONE {
            tracing::error!("the host stops: {cause}");
        }
        self.exchange.wake_task();
    }
}
