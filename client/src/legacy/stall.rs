//! [`Stall`]: the error `Lagging`, as a `NoLeader` with a reserved text.

/// The text of a `Lagging`. Clients before version 0.1.2 retry such an error like any `NoLeader`,
/// and show the text as its reason.
const LAGGING: &str = "the member's state machine is behind its log";

/// The two errors that share an error code. With both, the request has timed out without effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stall {
    /// The member has no leader. The error's text may say why.
    NoLeader,
    /// The member's state machine is behind its log.
    Lagging,
}

impl Stall {
    /// Returns the text that identifies this error.
    pub(crate) const fn encode(self) -> &'static str {
        match self {
            Self::NoLeader => "",
            Self::Lagging => LAGGING,
        }
    }

    /// Identifies an error by its `text`.
    pub(crate) fn decode(text: &[u8]) -> Self {
        if text == LAGGING.as_bytes() {
            Self::Lagging
        } else {
            Self::NoLeader
        }
    }
}
