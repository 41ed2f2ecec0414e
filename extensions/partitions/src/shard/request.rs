//! The requests and responses of a [`Shard`]. The user's payload keeps its own encoding, after a
//! short header.
//!
//! [`CommandKind`] lists the commands in a shard's log. A sender encodes a command with
//! [`command_bytes`], [`once_bytes`], [`keyed_bytes`] or [`step_bytes`]. The shard decodes it as a
//! [`ShardCommand`], and responds with a [`Reply`].

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::{DecodeBudget, Payload, PayloadError};
use quorate_node::internal::{KeyHashes, KeyHeader};
use quorate_serde_check::{PayloadSchema, TypeSchema};
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::partition::Partition;
use crate::shard::events::Acknowledged;
use crate::shard::keyed::KeyedOutcome;
use crate::shard::once::{OnceOutcome, RequestId};
use crate::shard::transfer::{Progress, ShardStep};
use crate::span::Span;

// The first byte of an encoded command or response. Only responses have `NOT_SERVED` and
// `KEYS_SEPARATED`.
const USER: u8 = 0;
const STEP: u8 = 1;
const NOT_SERVED: u8 = 2;
const ONCE: u8 = 3;
const KEYS_SEPARATED: u8 = 4;
const KEYED: u8 = 5;
const ACKNOWLEDGEMENT: u8 = 6;

/// A command of a shard with its encoding, so that it is encoded only once, however often it is
/// routed.
pub(crate) struct ShardCommand<C> {
    /// The encoding, or the reason why the command of a timer cannot be encoded.
    bytes: Result<Bytes, PayloadError>,
    pub(super) kind: CommandKind<C>,
}

impl<C: Payload> ShardCommand<C> {
    /// Wraps the command of a timer of the user's state machine.
    pub(super) fn of_timer(command: C) -> Self {
        Self {
            bytes: command_bytes(&command),
            kind: CommandKind::Command(command),
        }
    }

    /// Wraps the command of `Outbox::acknowledge`.
    pub(crate) fn of_acknowledgement(acknowledged: Acknowledged, command: C) -> Self {
        let header = encode_with_header(&[ACKNOWLEDGEMENT], &acknowledged);
        Self {
            bytes: header.and_then(|header| encode_with_header(&header, &command)),
            kind: CommandKind::Acknowledgement(acknowledged, command),
        }
    }

    fn decode_with(
        bytes: Bytes,
        decode_command: impl FnOnce(Bytes) -> Result<C, PayloadError>,
        decode_step: impl FnOnce(Bytes) -> Result<ShardStep, PayloadError>,
    ) -> Result<Self, PayloadError> {
        let kind = match bytes.first() {
            Some(&USER) => CommandKind::Command(decode_command(bytes.slice(1..))?),
            Some(&STEP) => CommandKind::Step(decode_step(bytes.slice(1..))?),
            Some(&ONCE) => {
                let (id, command) = split_header(&bytes)?;
                CommandKind::ExactlyOnce(id, decode_command(bytes.slice_ref(command))?)
            }
            Some(&KEYED) => {
                let ((hashes, keys_max), command) = split_header(&bytes)?;
                CommandKind::Keyed(
                    KeyHeader::from_bytes(hashes),
                    u32::from_le_bytes(keys_max),
                    decode_command(bytes.slice_ref(command))?,
                )
            }
            Some(&ACKNOWLEDGEMENT) => {
                let (header, command) = split_header(&bytes)?;
                CommandKind::Acknowledgement(header, decode_command(bytes.slice_ref(command))?)
            }
            _ => return Err(unknown_kind()),
        };
        Ok(Self {
            bytes: Ok(bytes),
            kind,
        })
    }

    /// Returns the size of the encoding in bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.as_ref().map_or(0, Bytes::len)
    }

    /// Returns true if the command may end the service of some keys, or may delete keys.
    pub(super) const fn withdraws_keys(&self) -> bool {
        matches!(
            self.kind,
            CommandKind::Step(
                ShardStep::Seal { .. } | ShardStep::Release(_) | ShardStep::Import { .. }
            )
        )
    }

    /// Returns the user's command, unless it has a header.
    pub(crate) const fn plain_command(&self) -> Option<&C> {
        match &self.kind {
            CommandKind::Command(command) => Some(command),
            _ => None,
        }
    }

    /// Returns the user's command, or `None` for an internal step or an acknowledgement.
    pub(crate) const fn user_command(&self) -> Option<&C> {
        match &self.kind {
            CommandKind::Command(command)
            | CommandKind::ExactlyOnce(_, command)
            | CommandKind::Keyed(_, _, command) => Some(command),
            CommandKind::Acknowledgement(..) | CommandKind::Step(_) => None,
        }
    }
}

/// The kind and the decoded payload of a [`ShardCommand`]. `C` is the user's command.
pub(super) enum CommandKind<C> {
    /// A command that is applied each time that it is in the log.
    Command(C),
    /// A command that is applied only if the shard has no record of its ID.
    ExactlyOnce(RequestId, C),
    /// A command that is applied only if the shard does not know its idempotency key, and has
    /// fewer keys than the limit of the host that sent the command.
    Keyed(KeyHeader, u32, C),
    /// The command that removes delivered events.
    Acknowledgement(Acknowledged, C),
    /// An internal command of a split or an import.
    Step(ShardStep),
}

