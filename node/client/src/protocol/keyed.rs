//! The reply to a command with an idempotency key, and its encoding.
//!
//! ```text
//! u64  index of the entry
//! u8   1 applied now, 2 applied earlier: the response follows
//!      3 applied now, 4 applied earlier: the response is not available
//!      5 the key belongs to another command;  6 no room for the key
//! ```

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Encoding, Rest};
use quorate_consensus_api::{Index, Wire};
use quorate_node::internal::KeyedReply;

use crate::protocol::wire::WireError;

/// The result of a command with an idempotency key, as a member reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyedAnswer {
    /// The command was applied now. Holds the encoded response, if it is available.
    Applied(Option<Bytes>),
    /// An earlier attempt was applied. Holds the encoded response, if it is available.
    Replayed(Option<Bytes>),
    /// Another command was applied with the key.
    KeyReused,
    /// The key is new, and the cluster has no room for it.
    TooManyKeys,
}

impl KeyedAnswer {
    /// Converts the reply of a node. Fails with the reason of a refusal.
    pub(crate) fn of(reply: KeyedReply) -> Result<Self, &'static str> {
        Ok(match reply {
            KeyedReply::Applied(response) => Self::Applied(response),
            KeyedReply::Replayed(response) => Self::Replayed(response),
            KeyedReply::KeyReused => Self::KeyReused,
            KeyedReply::TooManyKeys => Self::TooManyKeys,
            KeyedReply::Refused(reason) => return Err(reason),
        })
    }

    /// Reverses [`of`](Self::of).
    pub(crate) fn into_reply(self) -> KeyedReply {
        match self {
            Self::Applied(response) => KeyedReply::Applied(response),
            Self::Replayed(response) => KeyedReply::Replayed(response),
            Self::KeyReused => KeyedReply::KeyReused,
            Self::TooManyKeys => KeyedReply::TooManyKeys,
        }
    }
}

/// Appends the fields of a reply.
pub(super) fn put(index: Index, answer: &KeyedAnswer, out: &mut BytesMut) {
    let (kind, response): (u8, _) = match answer {
        KeyedAnswer::Applied(Some(response)) => (1, Some(response)),
        KeyedAnswer::Replayed(Some(response)) => (2, Some(response)),
        KeyedAnswer::Applied(None) => (3, None),
        KeyedAnswer::Replayed(None) => (4, None),
        KeyedAnswer::KeyReused => (5, None),
        KeyedAnswer::TooManyKeys => (6, None),
    };
    (index, kind).put(out);
    if let Some(response) = response {
        Rest::put(response, out);
    }
}

/// Decodes the fields of a reply.
pub(super) fn take(from: &mut Bytes) -> Result<(Index, KeyedAnswer), WireError> {
    let index = Index::take(from)?;
    let answer = match u8::take(from)? {
        1 => KeyedAnswer::Applied(Some(Rest::take(from)?)),
        2 => KeyedAnswer::Replayed(Some(Rest::take(from)?)),
        3 => KeyedAnswer::Applied(None),
        4 => KeyedAnswer::Replayed(None),
        5 => KeyedAnswer::KeyReused,
        6 => KeyedAnswer::TooManyKeys,
        _ => return Err(WireError("an unknown result of a command with a key")),
    };
    Ok((index, answer))
}
