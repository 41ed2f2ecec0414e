//! [`Reply`]: the response to an applied command.

use bytes::Bytes;
use consensus_api::{Error, SessionId};

/// The response to an applied command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply<A> {
    /// The state machine's response to a command outside a session.
    Answer(A),
    /// The result of a session request.
    Session(Result<SessionAnswer, Error>),
}

/// The response to a session request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionAnswer {
    /// A session was opened.
    Opened(SessionId),
    /// The command was applied, now or earlier. Holds the state machine's encoded response, which is the same for every retry.
    Answered(Bytes),
    /// The command was applied exactly once, but its response is unavailable: it could not be encoded, or was too large to cache.
    CarriedOut,
    /// The session is closed.
    Closed,
}

/// The payload of a [`SessionOp::Open`](consensus_api::SessionOp::Open) that requests a session ID which is unique across clusters.
/// Versions before 0.1.2 ignore it.
#[doc(hidden)]
pub const UNIQUE_SESSION: &[u8] = &[1];
