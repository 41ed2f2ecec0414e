//! [`Regrouping`]: lets the clients of a group on a busy host share one entry.
//!
//! Such a leader has one small entry under way, and the commands that come meanwhile wait for the next. If that left at once, it would just
//! miss the clients that are being answered. They would split into two halves that take turns, and each write would last two round trips.
//! So after a commit the leader lets the runtime run its other tasks first.

use std::pin::pin;
use std::task::{Poll, Waker};

use tokio::task::yield_now;

use crate::driver::readiness::Readiness;

/// Decides whether the next entry waits for the clients of the last.
#[derive(Default)]
pub(crate) struct Regrouping {
    /// Requests since the last commit.
    requests: usize,
    is_waiting: bool,
    /// The first client wakes the task before the others have run. This tells that wake-up from the runtime's.
    runtime: Readiness,
}

impl Regrouping {
    pub(crate) const fn count(&mut self, requests: usize) {
        self.requests = self.requests.saturating_add(requests);
    }

    /// All entries are committed. Returns whether the next one is to wait, as it does unless the group has a single client.
    pub(crate) fn is_due(&mut self) -> bool {
        std::mem::take(&mut self.requests) > 1 && !self.is_waiting
    }

    /// Begins to wait, once the clients are answered.
    pub(crate) fn begin(&mut self, task: &Waker) {
        self.is_waiting = true;
        self.runtime.wakes(task);
        self.runtime.expect();
        let _pending = self.runtime.ask(|cx| pin!(yield_now()).poll(cx));
    }

    /// At the start of a turn: ends the wait if the other tasks have run. Returns whether it has ended it.
    pub(crate) fn ends(&mut self, task: &Waker) -> bool {
        if !self.is_waiting {
            return false;
        }
        self.runtime.wakes(task);
        self.is_waiting = self.runtime.ask(|_| Poll::Ready(())).is_pending();
        !self.is_waiting
    }

    pub(crate) const fn is_waiting(&self) -> bool {
        self.is_waiting
    }
}
