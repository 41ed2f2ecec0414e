//! [`DriverTimer`]: the single timer of a driver or of a host's task.

use std::task::Waker;

use quorate_consensus_api::{Time, Timer};

use crate::readiness::Readiness;

/// A timer that is reset only for an earlier deadline, so a deadline that moves later costs
/// nothing.
pub(crate) struct DriverTimer {
    timer: Box<dyn Timer>,
    source: Readiness,
    /// The earliest deadline that was requested since the timer last fired.
    requested: Time,
    /// The deadline that the underlying timer was last polled with.
    armed: Time,
}

impl DriverTimer {
    pub(crate) fn new(timer: Box<dyn Timer>) -> Self {
        Self {
            timer,
            source: Readiness::default(),
            requested: Time::MAX,
            armed: Time::MAX,
        }
    }

    /// Makes the timer wake `task`.
    pub(crate) fn set_waker(&mut self, task: &Waker) {
        self.source.set_waker(task);
    }

    pub(crate) fn set_no_later_than(&mut self, deadline: Time) {
        self.requested = self.requested.min(deadline);
    }

    /// Ensures that the task wakes no later than `deadline`. Returns whether the timer has fired.
    pub(crate) fn poll(&mut self, deadline: Time) -> bool {
        self.set_no_later_than(deadline);
        if self.armed != self.requested {
            self.armed = self.requested;
            self.source.force_poll();
        }
        let has_fired = self
            .source
            .poll(|cx| self.timer.poll_until(cx, self.requested))
            .is_ready();
        if has_fired {
            self.requested = Time::MAX;
        }
        has_fired
    }
}
