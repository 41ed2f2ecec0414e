//! [`Error`]: why a request has failed, and whether it may have taken effect.

use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use crate::explanation::{Explain, Explanation};
use crate::{Index, SessionId, StopCause};

/// The error of a request to a node.
///
/// Only after [`OutcomeUnknown`](Self::OutcomeUnknown) and
/// [`SessionExpired`](Self::SessionExpired) may the request have taken effect; see
/// [`may_have_happened`](Self::may_have_happened). The node keeps running after every error except
/// [`Stopped`](Self::Stopped).
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum Error {
    /// No leader was reached before the deadline, or this node was removed from the cluster. **The
    /// request had no effect.** Retry the request, at another member if this node was removed.
    NoLeader {
        /// The time that the node spent trying.
        waited: Duration,
        /// The log index as of which this node knows that it was removed, if it was removed.
        removed: Option<Index>,
    },
    /// Too many requests are in flight. **The request had no effect.** Retry the request later.
    Busy {
        /// The node's budget for requests in flight, in bytes.
        bytes_max: usize,
    },
    /// The request exceeds a size limit. **The request had no effect,** and a retry fails too.
    TooLarge {
        /// The size of the request, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The node or its engine rejected the request. **The request had no effect.**
    Refused {
        /// The reason for the rejection.
        reason: String,
    },
    /// The leader rejected a membership change, because no majority of the new voters responds.
    /// **The request had no effect.** An operator can force a removal.
    WouldLoseQuorum {
        /// The voters that do not respond, and the safe remedies.
        problem: String,
    },
    /// **The request may have taken effect, or may still take effect,** even after a read. Retry it
    /// only with an idempotency key or in its session, or if the command is idempotent.
    OutcomeUnknown {
        /// The reason why the outcome or the response is unknown.
        reason: &'static str,
        /// Whether the command was certainly applied, and only its response is lost.
        was_applied: bool,
    },
    /// The session is unknown, because it expired, was closed or was evicted. **This attempt had no
    /// effect,** but an earlier attempt of the same command may have been applied. Open a new
    /// session for the next commands.
    SessionExpired {
        /// The unknown session.
        session: SessionId,
    },
    /// The disk has no free space for new entries. **The request had no effect.** The node accepts
    /// requests again once space is freed.
    StorageFull,
    /// The node has stopped. **The request had no effect.** Restart the node.
    Stopped {
        /// The reason why the node stopped.
        cause: StopCause,
    },
    /// A client reached no member. **The request had no effect.** Check the client's addresses.
    Unreachable {
        /// The address of the last attempt.
        address: Arc<str>,
        /// The reason why that attempt failed.
        problem: Arc<str>,
    },
    /// A process accepted a client's connection, but the handshake failed, for example because of a
    /// wrong secret. **The request had no effect.** Check the client's credentials.
    HandshakeFailed {
        /// The address of the process.
        address: Arc<str>,
        /// The reason why the handshake failed.
        problem: Arc<str>,
    },
    /// A read asked for a log index that this node had not committed by the deadline. Either the
    /// node is behind, or the cluster has no such entry.
    IndexNotReached {
        /// The index that the read asked for.
        index: Index,
        /// The time that the read waited.
        waited: Duration,
    },
    /// This node's state machine did not reach the committed entries before the deadline, because
    /// it applies slowly or the node is catching up. Without a leader, a request may also have
    /// waited for a large entry in transit. During a long restore of a snapshot, and on a diverged
    /// replica, the request fails at once.
    ///
    /// **The request had no effect.** Retry the request, preferably at another member.
    Lagging {
        /// The time that the request waited.
        waited: Duration,
    },
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        let no_effect = |cause: &str| Explanation::new(cause).with_no_effect();
        match self {
            Self::NoLeader {
                waited,
                removed: None,
            } => no_effect(&format!(
                "no leader could be reached within {} ms",
                waited.as_millis()
            ))
            .with_remedy("try again"),
            Self::NoLeader {
                removed: Some(at), ..
            } => no_effect(&format!(
                "this node was removed from the cluster (as of entry {at})"
            ))
            .with_remedy("ask a member"),
            Self::Busy { bytes_max } => no_effect(&format!(
                "the node is busy: {bytes_max} bytes of requests are in flight"
            ))
            .with_remedy("try again later"),
            Self::TooLarge { bytes, bytes_max } => no_effect(&format!(
                "the request takes {bytes} bytes, over the limit of {bytes_max}"
            )),
            Self::Refused { reason } => no_effect(reason),
            Self::WouldLoseQuorum { problem } => {
                no_effect(&format!("{problem}; an operator can force it"))
            }
            Self::OutcomeUnknown {
                reason,
                was_applied: true,
            } => Explanation::new(format!("the command was applied, but {reason}")),
            Self::OutcomeUnknown { reason, .. } => {
                Explanation::new(format!("the outcome is unknown: {reason}"))
                    .with_outcome("it may have happened")
            }
            Self::SessionExpired { session } => {
                Explanation::new(format!("session {session} is unknown or has expired"))
                    .with_outcome("this attempt did not happen")
                    .with_remedy("open a new session")
            }
            Self::StorageFull => {
                no_effect("the disk is full").with_remedy("make room and try again")
            }
            Self::Unreachable { address, problem } => {
                no_effect(&format!("no member answers at {address}: {problem}"))
            }
            Self::HandshakeFailed { address, problem } => {
                no_effect(&format!("the handshake with {address} failed: {problem}"))
            }
            Self::IndexNotReached { index, waited } => no_effect(&format!(
                "this node did not commit entry {index} within {} ms",
                waited.as_millis()
            ))
            .with_remedy("check that the index comes from this cluster, or ask another member"),
            // A program also prints this message when its node ends, and the cause may then be a
            // committed command. So the message does not say that something did not happen.
            Self::Stopped { cause } => Explanation::new(format!("the node has stopped: {cause}"))
                .with_outcome("the requests that it refuses have no effect"),
            Self::Lagging { waited } if waited.is_zero() => {
                no_effect("this node's state machine is behind the log, or waits for a repair")
                    .with_remedy("ask another member, or see the cluster's status")
            }
            Self::Lagging { waited } => {
                let cause = format!(
                    "this node's state machine did not catch up with the log within {} ms, because it \
                     applies slowly, the node is behind, or a large entry is in transit",
                    waited.as_millis()
                );
                no_effect(&cause).with_remedy("try again or ask another member")
            }
        }
    }
}

