//! [`DriverTimer`]: the only timer of a driver.

use std::task::Waker;
use std::time::Duration;

use consensus_api::{Time, Timer};

use crate::driver::readiness::Readiness;

/// It is set anew only for an earlier time, unless it is [postponed](Self::postpone): a deadline that moves away costs nothing.
pub(crate) struct DriverTimer {
    timer: Box<dyn Timer>,
    source: Readiness,
    set: Time,
    /// The time that the timer was last set to.
    known: Time,
}

impl DriverTimer {
    pub(crate) fn new(timer: Box<dyn Timer>) -> Self {
        Self { timer, source: Readiness::default(), set: Time::MAX, known: Time::MAX }
    }

    /// From now on it wakes this task.
    pub(crate) fn wakes(&mut self, task: &Waker) {
        self.source.wakes(task);
    }

    #[inline]
    pub(crate) fn prefetch_parts(&self) {
        self.source.prefetch_parts();
    }

    pub(crate) fn set_no_later_than(&mut self, deadline: Time) {
        self.set = self.set.min(deadline);
    }

    /// Follows a deadline that has moved away by more than `slack`, so that the task does not wake for nothing.
    pub(crate) fn postpone(&mut self, deadline: Time, slack: Duration) {
        if deadline.since(self.set) > slack {
            self.set = deadline;
        }
    }

    /// Makes sure that the task wakes by `deadline`. Returns whether a time set before has come.
    pub(crate) fn poll(&mut self, deadline: Time) -> bool {
        self.set_no_later_than(deadline);
        if self.known != self.set {
            self.known = self.set;
            self.source.expect();
        }
        let rings = self.source.ask(|cx| self.timer.poll_until(cx, self.set)).is_ready();
        if rings {
            self.set = Time::MAX;
        }
        rings
    }
}
