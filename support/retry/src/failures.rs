//! [`Failures`]: decides whether a failed request may be sent again, and which error it returns.

use quorate_consensus_api::Error;
use quorate_consensus_api::internal::FailureKind;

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

/// An error type that says whether the request may have taken effect.
pub trait RetryError: Clone {
    /// Returns an error that says that the request may have taken effect. It keeps as much of this
    /// error as the type allows.
    #[must_use]
    fn into_outcome_unknown(self) -> Self;
}

impl RetryError for Error {
    fn into_outcome_unknown(self) -> Self {
        if matches!(self, Self::OutcomeUnknown { .. }) {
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
