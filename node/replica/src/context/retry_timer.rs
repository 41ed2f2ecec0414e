//! [`RetryTimer`]: the time before which a rejected request is not sent again.

use quorate_consensus_api::Time;

/// The end of a backoff, if one is active.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RetryTimer(Option<Time>);

impl RetryTimer {
    pub(crate) const fn until(time: Time) -> Self {
        Self(Some(time))
    }

    /// Clears a backoff that has ended. Otherwise its deadline would stay due forever.
    pub(crate) fn clear_if_over(&mut self, now: Time) {
        self.0.take_if(|until| *until <= now);
    }

    pub(crate) fn is_over(&mut self, now: Time) -> bool {
        self.clear_if_over(now);
        self.0.is_none()
    }

    /// Returns the end of the backoff, or [`Time::MAX`] if none is active.
    pub(crate) fn ends_at(self) -> Time {
        self.0.unwrap_or(Time::MAX)
    }
}