/// Returns the header that follows the first byte of a command, and the user's command.
fn split_header<H: DeserializeOwned>(bytes: &[u8]) -> Result<(H, &[u8]), PayloadError> {
    postcard::take_from_bytes(bytes.get(1..).unwrap_or_default())
        .map_err(|error| PayloadError(error.to_string()))
}

/// Encodes a plain command of the user.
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

/// Encodes a command with an idempotency key. `command` is the encoding of the user's command.
pub(crate) fn keyed_bytes(key: &KeyHashes, keys_max: u32, command: &[u8]) -> Bytes {
    [&[KEYED][..], key, &keys_max.to_le_bytes(), command]
        .concat()
        .into()
}

/// Returns true if `bytes` encodes a command with an idempotency key.
pub(crate) fn is_keyed(bytes: &[u8]) -> bool {
    bytes.first() == Some(&KEYED)
}

/// Encodes an internal step.
pub(crate) fn step_bytes(step: &ShardStep) -> Result<Bytes, PayloadError> {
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

/// Returns `header`, followed by the encoding of `value`.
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

/// Encodes a response, or the answer to a query. `is_command` selects the error: a command has
/// taken effect even if its response cannot be encoded.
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

/// Returns the error for an unknown first byte.
pub(crate) fn unknown_kind() -> PayloadError {
    PayloadError("unknown message type for partitions".to_owned())
}

impl<C: Payload> Payload for ShardCommand<C> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        out.put_slice(&self.bytes.clone()?);
        Ok(())
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        Self::decode_with(bytes, C::decode, ShardStep::decode)
    }

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        Self::decode_with(
            bytes,
            |command| C::decode_limited(command, budget),
            |step| ShardStep::decode_limited(step, budget),
        )
    }

    /// Returns the stored bytes without a round-trip check, because a routed command was decoded
    /// from them.
    fn into_bytes(self) -> Result<Bytes, PayloadError> {
        self.bytes
    }

    /// Returns the stored bytes, because the router has decoded them within the limits.
    fn into_limited_bytes(self) -> Result<Bytes, PayloadError> {
        self.bytes
    }

    fn type_schema() -> TypeSchema {
        C::type_schema()
    }

    fn schema() -> PayloadSchema {
        C::schema()
    }

    fn is_known_to(schema: &PayloadSchema, encoded: &[u8]) -> bool {
        let command = match encoded {
            [USER, command @ ..] => Some(command),
            [ONCE, ..] => split_header::<RequestId>(encoded).ok().map(|it| it.1),
            [KEYED, ..] => split_header::<(KeyHashes, [u8; 4])>(encoded)
                .ok()
                .map(|it| it.1),
            [ACKNOWLEDGEMENT, ..] => split_header::<Acknowledged>(encoded).ok().map(|it| it.1),
            _ => None,
        };
        command.is_none_or(|command| C::is_known_to(schema, command))
    }
}

/// A user's query with its consistency level and optional span.
pub(crate) struct ShardQuery<Q> {
    /// True if any replica may answer from its local state. Otherwise the read is linearizable.
    pub(crate) is_stale: bool,
    /// The keys that a single partition must serve, in addition to the keys that the query names.
    pub(crate) span: Option<Span>,
    pub(crate) query: Q,
}

impl<Q> ShardQuery<Q> {
    /// Returns true if `served` contains the span and all keys of the query.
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

    /// No log holds a query, so the limits always apply.
    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        let budget = DecodeBudget::new(bytes.len());
        Self::decode_limited(bytes, &budget)
    }

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        let ((is_stale, span), rest) =
            postcard::take_from_bytes(&bytes).map_err(|error| PayloadError(error.to_string()))?;
        Ok(Self {
            is_stale,
            span,
            query: Q::decode_limited(bytes.slice(bytes.len() - rest.len()..), budget)?,
        })
    }
}

/// A shard's response to a command or a query.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Reply<T> {
    /// The user's response to a plain command, or the answer to a query.
    Done(T),
    /// The response to an internal step.
    Step(Progress),
    /// The group does not serve all keys of the request. The request had no effect.
    NotServed,
    /// The response to an exactly-once command.
    ExactlyOnce(OnceOutcome<T>),
    /// A split has separated the keys of an exactly-once command or of a command with an
    /// idempotency key, and no attempt was applied before.
    KeysSeparated,
    /// The response to a command with an idempotency key.
    Keyed(KeyedOutcome),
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
            Self::NotServed => {
                out.put_u8(NOT_SERVED);
                Ok(())
            }
            Self::ExactlyOnce(outcome) => {
                out.put_u8(ONCE);
                outcome.encode(out)
            }
            Self::Keyed(outcome) => {
                out.put_u8(KEYED);
                outcome.encode(out)
            }
            Self::KeysSeparated => {
                out.put_u8(KEYS_SEPARATED);
                Ok(())
            }
        }
    }

    fn decode(mut bytes: Bytes) -> Result<Self, PayloadError> {
        match bytes.try_get_u8() {
            Ok(USER) => T::decode(bytes).map(Self::Done),
            Ok(STEP) => Progress::decode(bytes).map(Self::Step),
            Ok(NOT_SERVED) if bytes.is_empty() => Ok(Self::NotServed),
            Ok(ONCE) => OnceOutcome::decode(bytes).map(Self::ExactlyOnce),
            Ok(KEYED) => KeyedOutcome::decode(bytes).map(Self::Keyed),
            Ok(KEYS_SEPARATED) if bytes.is_empty() => Ok(Self::KeysSeparated),
            _ => Err(unknown_kind()),
        }
    }

    fn type_schema() -> TypeSchema {
        T::type_schema()
    }
}
