//! [`DriverTimer`]: the only timer of a driver.

use std::task::Waker;

use consensus_api::{Time, Timer};

use crate::readiness::Readiness;

/// It is set anew only for an earlier time: a deadline that moves away costs nothing.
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

    pub(crate) fn set_no_later_than(&mut self, deadline: Time) {
        self.set = self.set.min(deadline);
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
