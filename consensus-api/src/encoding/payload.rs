//! The [`Payload`] trait, which encodes commands and responses, with implementations for serde
//! types and for [`Raw`] bytes.

use std::any::type_name;
use std::cell::Cell;
use std::fmt::Display;

use bytes::{BufMut, Bytes, BytesMut};
use postcard::ser_flavors::Flavor;
use quorate_serde_check::round_trip::fingerprint::fingerprint;
use quorate_serde_check::round_trip::mismatch::{
    Cause, CheckError, CheckErrorKind, Location, Mismatch, refusal,
};
use quorate_serde_check::round_trip::schema::Schema;
use quorate_serde_check::round_trip::{Format, checker};
use quorate_serde_check::{DecodeBudget, PayloadSchema, TypeSchema};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::record::BODY_BYTES_MAX;

/// A command, response or query that can be encoded as bytes.
///
/// You do not need to implement this trait. It is implemented for every type that is
/// `Serialize + DeserializeOwned`, with the `postcard` format. Use [`Raw`] for your own encoding.
/// The features `json` and `protobuf` add `Json<T>` and `Protobuf<T>`.
///
/// Encoding rejects a value that would decode as a different value, for example because of
/// `skip_serializing_if` or a skipped variant.
///
/// The bytes may come from a client, so a node decodes a new command or query within a
/// [`DecodeBudget`]. If you decode [`Raw`] bytes yourself, you must limit their depth and size.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot travel through the log",
    note = "derive `serde::Serialize` and `serde::Deserialize` for it, or use `Raw` and encode it yourself"
)]
pub trait Payload: Sized + Send + 'static {
    /// Appends the encoded value to `out`. The limit is 64 MiB, the capacity of an entry.
    ///
    /// # Errors
    /// Returns a [`PayloadError`] if the value cannot be encoded, would decode as a different
    /// value, or exceeds the limit. The caller then discards the appended bytes.
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError>;

    /// Decodes a value that takes up all of `bytes`.
    ///
    /// # Errors
    /// Returns a [`PayloadError`] if `bytes` is not a valid encoding.
    fn decode(bytes: Bytes) -> Result<Self, PayloadError>;

    /// Decodes a new command or query within `budget`. The entries of a log are decoded with
    /// [`decode`](Self::decode), so that they apply whatever the limits are.
    ///
    /// The default has no limits. A wrapper of another payload must forward this method.
    ///
    /// # Errors
    /// As `decode`, and if the value exceeds a limit, which [`DecodeBudget::exceeded`] returns.
    fn decode_limited(bytes: Bytes, _budget: &DecodeBudget) -> Result<Self, PayloadError> {
        Self::decode(bytes)
    }

    /// Encodes the value and checks that it decodes again. [`Raw`] returns its bytes without a
    /// copy.
    ///
    /// # Errors
    /// Returns a [`PayloadError`] if the value cannot be encoded, or its encoding does not decode.
    fn into_bytes(self) -> Result<Bytes, PayloadError> {
        let bytes = encode_in_buffer(self)?;
        Self::decode(bytes.clone()).map_err(unreadable)?;
        Ok(bytes)
    }

    /// Encodes a new command like [`into_bytes`](Self::into_bytes), and checks it with
    /// [`decode_limited`](Self::decode_limited). Keep the default.
    ///
    /// # Errors
    /// As `into_bytes`, and if the value exceeds a limit.
    fn into_limited_bytes(self) -> Result<Bytes, PayloadError> {
        let bytes = encode_in_buffer(self)?;
        let budget = DecodeBudget::new(bytes.len());
        match Self::decode_limited(bytes.clone(), &budget) {
            Ok(_) => Ok(bytes),
            Err(error) if budget.exceeded().is_some() => Err(PayloadError(format!(
                "the command exceeds a limit: {error}"
            ))),
            Err(error) => Err(unreadable(error)),
        }
    }

    /// Encodes and decodes the value, and compares the result with the value wherever the encoding
    /// can. For conformance tests.
    fn round_trip(self) -> Result<Self, PayloadError> {
        Self::decode(self.into_bytes()?)
    }

    /// Returns the structure of the type, by which a node refuses a program that has changed the
    /// type. quorate derives it for serde types. Other implementations keep the default, which is
    /// an unknown schema.
    fn type_schema() -> TypeSchema {
        TypeSchema::default()
    }

    /// Returns the schema by which members check that they can decode each other's commands. Keep
    /// the default.
    fn schema() -> PayloadSchema {
        Self::type_schema().into()
    }

    /// Returns `false` if the `encoded` value holds an enum variant that `schema` lacks. Keep the
    /// default.
    fn is_known_to(schema: &PayloadSchema, encoded: &[u8]) -> bool {
        schema.knows(encoded)
    }
}

/// The capacity of a new encoding buffer, in bytes.
const BUFFER_BYTES: usize = 32 << 10;
/// The remaining capacity, in bytes, below which the encoding buffer is replaced.
const BUFFER_BYTES_MIN: usize = 1 << 10;

thread_local! {
    /// The buffer that values are encoded into, so that a small value needs no allocation of its
    /// own.
    static ENCODE_BUFFER: Cell<BytesMut> = Cell::new(BytesMut::new());
}

