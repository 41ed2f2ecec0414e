//! [`Error`]: why a request has no answer, and whether it may have happened.

use consensus_api::PayloadError;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A request failed, or its outcome is unknown.
#[derive(Clone, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// The keys belong to several partitions, or to both halves of a split, as [`map`](crate::Partitions::map) shows by now. **It did not happen.**
    #[error("the keys are no longer together, group them again; it did not happen")]
    Apart,
    /// It cannot be done now, and was tried until the deadline where that makes sense. **It did not happen.**
    #[error("{reason}; it did not happen, try again")]
    Unavailable {
        /// What was in the way last.
        reason: String,
    },
    /// It cannot be done like this. **It did not happen.**
    #[error("{reason}; it did not happen")]
    Refused {
        /// Why, and the remedy.
        reason: String,
    },
    /// **It may have happened, or may still happen,** at most once. Read before you retry, or make the command idempotent.
    #[error("the outcome is unknown: {reason}; it may have happened")]
    OutcomeUnknown {
        /// Why the outcome cannot be known.
        reason: String,
    },
    /// A change is recorded in the map, and was not complete when the caller's wait ended. **It goes on.**
    #[error("{reason}; it goes on, look at the map")]
    Unfinished {
        /// What is not complete.
        reason: String,
    },
    /// The partitions of this host were shut down, or its replica of the map has stopped. **It did not happen.**
    #[error("the partitions of this host have stopped; it did not happen, ask another host")]
    Stopped,
}

impl Error {
    /// Whether the request may have been carried out, or may still be.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. } | Self::Unfinished { .. })
    }

    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        Self::Unavailable { reason: reason.into() }
    }

    pub(crate) fn refused(reason: impl Into<String>) -> Self {
        Self::Refused { reason: reason.into() }
    }

    pub(crate) fn unknown(reason: impl Into<String>) -> Self {
        Self::OutcomeUnknown { reason: reason.into() }
    }

    /// A request was carried out, and its answer cannot be delivered.
    pub(crate) const fn unanswerable(is_command: bool, reason: String) -> Self {
        if is_command { Self::OutcomeUnknown { reason } } else { Self::Refused { reason } }
    }

    pub(crate) fn unreadable(error: PayloadError) -> Self {
        Self::refused(format!("the request has no byte form that can be read back: {error}"))
    }

    pub(crate) fn too_large(bytes: usize, bytes_max: usize) -> Self {
        Self::refused(format!("the request takes {bytes} bytes, over the limit of {bytes_max}"))
    }
}

/// What is wrong with one replica makes a request unavailable only, for there are others.
impl From<consensus_api::Error> for Error {
    fn from(error: consensus_api::Error) -> Self {
        use consensus_api::Error as Of;
        match error {
            Of::OutcomeUnknown { reason } => Self::unknown(reason),
            Of::Refused { reason } => Self::Refused { reason },
            Of::TooLarge { bytes, bytes_max } => Self::too_large(bytes, bytes_max),
            Of::NoLeader { .. } => Self::unavailable("no leader could be reached"),
            Of::Busy { .. } => Self::unavailable("the replica is busy"),
            Of::StorageFull => Self::unavailable("the disk is full"),
            Of::Stopped { cause } => Self::unavailable(format!("the replica has stopped: {cause}")),
            other if other.may_have_happened() => Self::unknown(other.to_string()),
            other => Self::refused(other.to_string()),
        }
    }
}
