//! [`Attempts`]: runs the retry policy for a client request, on tokio's clock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_consensus_api::{Error, Time};
use quorate_lock::lock;
use quorate_retry::{Backoff, FailureKind, Retry, RetrySafety};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep, timeout};

use crate::client::config::ClientConfig;

/// Upper bound of the backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Upper bound of the request timeout: 100 years. A larger timeout would overflow the clock.
const DEADLINE_MAX: Duration = Duration::from_hours(100 * 365 * 24);
/// The reason of the error for a command whose outcome is still unknown at its deadline.
pub(crate) const NO_RESPONSE: &str = "no member responded before the client's deadline";

/// The latest cause of a failure in a client's session, with its time. Commands wait for each other,
/// so a command can time out without an attempt of its own.
#[derive(Default)]
pub(crate) struct SessionFailure(Mutex<Option<(Instant, Error)>>);

/// Retry state of a request: its deadline, its backoff, and the next member to try.
pub(crate) struct Attempts {
    /// The start of the request, which is the time zero of `retry`.
    begun: Instant,
    retry: Retry<Error>,
    /// Number of further rejections after which the request fails.
    rejections_left: usize,
    /// `None` for a read, which waits for no other request.
    session_failure: Option<Arc<SessionFailure>>,
}

impl Attempts {
    /// Starts a request at position `first` in a list of `members` members.
    pub(crate) fn new(config: &ClientConfig, first: usize, members: usize) -> Self {
        let deadline = Time::ZERO + config.request_timeout.min(DEADLINE_MAX);
        let backoff = Backoff::new(config.backoff, BACKOFF_MAX);
        let retry =
            Retry::new(RetrySafety::Idempotent, deadline, backoff).round_robin(first, members);
        Self {
            begun: Instant::now(),
            retry,
            rejections_left: members.max(1),
            session_failure: None,
        }
    }

    /// Makes the request share the causes of its failures with the other requests of the session.
    pub(crate) fn in_session(mut self, failure: Arc<SessionFailure>) -> Self {
        self.session_failure = Some(failure);
        self
    }

    /// Returns the position of the next member to try, modulo the number of members. The positions
    /// that `is_avoided` selects are tried after the other positions.
    pub(crate) fn position(&mut self, is_avoided: impl Fn(usize) -> bool) -> usize {
        self.retry.skip_avoided(is_avoided);
        self.retry.target()
    }

    /// Waits for `turn`, which acquires the lock that orders a client's commands.
    pub(crate) async fn wait_for_turn<T>(&self, turn: impl Future<Output = T>) -> Result<T, Error> {
        // A task that has used up its budget would join the lock's queue after later commands.
        timeout(self.time_left(), unconstrained(turn))
            .await
            .map_err(|_| self.timeout_error())
    }

    /// Returns whether any attempt may have been applied.
    pub(crate) const fn may_have_happened(&self) -> bool {
        self.retry.failures.may_have_happened()
    }

    /// Returns the time since the start of the request.
    pub(crate) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Returns the time until the deadline.
    pub(crate) fn time_left(&self) -> Duration {
        self.retry.deadline().since(self.now())
    }

    fn now(&self) -> Time {
        Time::ZERO + self.elapsed()
    }

    /// Records that all addresses reject the client. Some of the rejections may precede the
    /// request, so it still tries each address once.
    pub(crate) const fn record_rejection(&mut self) {
        self.rejections_left = self.rejections_left.saturating_sub(1);
    }

    /// Records a failed attempt. If a retry may help, advances to the next member, after a backoff
    /// if needed. Otherwise returns the most informative error.
    pub(crate) async fn record_failure(&mut self, error: Error) -> Result<(), Error> {
        if matches!(error, Error::SessionExpired { .. }) {
            // The caller may continue in a new session. A running member has responded, so a later
            // timeout must not blame the members that were unreachable.
            self.retry
                .failures
                .remember(FailureKind::Unavailable, error.clone());
            return Err(error);
        }
        let kind = match FailureKind::of(&error) {
            // Another member may still return the cached response of an earlier attempt.
            FailureKind::Permanent if self.may_have_happened() => FailureKind::Unavailable,
            _ if self.rejections_left == 0 => FailureKind::Permanent,
            kind => kind,
        };
        let recorded = self.retry.record(kind, error, self.now());
        if kind != FailureKind::Permanent {
            self.share_cause();
        }
        let delay = match recorded {
            Ok(delay) => delay,
            Err(error) if kind == FailureKind::Permanent => return Err(error),
            Err(_) => return Err(self.timeout_error()),
        };
        if !delay.is_zero() {
            sleep(delay).await;
        }
        Ok(())
    }

