//! [`Error`]: the errors of requests, and whether a request may have taken effect.

use quorate_consensus_api::PayloadError;
use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_node::KeyedError;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A request failed, or its outcome is unknown.
#[derive(Clone, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum Error {
    /// The keys belong to several partitions, or to both sides of a split in progress;
    /// [`map`](crate::Partitions::map) already reflects this. **The request had no effect.**
    Apart,
    /// The request cannot be served now. Where retries can help, it was retried until its timeout.
    /// **The request had no effect.**
    Unavailable {
        /// The last failure.
        reason: String,
    },
    /// The request is invalid. **It had no effect.**
    Refused {
        /// The cause and the remedy.
        reason: String,
    },
    /// **The command may have taken effect, or may still take effect,** at most once. A read cannot
    /// rule that out. Retry only an idempotent command.
    OutcomeUnknown {
        /// The reason why the outcome is unknown.
        reason: String,
    },
    /// A change is recorded in the map, but did not complete before the caller's timeout. **The
    /// change continues.**
    Unfinished {
        /// The incomplete change.
        reason: String,
    },
    /// The partitions of this host were shut down, or its replica of the map has stopped. **The
    /// request had no effect.**
    Stopped,
    /// The partition has applied another command with the same idempotency key. **The request had
    /// no effect.**
    KeyReused,
    /// The partition remembers as many idempotency keys as
    /// [`idempotency_keys_max`](quorate_node::NodeConfig#structfield.idempotency_keys_max) allows.
    /// **The request had no effect.** Retry it later.
    TooManyKeys,
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        match self {
            Self::Apart => {
                Explanation::new("the keys are no longer in the same partition, group them again")
                    .with_no_effect()
            }
            Self::Unavailable { reason } => Explanation::new(reason)
                .with_no_effect()
                .with_remedy("try again"),
            Self::Refused { reason } => Explanation::new(reason).with_no_effect(),
            Self::OutcomeUnknown { reason } => {
                Explanation::new(format!("the outcome is unknown: {reason}"))
                    .with_outcome("it may have happened")
            }
            Self::Unfinished { reason } => Explanation::new(reason)
                .with_outcome("the change continues")
                .with_remedy("check its progress in the map"),
            Self::Stopped => Explanation::new("the partitions of this host have stopped")
                .with_no_effect()
                .with_remedy("ask another host"),
            Self::KeyReused => KeyedError::KeyReused.explain(),
            Self::TooManyKeys => KeyedError::TooManyKeys.explain(),
        }
    }
}

impl Error {
    /// Returns true if the request may have taken effect, or may still take effect.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. } | Self::Unfinished { .. })
    }

    pub(crate) fn unavailable(reason: impl Into<String>) -> Self {
        Self::Unavailable {
            reason: reason.into(),
        }
    }

    pub(crate) fn refused(reason: impl Into<String>) -> Self {
        Self::Refused {
            reason: reason.into(),
        }
    }

    pub(crate) fn unknown(reason: impl Into<String>) -> Self {
        Self::OutcomeUnknown {
            reason: reason.into(),
        }
    }

    /// Returns the error for a request that was executed, but whose response cannot be delivered.
    pub(crate) const fn undeliverable(is_command: bool, reason: String) -> Self {
        if is_command {
            Self::OutcomeUnknown { reason }
        } else {
            Self::Refused { reason }
        }
    }

    /// Returns the error for a request that cannot be encoded or decoded.
    pub(crate) fn unreadable(error: PayloadError) -> Self {
        Self::refused(format!(
            "the request cannot be encoded and decoded again: {error}"
        ))
    }

    pub(crate) fn too_large(bytes: usize, bytes_max: usize) -> Self {
        Self::refused(format!(
            "the request takes {bytes} bytes, over the limit of {bytes_max}"
        ))
    }
}

/// Converts a replica's error. A fault of one replica becomes `Unavailable`, because another
/// replica may serve the request.
impl From<quorate_consensus_api::Error> for Error {
    fn from(error: quorate_consensus_api::Error) -> Self {
        use quorate_consensus_api::Error as NodeError;
        match error {
            NodeError::OutcomeUnknown { reason, .. } => Self::unknown(reason),
            NodeError::Refused { reason } | NodeError::WouldLoseQuorum { problem: reason } => {
                Self::Refused { reason }
            }
            NodeError::TooLarge { bytes, bytes_max } => Self::too_large(bytes, bytes_max),
            NodeError::NoLeader { .. } => Self::unavailable("no leader could be reached"),
            NodeError::Lagging { .. } | NodeError::IndexNotReached { .. } => {
                Self::unavailable("the replica is behind its log")
            }
            NodeError::Busy { .. } => Self::unavailable("the replica is busy"),
            NodeError::StorageFull => Self::unavailable("the disk is full"),
            NodeError::Stopped { cause } => {
                Self::unavailable(format!("the replica has stopped: {cause}"))
            }
            other if other.is_unreachable() => Self::unavailable(other.explain().cause),
            other if other.may_have_happened() => Self::unknown(other.to_string()),
            other => Self::refused(other.to_string()),
        }
    }
}
