//! [`HostState`]: what the task and the handles of a host share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use crate::host::exchange::Exchange;
use crate::host::storage::AnyStorage;
use crate::lock::lock;
use replica::Notes;
use replica::{RUNTIME_GONE, SHUT_DOWN};

pub(crate) struct HostState {
    pub(crate) exchange: Arc<Exchange>,
    /// `None` once it is closed.
    pub(crate) storage: Mutex<Option<AnyStorage>>,
    notes: Mutex<Notes>,
    /// All handles are gone.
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

    /// Ready when the host has no more to do. Has the task woken by mail, and by whatever may end the host.
    pub(crate) fn poll_end(&self, cx: &Context<'_>) -> Poll<()> {
        let exchange = &self.exchange;
        lock(&exchange.peers).waker.get_or_insert_with(|| cx.waker().clone());
        let is_stopped = exchange.stopped.get().is_some();
        if !is_stopped && !self.is_abandoned.load(Ordering::Acquire) {
            return Poll::Pending; // nearly always
        }
        let is_used =
            lock(&exchange.mailboxes).values().any(|mailbox| !is_stopped || mailbox.is_of_a_replica());
        if is_used {
            return Poll::Pending;
        }
        self.stop(SHUT_DOWN);
        Poll::Ready(())
    }

    /// No group starts any more, and the task stops those that run.
    pub(crate) fn stop(&self, cause: &str) {
        // Under this lock, so that a group that starts meanwhile is either refused or stopped.
        let mailboxes = lock(&self.exchange.mailboxes);
        let is_first = self.exchange.stopped.set(cause.into()).is_ok();
        drop(mailboxes);
        if is_first && cause != SHUT_DOWN && cause != RUNTIME_GONE {
            tracing::error!("the host stops: {cause}");
        }
        self.exchange.wake_task();
    }
}
