//! [`Reply`]: what the state machine and the sessions of clients answer.

use bytes::Bytes;
use consensus_api::{Error, SessionId};

/// The answer to a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply<A> {
    /// Of the state machine.
    Answer(A),
    /// In a session.
    Session(Result<SessionAnswer, Error>),
}

/// The answer to a request in a session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionAnswer {
    /// A session was opened.
    Opened(SessionId),
    /// The command was carried out, now or earlier. This is the state machine's answer, encoded: the same bytes for every retry.
    Answered(Bytes),
    /// The command was carried out, once. Its answer is not available, because it cannot be encoded or was too large to be remembered.
    CarriedOut,
    /// The session is closed.
    Closed,
}

/// The command behind [`SessionOp::Open`](consensus_api::SessionOp::Open) that asks for a session ID that no other cluster gives out.
/// Versions before 0.1.2 ignore it.
#[doc(hidden)]
pub const UNIQUE_SESSION: &[u8] = &[1];
