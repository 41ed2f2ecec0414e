//! [`Stall`]: the error `Lagging`, as a `NoLeader` with a reserved text.

/// The text that distinguishes a `Lagging` from a `NoLeader`, which has the same error code. Clients
/// and members of 0.1.3 send and compare this text.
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
