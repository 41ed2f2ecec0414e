//! [`Stop`]: a signal that interrupts the sleep of background threads.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

use quorate_lock::{ignore_poison, lock};

/// A flag that is set once, when the log is closed.
#[derive(Default)]
pub(super) struct Stop {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Stop {
    pub(super) fn set(&self) {
        *lock(&self.is_set) = true;
        self.changed.notify_all();
    }

    pub(super) fn is_set(&self) -> bool {
        *lock(&self.is_set)
    }

    /// Sleeps for `duration`. Returns `false` as soon as the flag is set.
    pub(super) fn sleep(&self, duration: Duration) -> bool {
        let woken = self
            .changed
            .wait_timeout_while(lock(&self.is_set), duration, |is_set| !*is_set);
        let (is_set, _) = ignore_poison(woken);
        !*is_set
    }
}