impl Error {
    /// Returns whether the request may have taken effect. That includes
    /// [`SessionExpired`](Self::SessionExpired), because an expired session no longer knows whether
    /// an earlier attempt was applied.
    pub const fn may_have_happened(&self) -> bool {
        matches!(
            self,
            Self::OutcomeUnknown { .. } | Self::SessionExpired { .. }
        )
    }

    /// Returns whether the command was certainly applied, and only its response is lost. Do not
    /// repeat such a command.
    pub const fn was_applied(&self) -> bool {
        matches!(
            self,
            Self::OutcomeUnknown {
                was_applied: true,
                ..
            }
        )
    }

    /// Returns whether a client reached no member: the error is
    /// [`Unreachable`](Self::Unreachable) or [`HandshakeFailed`](Self::HandshakeFailed).
    pub const fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::HandshakeFailed { .. }
        )
    }

    /// Returns whether the error is [`HandshakeFailed`](Self::HandshakeFailed).
    pub const fn is_handshake_failure(&self) -> bool {
        matches!(self, Self::HandshakeFailed { .. })
    }

    /// Creates the error for a request that may or may not have taken effect.
    #[must_use]
    pub const fn outcome_unknown(reason: &'static str) -> Self {
        Self::OutcomeUnknown {
            reason,
            was_applied: false,
        }
    }

    /// Creates the error for a command that was applied, and whose response is lost. `reason`
    /// continues the sentence "the command was applied, but ...".
    #[must_use]
    pub const fn response_lost(reason: &'static str) -> Self {
        Self::OutcomeUnknown {
            reason,
            was_applied: true,
        }
    }

    /// Creates an [`Unreachable`](Self::Unreachable) error. For authors of clients.
    #[must_use]
    pub fn unreachable(address: &str, problem: &str) -> Self {
        Self::Unreachable {
            address: address.into(),
            problem: problem.into(),
        }
    }

    /// Creates a [`HandshakeFailed`](Self::HandshakeFailed) error. For authors of clients.
    #[must_use]
    pub fn handshake_failed(address: &str, problem: &str) -> Self {
        Self::HandshakeFailed {
            address: address.into(),
            problem: problem.into(),
        }
    }
}

/// The error for a response that the members could not encode or keep.
pub const RESPONSE_UNAVAILABLE: Error = Error::response_lost(
    "its response is too large or cannot be encoded; make the response smaller, or see the members' \
     warning `a response cannot be encoded` for the type, the attribute and the remedy",
);

/// The error for a response that the caller could not decode.
pub const RESPONSE_UNDECODABLE: Error = Error::response_lost(
    "its response does not decode; build the client and the members with the same types",
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_error_has_its_message() {
        let waited = Duration::from_millis(5);
        let session = SessionId {
            index: Index(7),
            offset: 3,
        };
        for (error, message) in [
            (
                Error::NoLeader {
                    waited,
                    removed: None,
                },
                "no leader could be reached within 5 ms; it did not happen, try again",
            ),
            (
                Error::NoLeader {
                    waited,
                    removed: Some(Index(9)),
                },
                "this node was removed from the cluster (as of entry 9); it did not happen, ask a member",
            ),
            (
                Error::Busy { bytes_max: 6 },
                "the node is busy: 6 bytes of requests are in flight; it did not happen, try again later",
            ),
            (
                Error::TooLarge {
                    bytes: 2,
                    bytes_max: 1,
                },
                "the request takes 2 bytes, over the limit of 1; it did not happen",
            ),
            (
                Error::Refused {
                    reason: "why".to_owned(),
                },
                "why; it did not happen",
            ),
            (
                Error::outcome_unknown("why"),
                "the outcome is unknown: why; it may have happened",
            ),
            (
                Error::response_lost("why"),
                "the command was applied, but why",
            ),
            (
                Error::WouldLoseQuorum {
                    problem: "why".to_owned(),
                },
                "why; an operator can force it; it did not happen",
            ),
            (
                Error::IndexNotReached {
                    index: Index(9),
                    waited,
                },
                "this node did not commit entry 9 within 5 ms; it did not happen, check that the index comes from this cluster, or ask another member",
            ),
            (
                Error::SessionExpired { session },
                "session 7.3 is unknown or has expired; this attempt did not happen, open a new session",
            ),
            (
                Error::StorageFull,
                "the disk is full; it did not happen, make room and try again",
            ),
            (
                Error::Stopped {
                    cause: "why".into(),
                },
                "the node has stopped: why; the requests that it refuses have no effect",
            ),
            (
                Error::unreachable("a:1", "why"),
                "no member answers at a:1: why; it did not happen",
            ),
            (
                Error::handshake_failed("a:1", "why"),
                "the handshake with a:1 failed: why; it did not happen",
            ),
        ] {
            assert_eq!(error.to_string(), message);
        }
    }
}
