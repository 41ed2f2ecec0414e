//! [`Attempts`]: the retry policy of a client request.

use std::time::Duration;

use consensus_api::Error;
use tokio::time::{Instant, sleep};

use crate::client::config::ClientConfig;

/// Upper bound of the backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Retry state of a request: its deadline, its backoff, and the next member to try.
pub(crate) struct Attempts {
    begun: Instant,
    deadline: Instant,
    /// Position of the next member to try, modulo the number of members.
    pub(crate) at: usize,
    members: usize,
    /// Number of consecutive attempts whose member was unreachable, stopped or removed from the cluster.
    unavailable: usize,
    /// Whether any attempt reached a running member of the cluster.
    is_any_reached: bool,
    /// Whether a member has reported that its state machine is behind. Such a member has a leader.
    is_any_lagging: bool,
    /// The last error of an unreachable, stopped or removed member. A removal takes precedence, because it is more informative.
    last_unavailable: Option<Error>,
    backoff: Duration,
    /// Whether any attempt may have been applied.
    pub(crate) uncertain: bool,
}

pub(crate) const NO_RESPONSE: &str = "no member responded before the client's deadline";
/// Upper bound of the request timeout: 100 years. A larger timeout would overflow the clock.
const DEADLINE_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

impl Attempts {
    /// Starts a request at position `at` in a list of `members` members.
    pub(crate) fn new(config: &ClientConfig, at: usize, members: usize) -> Self {
        let begun = Instant::now();
        let deadline = begun + config.deadline.min(DEADLINE_MAX);
        let (unavailable, is_any_reached, last_unavailable) = (0, false, None);
        let (backoff, uncertain) = (config.pause, false);
        Self {
            begun,
            deadline,
            at,
            members,
            unavailable,
            is_any_reached,
            is_any_lagging: false,
            last_unavailable,
            backoff,
            uncertain,
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Returns the time until the deadline.
    pub(crate) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Records a failed attempt. If a retry may help, advances to the next member, after a backoff if needed. Otherwise returns the most
    /// informative error.
    pub(crate) async fn record_failure(&mut self, error: Error) -> Result<(), Error> {
        self.uncertain |= error.may_have_happened();
        let is_removed = matches!(error, Error::NoLeader { removed: Some(_), .. });
        let is_unavailable = is_removed || matches!(error, Error::Stopped { .. });
        if !is_unavailable {
            self.is_any_reached = true;
            self.is_any_lagging |= matches!(error, Error::Lagging { .. });
        } else if is_removed || !(self.is_removal_known() || self.hides_handshake_failure(&error)) {
            self.last_unavailable = Some(error.clone());
        }
        match error {
            Error::SessionExpired { .. } => return Err(error),
            Error::Refused { .. } | Error::TooLarge { .. } if !self.uncertain => return Err(error),
            _ if self.time_left().is_zero() => return Err(self.timeout_error()),
            _ => {}
        }
        self.at += 1;
        self.unavailable = if is_unavailable { self.unavailable + 1 } else { 0 };
        // Back off only once all members were unavailable: until then the next member may respond at once.
        if is_unavailable && self.unavailable < self.members {
            return Ok(());
        }
        self.unavailable = 0;
        sleep(self.backoff.min(self.time_left())).await;
        self.backoff = self.backoff.saturating_mul(2).min(BACKOFF_MAX);
        Ok(())
    }

    const fn is_removal_known(&self) -> bool {
        matches!(self.last_unavailable, Some(Error::NoLeader { .. }))
    }

    /// Returns whether `error` of a member that is down would replace a failed handshake, which the user must fix.
    fn hides_handshake_failure(&self, error: &Error) -> bool {
        let is_down = error.is_unreachable() && !error.is_handshake_failure();
        is_down && self.last_unavailable.as_ref().is_some_and(Error::is_handshake_failure)
    }

    /// Returns the error for a request whose deadline has passed.
    pub(crate) fn timeout_error(&self) -> Error {
        match &self.last_unavailable {
            _ if self.uncertain => Error::OutcomeUnknown { reason: NO_RESPONSE },
            Some(Error::NoLeader { removed, .. }) if !self.is_any_reached => {
                Error::NoLeader { waited: self.begun.elapsed(), removed: *removed }
            }
            Some(last_unavailable) if !self.is_any_reached => last_unavailable.clone(),
            _ => self.no_leader(),
        }
    }

    /// Returns the error for an attempt without a reply, for requests that are safe to retry.
    pub(crate) fn no_leader(&self) -> Error {
        let waited = self.begun.elapsed();
        if self.is_any_lagging {
            Error::Lagging { waited }
        } else {
            Error::NoLeader { waited, removed: None }
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::Index;

    use super::*;

    fn unavailable() -> Error {
        Error::unreachable("node-1:6400", "no such host")
    }

    fn removed() -> Error {
        Error::NoLeader { waited: Duration::ZERO, removed: Some(Index(7)) }
    }

    #[tokio::test(start_paused = true)]
    async fn unavailable_members_back_off_only_after_full_round() {
        for pause in [ClientConfig::default().pause, BACKOFF_MAX, Duration::MAX] {
            let config = ClientConfig { pause, deadline: Duration::MAX, ..ClientConfig::default() };
            let mut attempts = Attempts::new(&config, 0, 3);
            let mut waited = Vec::new();
            for error in [unavailable(), removed(), unavailable(), unavailable(), unavailable(), removed()] {
                let begun = Instant::now();
                attempts.record_failure(error).await.unwrap();
                waited.push(begun.elapsed());
            }
            let (none, second) = (Duration::ZERO, pause.saturating_mul(2).min(BACKOFF_MAX));
            let first = waited[2];
            assert!(first > none && (first == pause || pause > BACKOFF_MAX), "{first:?}");
            assert_eq!(waited, [none, none, first, none, none, second]);
        }
    }

    async fn final_error(errors: &[Error]) -> Error {
        let mut attempts = Attempts::new(&ClientConfig::default(), 0, 3);
        let mut errors = errors.iter().cycle().cloned();
        loop {
            let error = errors.next().expect("the cycle is endless");
            if let Err(final_error) = attempts.record_failure(error).await {
                break final_error;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_exceeded_returns_most_informative_error() {
        assert_eq!(final_error(&[unavailable()]).await, unavailable());
        let outcome = final_error(&[unavailable(), removed(), unavailable()]).await;
        assert!(matches!(outcome, Error::NoLeader { removed: Some(Index(7)), .. }), "{outcome:?}");
        let no_leader = Error::NoLeader { waited: Duration::ZERO, removed: None };
        let outcome = final_error(&[unavailable(), no_leader, removed()]).await;
        assert!(
            matches!(outcome, Error::NoLeader { removed: None, .. }),
            "a member was reached: {outcome:?}"
        );
        let outcome = final_error(&[unavailable(), Error::OutcomeUnknown { reason: "" }]).await;
        assert!(outcome.may_have_happened(), "{outcome:?}");
    }
}
