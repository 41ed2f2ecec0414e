//! [`Attempts`]: the retry policy of a client request.

use std::time::Duration;

use consensus_api::Error;
use tokio::time::{Instant, sleep};

use crate::config::ClientConfig;
use crate::options::PAUSE_MAX;

/// Retry state of a request: its deadline, its backoff, and the next member to try.
pub(crate) struct Attempts {
    begun: Instant,
    deadline: Instant,
    /// Position of the next member to try, modulo the number of members.
    pub(crate) at: usize,
    members: usize,
    /// Number of consecutive attempts whose member was unreachable, stopped or removed from the cluster.
    gone: usize,
    /// Whether any attempt reached a running member of the cluster.
    is_any_reached: bool,
    /// The last error of an unreachable, stopped or removed member. A removal takes precedence, because it is more informative.
    obstacle: Option<Error>,
    pause: Duration,
    /// Whether any attempt may have been applied.
    pub(crate) uncertain: bool,
}

pub(crate) const NO_ANSWER: &str = "no member answered before the client's deadline";
/// Upper bound of the request timeout: 100 years. A larger timeout would overflow the clock.
const DEADLINE_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

impl Attempts {
    /// Starts a request at position `at` in a list of `members` members.
    pub(crate) fn new(options: &ClientConfig, at: usize, members: usize) -> Self {
        let begun = Instant::now();
        let deadline = begun + options.deadline.min(DEADLINE_MAX);
        let (gone, is_any_reached, obstacle) = (0, false, None);
        let (pause, uncertain) = (options.pause, false);
        Self { begun, deadline, at, members, gone, is_any_reached, obstacle, pause, uncertain }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Returns the time until the deadline.
    pub(crate) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Records a failed attempt. If a retry may help, advances to the next member, after a backoff if needed. Otherwise returns the most
    /// informative error.
    pub(crate) async fn failed(&mut self, error: Error) -> Result<(), Error> {
        self.uncertain |= error.may_have_happened();
        let is_removed = matches!(error, Error::NoLeader { removed: Some(_), .. });
        let is_gone = is_removed || matches!(error, Error::Stopped { .. });
        if !is_gone {
            self.is_any_reached = true;
        } else if is_removed || !self.is_removal_known() {
            self.obstacle = Some(error.clone());
        }
        match error {
            Error::SessionExpired { .. } => return Err(error),
            Error::Refused { .. } | Error::TooLarge { .. } if !self.uncertain => return Err(error),
            _ if self.left().is_zero() => return Err(self.late()),
            _ => {}
        }
        self.at += 1;
        self.gone = if is_gone { self.gone + 1 } else { 0 };
        // Back off only once all members were unavailable: until then the next member may respond at once.
        if is_gone && self.gone < self.members {
            return Ok(());
        }
        self.gone = 0;
        sleep(self.pause.min(self.left())).await;
        self.pause = self.pause.saturating_mul(2).min(PAUSE_MAX);
        Ok(())
    }

    const fn is_removal_known(&self) -> bool {
        matches!(self.obstacle, Some(Error::NoLeader { .. }))
    }

    /// Returns the error for a request whose deadline has passed.
    pub(crate) fn late(&self) -> Error {
        match &self.obstacle {
            _ if self.uncertain => Error::OutcomeUnknown { reason: NO_ANSWER },
            Some(Error::NoLeader { removed, .. }) if !self.is_any_reached => {
                Error::NoLeader { waited: self.begun.elapsed(), removed: *removed }
            }
            Some(obstacle) if !self.is_any_reached => obstacle.clone(),
            _ => self.unled(),
        }
    }

    /// Returns the error for an attempt without a reply, for requests that are safe to retry.
    pub(crate) fn unled(&self) -> Error {
        Error::NoLeader { waited: self.begun.elapsed(), removed: None }
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::Index;

    use super::*;

    fn gone() -> Error {
        Error::unreachable("node-1:6400", "no such host")
    }

    fn removed() -> Error {
        Error::NoLeader { waited: Duration::ZERO, removed: Some(Index(7)) }
    }

    #[tokio::test(start_paused = true)]
    async fn unavailable_members_back_off_only_after_full_round() {
        for pause in [ClientConfig::default().pause, PAUSE_MAX, Duration::MAX] {
            let options = ClientConfig { pause, deadline: Duration::MAX, ..ClientConfig::default() };
            let mut attempts = Attempts::new(&options, 0, 3);
            let mut waited = Vec::new();
            for error in [gone(), removed(), gone(), gone(), gone(), removed()] {
                let begun = Instant::now();
                attempts.failed(error).await.unwrap();
                waited.push(begun.elapsed());
            }
            let (none, second) = (Duration::ZERO, pause.saturating_mul(2).min(PAUSE_MAX));
            let first = waited[2];
            assert!(first > none && (first == pause || pause > PAUSE_MAX), "{first:?}");
            assert_eq!(waited, [none, none, first, none, none, second]);
        }
    }

    async fn end(errors: &[Error]) -> Error {
        let mut attempts = Attempts::new(&ClientConfig::default(), 0, 3);
        let mut errors = errors.iter().cycle().cloned();
        loop {
            let error = errors.next().expect("they come again and again");
            if let Err(end) = attempts.failed(error).await {
                break end;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_exceeded_returns_most_informative_error() {
        assert_eq!(end(&[gone()]).await, gone());
        let told = end(&[gone(), removed(), gone()]).await;
        assert!(matches!(told, Error::NoLeader { removed: Some(Index(7)), .. }), "{told:?}");
        let unled = Error::NoLeader { waited: Duration::ZERO, removed: None };
        let told = end(&[gone(), unled, removed()]).await;
        assert!(matches!(told, Error::NoLeader { removed: None, .. }), "a member was reached: {told:?}");
        let told = end(&[gone(), Error::OutcomeUnknown { reason: "" }]).await;
        assert!(told.may_have_happened(), "{told:?}");
    }
}
