//! [`Failures`]: decides whether a failed request may be sent again, and which error it returns.

use crate::error::Error;

/// The consequence of sending a request again after an attempt that got no response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetrySafety {
    /// The request changes nothing, so it does not matter whether an attempt was executed.
    ReadOnly,
    /// The request takes effect once however often it is sent, for example because it has a
    /// sequence number.
    Idempotent,
    /// Each attempt may take effect, so an attempt without a response ends the request.
    AtMostOnce,
}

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
    pub(super) const fn is_target_down(self) -> bool {
        matches!(
            self,
            Self::Unreachable | Self::HandshakeFailed | Self::Stopped | Self::Removed
        )
    }
}

/// An error type that says whether the request may have taken effect.
pub trait RetryError: Clone {
    /// Returns an error that says that the request may have taken effect. It keeps as much of this
    /// error as the type allows.
    #[must_use]
    fn into_outcome_unknown(self) -> Self;
}

impl RetryError for Error {
    fn into_outcome_unknown(self) -> Self {
        if self.may_have_happened() {
            return self;
        }
        Self::outcome_unknown("an attempt got no response")
    }
}

/// The summary of the failed attempts of a request: whether any of them may have taken effect, and
/// the most informative error.
#[derive(Debug)]
pub struct Failures<E> {
    safety: RetrySafety,
    may_have_happened: bool,
    most_informative: Option<(FailureKind, E)>,
}

impl<E: RetryError> Failures<E> {
    /// Creates the summary of a request that has not been sent yet.
    pub const fn new(safety: RetrySafety) -> Self {
        Self {
            safety,
            may_have_happened: false,
            most_informative: None,
        }
    }

    /// Returns the consequence of sending the request again.
    pub const fn safety(&self) -> RetrySafety {
        self.safety
    }

    /// Returns whether any attempt may have taken effect. If so, the request must keep its sequence
    /// number, because it could be applied a second time under a new number.
    pub const fn may_have_happened(&self) -> bool {
        self.may_have_happened
    }

    /// Records a failed attempt. Returns `Ok` if the request may be sent again.
    ///
    /// # Errors
    /// The error of the request, if a retry is useless or unsafe.
    pub fn record(&mut self, kind: FailureKind, error: E) -> Result<(), E> {
        let is_final = match kind {
            FailureKind::Permanent => true,
            FailureKind::NoResponse => self.safety == RetrySafety::AtMostOnce,
            _ => false,
        };
        if is_final {
            self.record_effect(kind);
            return Err(self.final_error(error));
        }
        self.remember(kind, error);
        Ok(())
    }

    /// Records a failed attempt like [`record`](Self::record), for a caller that continues in any
    /// case, such as with concurrent attempts.
    pub fn remember(&mut self, kind: FailureKind, error: E) {
        self.record_effect(kind);
        match &self.most_informative {
            Some((known, _)) if *known > kind => {}
            _ => self.most_informative = Some((kind, error)),
        }
    }

    fn record_effect(&mut self, kind: FailureKind) {
        if kind == FailureKind::NoResponse && self.safety != RetrySafety::ReadOnly {
            self.may_have_happened = true;
        }
    }

    /// Returns the error for a request that has run out of targets or time: the latest error of the
    /// most informative kind. Returns `None` if no attempt has failed.
    pub fn error(&self) -> Option<E> {
        let (_, error) = self.most_informative.as_ref()?;
        Some(self.final_error(error.clone()))
    }

    /// Returns the error for a request that ends because of `cause`. That is `cause` itself, unless
    /// an attempt may have taken effect.
    pub fn final_error(&self, cause: E) -> E {
        if self.may_have_happened {
            cause.into_outcome_unknown()
        } else {
            cause
        }
    }
}
