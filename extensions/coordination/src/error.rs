//! [`Error`]: the errors of [`Coordination`](crate::Coordination).

use std::fmt;

use thiserror::Error;

use crate::refusal::Refusal;

/// The error of a request that failed or has an unknown outcome.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// The store rejected the request. **The request was not applied.**
    #[error("{0}; it did not happen")]
    Refused(#[from] Refusal),
    /// The node returned an error. Check [`Error::may_have_happened`] to see whether the request
    /// may have been applied.
    #[error(transparent)]
    Node(#[from] quorate_consensus_api::Error),
    /// The lock, leadership or queue position was lost, because its lease ended or its key was
    /// deleted. **The request was not applied.**
    #[error(
        "{key} is no longer held: its lease has ended or its key was deleted; it did not happen, acquire it again"
    )]
    Lost {
        /// The queue key of the lock or leadership.
        key: String,
    },
    /// [`Coordination::new`](crate::Coordination::new) was called outside a tokio runtime.
    #[error(
        "`Coordination::new` must be called within a tokio runtime: call it from an async function, or enter one first"
    )]
    NoRuntime,
}

/// Delegates to `Display`, because `main` prints a returned error with `Debug`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error {
    /// Returns true if the request may have been applied, or may still be applied.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::Node(error) if error.may_have_happened())
    }

    /// Returns the error for a response whose variant does not match the request.
    pub(crate) const fn unexpected_response() -> Self {
        Self::Node(quorate_consensus_api::Error::outcome_unknown(
            "the response of the store does not match the request",
        ))
    }
}