/// Encodes `value` into [`ENCODE_BUFFER`], and drops it before the caller decodes a copy.
#[inline]
fn encode_in_buffer(value: impl Payload) -> Result<Bytes, PayloadError> {
    // Taken out of the thread-local, because `encode` is the user's code and may call this function
    // again.
    let mut buffer = ENCODE_BUFFER.take();
    if buffer.capacity() < BUFFER_BYTES_MIN {
        buffer.reserve(BUFFER_BYTES);
    }
    let encoded = value.encode(&mut buffer);
    let bytes = buffer.split().freeze();
    ENCODE_BUFFER.set(buffer);
    encoded.map(|()| bytes)
}

#[cold]
fn unreadable(PayloadError(cause): PayloadError) -> PayloadError {
    PayloadError(format!("the command does not decode again: {cause}"))
}

/// Returns the error of a decoder that had `budget`. Formats drop or change the text of an exceeded
/// limit, so it comes from the budget.
#[cold]
pub(crate) fn decode_error(error: &dyn Display, budget: &DecodeBudget) -> PayloadError {
    PayloadError(match budget.exceeded() {
        Some(limit) => format!("{limit}; {}", limit.remedy()),
        None => error.to_string(),
    })
}

#[cold]
fn left_over(rest: &[u8]) -> PayloadError {
    PayloadError(format!("{} bytes are left over", rest.len()))
}

/// The error for a value that could not be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct PayloadError(pub String);

impl<T: Serialize + DeserializeOwned + Send + 'static> Payload for T {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        let start = out.len();
        let appender = Appender {
            out,
            end: start.saturating_add(BODY_BYTES_MAX),
        };
        let schema = Schema::of::<Self>(Format::Postcard);
        match checker::write(self, schema, Format::Postcard, appender) {
            Ok(None) => Ok(()),
            // A mismatch with the schema may be harmless, so decoding decides.
            Ok(Some(mismatch)) => decode_equal(self, &out[start..], mismatch).map(drop),
            Err(error) => Err(to_payload_error(type_name::<Self>(), error)),
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        match postcard::take_from_bytes(&bytes) {
            Ok((value, [])) => Ok(value),
            Ok((_, rest)) => Err(left_over(rest)),
            Err(error) => Err(PayloadError(error.to_string())),
        }
    }

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        let failed = |error| decode_error(&error, budget);
        let mut input = postcard::Deserializer::from_bytes(&bytes);
        let value = budget.deserialize(&mut input).map_err(failed)?;
        match input.finalize().map_err(failed)? {
            [] => Ok(value),
            rest => Err(left_over(rest)),
        }
    }

    fn round_trip(self) -> Result<Self, PayloadError> {
        let mut bytes = BytesMut::new();
        self.encode(&mut bytes)?;
        // The cause to report if the decoded value differs although the schema check has passed.
        let mismatch = Mismatch {
            cause: Cause::Unverified,
            location: Location::UNKNOWN,
            format: Format::Postcard,
        };
        decode_equal(&self, &bytes, mismatch)
    }

    fn type_schema() -> TypeSchema {
        TypeSchema::of::<Self>(Format::Postcard)
    }

    fn schema() -> PayloadSchema {
        PayloadSchema::of::<Self>()
    }
}

/// Decodes `bytes` and compares the result with `value`. If they differ, returns an error that
/// explains `mismatch`.
#[cold]
fn decode_equal<T: Serialize + DeserializeOwned>(
    value: &T,
    bytes: &[u8],
    mismatch: Mismatch,
) -> Result<T, PayloadError> {
    match postcard::take_from_bytes::<T>(bytes) {
        Ok((decoded, []))
            if fingerprint(&decoded, Format::Postcard) == fingerprint(value, Format::Postcard) =>
        {
            Ok(decoded)
        }
        _ => Err(PayloadError(refusal(type_name::<T>(), &mismatch))),
    }
}

/// Converts an error of the checking serializer, for a value of the type `name`.
#[cold]
fn to_payload_error(name: &str, error: CheckError) -> PayloadError {
    match *error.0 {
        CheckErrorKind::OutputFull => too_large(),
        CheckErrorKind::Refused(reason) => PayloadError(refusal(name, &reason)),
    }
}

/// Returns the error for a value whose encoding exceeds the capacity of an entry.
pub(crate) fn too_large() -> PayloadError {
    PayloadError(format!("it takes more than {BODY_BYTES_MAX} bytes"))
}

/// A postcard output that appends to `out` up to `end` bytes. The limit matters because a response
/// may be 1,000 times as large as its command.
struct Appender<'a> {
    out: &'a mut BytesMut,
    end: usize,
}

impl Flavor for Appender<'_> {
    type Output = ();

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        if bytes.len() > self.end - self.out.len() {
            return Err(postcard::Error::SerializeBufferFull);
        }
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// A payload of raw bytes, for users with their own encoding. The bytes reach the state machine
/// without a copy.
///
/// Until the command is proposed, it keeps the whole underlying buffer in memory. Copy a small
/// slice out of a large buffer first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Raw(pub Bytes);

impl Payload for Raw {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        out.put_slice(&self.0);
        Ok(())
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        Ok(Self(bytes))
    }

    fn into_bytes(self) -> Result<Bytes, PayloadError> {
        Ok(self.0)
    }

    fn into_limited_bytes(self) -> Result<Bytes, PayloadError> {
        Ok(self.0)
    }
}
