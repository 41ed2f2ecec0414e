//! The requests and responses of a [`Shard`]. The user's payload keeps its own encoding, after a
//! short header.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::internal::PayloadSchema;
use consensus_api::{Payload, PayloadError};

use crate::error::Error;
use crate::partition::Partition;
use crate::shard::once::{Once, RequestId};
use crate::shard::transfer::{Progress, Step};
use crate::span::Span;

// The first byte of an encoded command or response. Only responses have `ELSEWHERE` and `APART`.
const USER: u8 = 0;
const STEP: u8 = 1;
const ELSEWHERE: u8 = 2;
const ONCE: u8 = 3;
const APART: u8 = 4;

/// A command of a shard with its encoding, so that it is encoded only once, however often it is
/// routed.
pub(crate) struct ShardCommand<C> {
    /// The encoding, or the reason why the command of a timer cannot be encoded.
    bytes: Result<Bytes, PayloadError>,
    pub(super) content: Content<C>,
}

impl<C: Payload> ShardCommand<C> {
    pub(super) fn of_timer(command: C) -> Self {
        Self {
            bytes: command_bytes(&command),
            content: Content::Command(command),
        }
    }

    /// Returns the size of the encoding in bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.as_ref().map_or(0, Bytes::len)
    }

    /// Returns true if the command may end the service of some keys, or may delete keys.
    pub(super) const fn withdraws_keys(&self) -> bool {
        matches!(
            self.content,
            Content::Step(Step::Seal { .. } | Step::Release(_) | Step::Import { .. })
        )
    }

    /// Returns the user's command, unless it is an exactly-once command.
    pub(crate) const fn plain_command(&self) -> Option<&C> {
        match &self.content {
            Content::Command(command) => Some(command),
            Content::Once(..) | Content::Step(_) => None,
        }
    }

    /// Returns the user's command, or `None` for an internal step.
    pub(crate) const fn user_command(&self) -> Option<&C> {
        match &self.content {
            Content::Command(command) | Content::Once(_, command) => Some(command),
            Content::Step(_) => None,
        }
    }
}

pub(super) enum Content<C> {
    Command(C),
    Once(RequestId, C),
    Step(Step),
}

pub(crate) fn command_bytes(command: &impl Payload) -> Result<Bytes, PayloadError> {
    encode_with_header(&[USER], command)
}

/// Encodes an exactly-once command. `command` is the encoding of the user's command.
pub(crate) fn once_bytes(id: RequestId, command: &[u8]) -> Result<Bytes, PayloadError> {
    Ok([&encode_with_header(&[ONCE], &id)?, command]
        .concat()
        .into())
}

/// Returns true if `bytes` encodes an exactly-once command.
pub(crate) fn is_once(bytes: &[u8]) -> bool {
    bytes.first() == Some(&ONCE)
}

pub(crate) fn step_bytes(step: &Step) -> Result<Bytes, PayloadError> {
    encode_with_header(&[STEP], step)
}

/// Encodes a query. With a `span`, the query is routed by that span instead of its keys.
pub(crate) fn query_bytes(
    query: &impl Payload,
    span: Option<&Span>,
    is_stale: bool,
) -> Result<Bytes, PayloadError> {
    encode_with_header(
        &postcard::to_stdvec(&(is_stale, span)).map_err(|error| PayloadError(error.to_string()))?,
        query,
    )
}

pub(crate) fn encode_with_header(
    header: &[u8],
    value: &impl Payload,
) -> Result<Bytes, PayloadError> {
    // Most values fit, and then need a single allocation.
    let mut bytes = BytesMut::with_capacity(256);
    bytes.put_slice(header);
    value.encode(&mut bytes)?;
    Ok(bytes.freeze())
}

/// Encodes a response, or the answer to a query.
pub(crate) fn encoded(response: &impl Payload, is_command: bool) -> Result<Bytes, Error> {
    let what = if is_command {
        "the command was applied, but its response"
    } else {
        "the answer"
    };
    let unsendable =
        |error| Error::undeliverable(is_command, format!("{what} cannot be encoded: {error}"));
    encode_with_header(&[], response).map_err(unsendable)
}

