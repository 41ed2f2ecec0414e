//! [`Request`] and [`Reply`]: the messages between a client and a member, independent of the
//! transport.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Error, Index, Payload, SessionOp};
use quorate_node::{ReadLevel, SessionAnswer};

use crate::protocol::keyed::KeyedAnswer;

/// A client's request to a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// A request in a session: a command, or opening or closing the session.
    Session {
        /// The session operation.
        op: SessionOp,
        /// The encoded command. Empty when a session is opened or closed.
        command: Bytes,
    },
    /// A read-only query.
    Query {
        /// The read level.
        level: ReadLevel,
        /// The encoded query.
        query: Bytes,
    },
    /// A command with an idempotency key.
    Keyed {
        /// The hashes of the key and of its fingerprint, as the log stores them.
        key: [u8; 28],
        /// The encoded command.
        command: Bytes,
    },
}

/// A member's reply to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The reply to a session request: the index at which the request was applied, and its result.
    Session(Index, SessionAnswer),
    /// The encoded result of a query.
    Query(Bytes),
    /// The reply to a command with an idempotency key: the index of this attempt, and its result.
    Keyed(Index, KeyedAnswer),
}

/// Encodes a command, a query or a query result.
pub(crate) fn encode(payload: &impl Payload) -> Result<Bytes, Error> {
    let mut bytes = BytesMut::new();
    payload.encode(&mut bytes).map_err(|error| Error::Refused {
        reason: error.to_string(),
    })?;
    Ok(bytes.freeze())
}
