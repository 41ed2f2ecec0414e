//! [`Command`]: a command of the user, or one of the crate's own commands.
//!
//! ```text
//! the user's encoding                     a command of the user
//! MARK, ESCAPED, the user's encoding      a command of the user whose encoding begins with MARK
//! MARK, INTERNAL, postcard                an internal command
//! ```
//!
//! So logs, clients and the checks of types between versions see the user's type unchanged.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_consensus_api::{Payload, PayloadError, SerdePayload};
use quorate_serde_check::{DecodeBudget, PayloadSchema, TypeSchema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::format::{Interval, RowType, StoredRow};

const MARK: &[u8] = b"\xff\xffredb";
const ESCAPED: u8 = 0;
const INTERNAL: u8 = 1;

/// The command type of a [`Redb`](crate::Redb). Create it from your own command `C` with `into()`.
///
/// It has the encoding, the JSON form and the schema of `C`. The crate's own commands for timers,
/// the outbox and splits have this type too. A client cannot create them, and a node refuses their
/// bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command<C>(SerdeCommand<C>);

/// The serde form of a [`Command`], for gateways and tools. It parses only the user's commands, and
/// shows the crate's own commands as `{"quorate-redb": ...}`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SerdeCommand<C>(Kind<C>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Kind<C> {
    User(C),
    Internal(Internal),
}

/// The crate's own commands. Logs and backups store them, so new variants must go at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Internal {
    /// Fires those of these timers that are still set and due.
    FireTimers(Vec<TimerName>),
    /// Removes the events up to this sequence number.
    Acknowledge(u64),
    InsertPage(PageRows),
    DeleteRange(Interval),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TimerName {
    pub(crate) key: Bytes,
    /// The encoded [`State::Timer`](crate::State::Timer).
    pub(crate) id: Bytes,
}

/// All rows, timers and events of consecutive keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct PageRows {
    /// The version of the rows.
    pub(crate) version: u32,
    pub(crate) rows: Vec<StoredRow>,
    /// The type of each table that has rows in this page.
    pub(crate) types: Vec<(Bytes, RowType)>,
}

impl<C> Command<C> {
    /// Returns the user's command, or `None` for one of the crate's own commands, which a change
    /// stream has too.
    pub fn into_inner(self) -> Option<C> {
        match self.into_kind() {
            Kind::User(command) => Some(command),
            Kind::Internal(_) => None,
        }
    }

    pub(crate) const fn internal(command: Internal) -> Self {
        Self(SerdeCommand(Kind::Internal(command)))
    }

    pub(crate) const fn kind(&self) -> &Kind<C> {
        &self.0.0
    }

    pub(crate) fn into_kind(self) -> Kind<C> {
        self.0.0
    }
}

impl<C> From<C> for Command<C> {
    fn from(command: C) -> Self {
        Self(SerdeCommand(Kind::User(command)))
    }
}

/// The parts of an encoded command.
enum Encoded<'a> {
    User(&'a [u8]),
    Internal(&'a [u8]),
}

impl<'a> Encoded<'a> {
    fn of(bytes: &'a [u8]) -> Result<Self, PayloadError> {
        match bytes.strip_prefix(MARK) {
            None => Ok(Self::User(bytes)),
            Some([ESCAPED, command @ ..]) => Ok(Self::User(command)),
            Some([INTERNAL, command @ ..]) => Ok(Self::Internal(command)),
            Some(_) => Err(PayloadError(
                "this version of quorate-redb does not know the kind of the command".to_owned(),
            )),
        }
    }
}

impl<C: Payload> Payload for Command<C> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        let start = out.len();
        match self.kind() {
            Kind::User(command) => {
                command.encode(out)?;
                if out[start..].starts_with(MARK) {
                    let command = out.split_off(start);
                    out.put_slice(&[MARK, &[ESCAPED], &command].concat());
                }
                Ok(())
            }
            Kind::Internal(command) => {
                out.put_slice(MARK);
                out.put_u8(INTERNAL);
                command.encode(out)
            }
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        match Encoded::of(&bytes)? {
            Encoded::User(it) => C::decode(bytes.slice_ref(it)).map(Self::from),
            Encoded::Internal(it) => Internal::decode(bytes.slice_ref(it)).map(Self::internal),
        }
    }

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        match Encoded::of(&bytes)? {
            Encoded::User(it) => C::decode_limited(bytes.slice_ref(it), budget).map(Self::from),
            Encoded::Internal(it) => {
                Internal::decode_limited(bytes.slice_ref(it), budget).map(Self::internal)
            }
        }
    }

    fn round_trip(self) -> Result<Self, PayloadError> {
        match self.into_kind() {
            Kind::User(command) => command.round_trip().map(Self::from),
            Kind::Internal(command) => command.round_trip().map(Self::internal),
        }
    }

    fn type_schema() -> TypeSchema {
        C::type_schema()
    }

    fn schema() -> PayloadSchema {
        C::schema()
    }

    fn is_known_to(schema: &PayloadSchema, encoded: &[u8]) -> bool {
        match Encoded::of(encoded) {
            Ok(Encoded::User(command)) => C::is_known_to(schema, command),
            Ok(Encoded::Internal(_)) => true,
            Err(_) => false,
        }
    }
}

impl<C: SerdePayload> SerdePayload for Command<C> {
    type Value = SerdeCommand<C>;

    fn from_serde(value: SerdeCommand<C>) -> Self {
        Self(value)
    }

    fn as_serde(&self) -> &SerdeCommand<C> {
        &self.0
    }
}

impl<C: SerdePayload> Serialize for SerdeCommand<C> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Kind::User(command) => command.as_serde().serialize(out),
            Kind::Internal(command) => out.collect_map([("quorate-redb", command)]),
        }
    }
}

impl<'de, C: SerdePayload> Deserialize<'de> for SerdeCommand<C> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let command = C::from_serde(C::Value::deserialize(from)?);
        Ok(Self(Kind::User(command)))
    }
}