    /// Passes the cause of this request's failures to the other requests of the session.
    fn share_cause(&self) {
        if let Some(shared) = &self.session_failure
            && let Some(cause) = self.retry.failures.error()
            && !cause.may_have_happened()
        {
            *lock(&shared.0) = Some((Instant::now(), cause));
        }
    }

    /// Returns the most informative error of this request. Before its first failure, returns that of
    /// a concurrent request of the session.
    fn cause(&self) -> Option<Error> {
        self.retry.failures.error().or_else(|| {
            let (at, cause) = lock(&self.session_failure.as_ref()?.0).clone()?;
            (at >= self.begun).then_some(cause)
        })
    }

    /// Returns the error for a request whose deadline has passed. It describes the whole request,
    /// and not a single attempt.
    pub(crate) fn timeout_error(&self) -> Error {
        let waited = self.elapsed();
        match self.cause() {
            Some(Error::OutcomeUnknown { .. }) => Error::outcome_unknown(NO_RESPONSE),
            Some(Error::NoLeader { removed, .. }) => Error::NoLeader { waited, removed },
            Some(Error::Lagging { .. }) => Error::Lagging { waited },
            Some(Error::IndexNotReached { index, .. }) => Error::IndexNotReached { index, waited },
            None | Some(Error::SessionExpired { .. }) => self.no_leader(),
            Some(cause) => cause,
        }
    }

    /// Returns the error for an attempt without a reply, for requests that are safe to retry. The
    /// deadline usually cuts off the last attempt, which must not hide what a running member has
    /// reported before.
    pub(crate) fn silence_error(&self) -> Error {
        match self.cause() {
            Some(cause) if is_of_running_member(&cause) => cause,
            _ => self.no_leader(),
        }
    }

    fn no_leader(&self) -> Error {
        Error::NoLeader {
            waited: self.elapsed(),
            removed: None,
        }
    }
}

/// Returns whether `error` says why a running member cannot serve a request now.
fn is_of_running_member(error: &Error) -> bool {
    matches!(
        FailureKind::of(error),
        FailureKind::Unavailable | FailureKind::Lagging
    )
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Index;

    use super::*;

    fn unavailable() -> Error {
        Error::unreachable("node-1:6400", "no such host")
    }

    fn removed() -> Error {
        Error::NoLeader {
            waited: Duration::ZERO,
            removed: Some(Index(7)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unavailable_members_back_off_only_after_full_round() {
        for pause in [ClientConfig::default().backoff, BACKOFF_MAX, Duration::MAX] {
            let config = ClientConfig {
                backoff: pause,
                request_timeout: Duration::MAX,
                ..ClientConfig::default()
            };
            let mut attempts = Attempts::new(&config, 0, 3);
            let mut waited = Vec::new();
            for error in [
                unavailable(),
                removed(),
                unavailable(),
                unavailable(),
                unavailable(),
                removed(),
            ] {
                let begun = Instant::now();
                attempts.record_failure(error).await.unwrap();
                waited.push(begun.elapsed());
            }
            let none = Duration::ZERO;
            let second = pause.saturating_mul(2).min(BACKOFF_MAX);
            let first = waited[2];
            assert!(
                first > none && (first == pause || pause > BACKOFF_MAX),
                "{first:?}"
            );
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
        assert!(
            matches!(
                outcome,
                Error::NoLeader {
                    removed: Some(Index(7)),
                    ..
                }
            ),
            "{outcome:?}"
        );
        let no_leader = Error::NoLeader {
            waited: Duration::ZERO,
            removed: None,
        };
        let outcome = final_error(&[unavailable(), no_leader, removed()]).await;
        assert!(
            matches!(outcome, Error::NoLeader { removed: None, .. }),
            "a member was reached: {outcome:?}"
        );
        let outcome = final_error(&[unavailable(), Error::outcome_unknown("")]).await;
        assert!(outcome.may_have_happened(), "{outcome:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_member_does_not_hide_stopped_member() {
        let stopped = Error::Stopped {
            cause: "the disk failed".into(),
        };
        let mut attempts = Attempts::new(&ClientConfig::default(), 0, 3);
        attempts.record_failure(stopped.clone()).await.unwrap();
        attempts.record_failure(unavailable()).await.unwrap();
        assert_eq!(attempts.timeout_error(), stopped);
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_is_retried_only_after_unknown_outcome() {
        let refused = Error::Refused {
            reason: "no permission".to_owned(),
        };
        assert_eq!(
            final_error(&[unavailable(), refused.clone()]).await,
            refused
        );
        let mut attempts = Attempts::new(&ClientConfig::default(), 0, 3);
        attempts
            .record_failure(Error::outcome_unknown(""))
            .await
            .unwrap();
        assert_eq!(attempts.record_failure(refused).await, Ok(()));
    }
}
