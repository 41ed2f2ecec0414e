//! [`Pause`]: a backoff.

use consensus_api::Time;

/// Backoff before a retry.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Pause(Option<Time>);

impl Pause {
    pub(crate) const fn until(time: Time) -> Self {
        Self(Some(time))
    }

    /// Forgets a backoff that is over. Otherwise its end would be due for ever.
    pub(crate) fn pass(&mut self, now: Time) {
        self.0.take_if(|until| *until <= now);
    }

    pub(crate) fn is_over(&mut self, now: Time) -> bool {
        self.pass(now);
        self.0.is_none()
    }

    /// When it ends; never, if there is none.
    pub(crate) fn ends_at(self) -> Time {
        self.0.unwrap_or(Time::MAX)
    }
}
