//! Commands with idempotency keys. A shard has the same table of keys as a single group. The
//! partition of a command's first key remembers its idempotency key.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Index, Payload};
use quorate_node::internal::{KeyedReply, keyed_response};
use quorate_node::{IdempotencyKey, KeyedError, KeyedResponse};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// Maximum duration of the retries of a command. A retry after the key's retention would be applied
/// again.
pub(crate) const KEYED_RETRIES_TIMEOUT: Duration =
    Duration::from_secs(IdempotencyKey::RETENTION.as_secs() / 2);

/// A shard's response to a command with a key. Hosts and clients exchange the variant indexes: add
/// variants at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum KeyedOutcome {
    /// This attempt has applied the command. Holds the response, if it can be encoded.
    Applied(Index, Option<Bytes>),
    /// An earlier attempt has applied the command. Holds the response, if it is cached.
    Replayed(Index, Option<Bytes>),
    /// The command was not applied.
    Rejected(Error),
}

impl KeyedOutcome {
    /// Converts the reply to the attempt at `index`.
    pub(super) fn of(index: Index, reply: KeyedReply) -> Self {
        match reply {
            KeyedReply::Applied(response) => Self::Applied(index, response),
            KeyedReply::Replayed(response) => Self::Replayed(index, response),
            KeyedReply::KeyReused => Self::Rejected(Error::KeyReused),
            KeyedReply::TooManyKeys => Self::Rejected(Error::TooManyKeys),
            KeyedReply::Refused(reason) => Self::Rejected(Error::refused(reason)),
        }
    }

    /// Decodes the user's response.
    pub(crate) fn decode_response<R: Payload>(self) -> Result<KeyedResponse<R>, Error> {
        let reply = match self {
            Self::Applied(index, response) => (index, KeyedReply::Applied(response)),
            Self::Replayed(index, response) => (index, KeyedReply::Replayed(response)),
            Self::Rejected(error) => return Err(error),
        };
        keyed_response(Ok(reply)).map_err(|error| match error {
            KeyedError::Request(error) => error.into(),
            other => Error::unknown(other.to_string()),
        })
    }
}