pub(crate) fn unknown_kind() -> PayloadError {
    PayloadError("unknown message type for partitions".to_owned())
}

impl<C: Payload> Payload for ShardCommand<C> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        out.put_slice(&self.bytes.clone()?);
        Ok(())
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        let content = match bytes.first() {
            Some(&USER) => Content::Command(C::decode(bytes.slice(1..))?),
            Some(&STEP) => Content::Step(Step::decode(bytes.slice(1..))?),
            Some(&ONCE) => {
                let (id, rest) = postcard::take_from_bytes(&bytes[1..])
                    .map_err(|error| PayloadError(error.to_string()))?;
                Content::Once(id, C::decode(bytes.slice(bytes.len() - rest.len()..))?)
            }
            _ => return Err(unknown_kind()),
        };
        Ok(Self {
            bytes: Ok(bytes),
            content,
        })
    }

    /// Returns the stored bytes without a round-trip check, because a routed command was decoded
    /// from them.
    fn into_bytes(self) -> Result<Bytes, PayloadError> {
        self.bytes
    }

    fn form() -> PayloadSchema {
        C::form()
    }
}

/// A user's query with its consistency level and optional span.
pub(crate) struct ShardQuery<Q> {
    pub(crate) is_stale: bool,
    pub(crate) span: Option<Span>,
    pub(crate) query: Q,
}

impl<Q> ShardQuery<Q> {
    pub(crate) fn is_within<S: Partition<Query = Q>>(&self, served: &Span) -> bool {
        self.span.as_ref().is_none_or(|span| served.covers(span))
            && served.contains_all(S::query_keys(&self.query))
    }
}

impl<Q: Payload> Payload for ShardQuery<Q> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        out.put(query_bytes(&self.query, self.span.as_ref(), self.is_stale)?);
        Ok(())
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        let ((is_stale, span), rest) =
            postcard::take_from_bytes(&bytes).map_err(|error| PayloadError(error.to_string()))?;
        Ok(Self {
            is_stale,
            span,
            query: Q::decode(bytes.slice(bytes.len() - rest.len()..))?,
        })
    }
}

/// A shard's response to a command or a query.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Reply<T> {
    Done(T),
    Step(Progress),
    /// The group does not serve all keys of the request. The request had no effect.
    Elsewhere,
    Once(Once<T>),
    /// A split has separated the keys of an exactly-once command, and no attempt was applied
    /// before.
    Apart,
}

impl<T> Reply<T> {
    /// Returns the response to a step.
    pub(crate) fn into_progress(self) -> Result<Progress, Error> {
        match self {
            Self::Step(Progress::Refused(reason)) => Err(Error::Refused { reason }),
            Self::Step(progress) => Ok(progress),
            _ => Err(Error::unavailable("the group was not reached")),
        }
    }
}

impl<T: Payload> Payload for Reply<T> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        match self {
            Self::Done(output) => {
                out.put_u8(USER);
                output.encode(out)
            }
            Self::Step(progress) => {
                out.put_u8(STEP);
                progress.encode(out)
            }
            Self::Elsewhere => {
                out.put_u8(ELSEWHERE);
                Ok(())
            }
            Self::Once(outcome) => {
                out.put_u8(ONCE);
                outcome.encode(out)
            }
            Self::Apart => {
                out.put_u8(APART);
                Ok(())
            }
        }
    }

    fn decode(mut bytes: Bytes) -> Result<Self, PayloadError> {
        match bytes.try_get_u8() {
            Ok(USER) => T::decode(bytes).map(Self::Done),
            Ok(STEP) => Progress::decode(bytes).map(Self::Step),
            Ok(ELSEWHERE) if bytes.is_empty() => Ok(Self::Elsewhere),
            Ok(ONCE) => Once::decode(bytes).map(Self::Once),
            Ok(APART) if bytes.is_empty() => Ok(Self::Apart),
            _ => Err(unknown_kind()),
        }
    }
}
