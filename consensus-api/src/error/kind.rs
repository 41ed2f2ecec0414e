//! [`FailureKind`]: the classification of an [`Error`] for retries. It is in this crate so that
//! the compiler demands a kind for each new variant.

use crate::Error;

/// The way in which an attempt has failed. Later variants tell the user more about why the
/// request has failed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FailureKind {
    /// Nothing accepted the connection.
    Unreachable,
    /// The request was sent, and its outcome is unknown. After any other kind of failure, the
    /// attempt had no effect.
    NoResponse,
    /// The target has stopped.
    Stopped,
    /// The target was removed from the cluster.
    Removed,
    /// A process accepted the connection, but did not admit the client. The user may have to
    /// correct the client's credentials, so a target that is out of service must not hide this.
    HandshakeFailed,
    /// A running target cannot serve the request now, for example because it has no leader.
    Unavailable,
    /// The target's state machine is behind the log, or behind the index that a read asks for.
    Lagging,
    /// No retry can help.
    Permanent,
}

impl FailureKind {
    /// Classifies the error of a node, or of the connection to a node.
    pub const fn of(error: &Error) -> Self {
        match error {
            Error::HandshakeFailed { .. } => Self::HandshakeFailed,
            Error::Unreachable { .. } => Self::Unreachable,
            Error::Stopped { .. } => Self::Stopped,
            Error::OutcomeUnknown { .. } => Self::NoResponse,
            Error::NoLeader {
                removed: Some(_), ..
            } => Self::Removed,
            Error::NoLeader { .. } | Error::Busy { .. } | Error::StorageFull => Self::Unavailable,
            Error::Lagging { .. } | Error::IndexNotReached { .. } => Self::Lagging,
            Error::Refused { .. }
            | Error::WouldLoseQuorum { .. }
            | Error::TooLarge { .. }
            | Error::SessionExpired { .. } => Self::Permanent,
        }
    }

    /// Returns whether the target is out of service, which says nothing about the other targets.
    pub const fn is_target_down(self) -> bool {
        matches!(
            self,
            Self::Unreachable | Self::HandshakeFailed | Self::Stopped | Self::Removed
        )
    }
}
