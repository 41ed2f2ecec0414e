//! The retry policy for the errors of partitions, and the [`Attempts`] of an operator's call.

use quorate_consensus_api::Clock;
use quorate_retry::{FailureKind, Retry, RetryError};

use crate::error::Error;
use crate::timer::sleep;

impl RetryError for Error {
    fn into_outcome_unknown(self) -> Self {
        if self.may_have_happened() {
            return self;
        }
        Self::unknown(reason_of(self))
    }
}

/// Classifies an error for a caller on a host. Such a caller cannot continue once its own host has
/// stopped.
pub(crate) const fn failure_kind(error: &Error) -> FailureKind {
    match error {
        Error::Unavailable { .. } => FailureKind::Unavailable,
        Error::OutcomeUnknown { .. } => FailureKind::NoResponse,
        Error::Apart
        | Error::Refused { .. }
        | Error::Unfinished { .. }
        | Error::Stopped
        | Error::KeyReused
        | Error::TooManyKeys => FailureKind::Permanent,
    }
}

/// Classifies the error of a host for a remote client, which can ask another host.
pub(crate) const fn remote_failure_kind(error: &Error) -> FailureKind {
    match error {
        Error::Stopped => FailureKind::Stopped,
        _ => failure_kind(error),
    }
}

/// The error of an attempt. The kind distinguishes the causes of [`Error::Unavailable`], so that a
/// host that does not respond hides no cause that another attempt has reported.
pub(crate) struct FailedAttempt {
    pub(crate) kind: FailureKind,
    pub(crate) error: Error,
}

impl FailedAttempt {
    /// Classifies an error that no replica has reported, such as a timeout.
    pub(crate) const fn without_response(error: Error) -> Self {
        let kind = match failure_kind(&error) {
            FailureKind::Unavailable => FailureKind::Unreachable,
            kind => kind,
        };
        Self { kind, error }
    }

    /// Classifies the error that a remote client has received from a host.
    pub(crate) const fn of_remote_host(error: Error) -> Self {
        let kind = remote_failure_kind(&error);
        Self { kind, error }
    }
}

impl From<Error> for FailedAttempt {
    fn from(error: Error) -> Self {
        let kind = failure_kind(&error);
        Self { kind, error }
    }
}

impl From<FailedAttempt> for Error {
    fn from(failed: FailedAttempt) -> Self {
        failed.error
    }
}

/// Returns the cause of an error, without the statement about its effect.
pub(crate) fn reason_of(error: Error) -> String {
    match error {
        Error::Unavailable { reason }
        | Error::Refused { reason }
        | Error::OutcomeUnknown { reason } => reason,
        Error::Stopped => "the partitions of the host have stopped".to_owned(),
        other => other.to_string(),
    }
}

/// The retry state of a long operation, in which each attempt continues the work of the last.
pub(crate) struct Attempts<'a> {
    pub(crate) clock: &'a dyn Clock,
    pub(crate) retry: Retry<Error>,
}

impl Attempts<'_> {
    /// Returns true if the attempt has succeeded. After a transient error, waits for the next
    /// attempt and returns false, or fails with [`Error::Unfinished`] at the deadline.
    pub(crate) async fn succeeded_or_wait(
        &mut self,
        outcome: Result<(), Error>,
    ) -> Result<bool, Error> {
        let Err(error) = outcome else { return Ok(true) };
        let kind = failure_kind(&error);
        match self.retry.record(kind, error.clone(), self.clock.now()) {
            Ok(delay) => {
                sleep(self.clock, delay).await;
                Ok(false)
            }
            Err(permanent) if kind == FailureKind::Permanent => Err(permanent),
            // Earlier errors may describe steps that have succeeded since.
            Err(_) => Err(Error::Unfinished {
                reason: reason_of(error),
            }),
        }
    }
}
