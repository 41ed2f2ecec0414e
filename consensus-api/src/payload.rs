//! [`Payload`]: the byte form of commands and answers. Any serde type is one; [`Raw`] is for users with their own encoding.

use std::any::type_name;
use std::cell::Cell;

use bytes::{BufMut, Bytes, BytesMut};
use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::PayloadSchema;
use crate::encoding::fingerprint::fingerprint;
use crate::encoding::mismatch::{Cause, Mismatch, Reason, Stop, refusal};
use crate::encoding::schema::Schema;
use crate::encoding::{Format, checker};
use crate::record::BODY_BYTES_MAX;

/// A value that travels through the log as bytes.
///
/// Implemented for every type that serde can write and read back (in the `postcard` format), and for [`Raw`]. There is nothing to
/// implement by hand: a type with its own encoding travels as [`Raw`]. The features `json` and `protobuf` add `Json<T>` and `Protobuf<T>`.
///
/// A value that would decode as another value is refused, for example with `skip_serializing_if` or after a skipped variant.
///
/// The bytes may come from a client. So a recursive type must limit its nesting depth: a value nested deeper than the stack allows
/// crashes every node that decodes it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot travel through the log",
    note = "derive `serde::Serialize` and `serde::Deserialize` for it, or use `Raw` and encode it yourself"
)]
pub trait Payload: Sized + Send + 'static {
    /// Appends the value's bytes, at most 64 MiB: the capacity of an entry.
    ///
    /// # Errors
    /// [`PayloadError`] when the value has no byte form, would decode as another value, or takes more; the caller then discards what was appended.
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError>;

    /// Reads the value back from exactly these bytes.
    ///
    /// # Errors
    /// [`PayloadError`] when the bytes are no such value.
    fn decode(bytes: Bytes) -> Result<Self, PayloadError>;

    /// Encodes the value and checks that it decodes again. [`Raw`] returns its bytes without a copy.
    ///
    /// # Errors
    /// [`PayloadError`] when the value has no byte form, or one that does not decode again.
    fn into_bytes(self) -> Result<Bytes, PayloadError> {
        // Taken out of the thread-local, because `encode` is the user's code and may call this function again.
        let mut buffer = ENCODED.take();
        if buffer.capacity() < ENCODED_BYTES_MIN {
            buffer.reserve(ENCODED_BYTES);
        }
        let encoded = self.encode(&mut buffer);
        let bytes = buffer.split().freeze();
        ENCODED.set(buffer);
        encoded?;
        let unreadable =
            |PayloadError(cause)| PayloadError(format!("the command does not decode again: {cause}"));
        Self::decode(bytes.clone()).map_err(unreadable)?;
        Ok(bytes)
    }

    /// Encodes and decodes the value, and compares the result with the value wherever the encoding can. For conformance tests.
    #[doc(hidden)]
    fn round_trip(self) -> Result<Self, PayloadError> {
        Self::decode(self.into_bytes()?)
    }

    /// The grammar of the byte form, by which members check that they can read each other's commands; unknown by default.
    #[doc(hidden)]
    fn form() -> PayloadSchema {
        PayloadSchema::default()
    }
}

/// The size of the buffers that values are encoded into.
const ENCODED_BYTES: usize = 32 << 10;
/// A buffer with less room left is replaced.
const ENCODED_BYTES_MIN: usize = 1 << 10;

thread_local! {
    /// Values are encoded into this buffer, so that a small one needs no allocation of its own.
    static ENCODED: Cell<BytesMut> = Cell::new(BytesMut::new());
}

/// A value that could not be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct PayloadError(pub String);

impl<T: Serialize + DeserializeOwned + Send + 'static> Payload for T {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        let start = out.len();
        let appender = Appender { out, end: start.saturating_add(BODY_BYTES_MAX) };
        match checker::write(self, (Schema::of::<Self>(Format::Postcard), Format::Postcard), appender) {
            Ok(None) => Ok(()),
            Ok(Some(mismatch)) => decode_equal(self, &out[start..], mismatch).map(drop),
            Err(stop) => Err(stopped(type_name::<Self>(), stop)),
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        match postcard::take_from_bytes(&bytes) {
            Ok((value, [])) => Ok(value),
            Ok((_, rest)) => Err(PayloadError(format!("{} bytes are left over", rest.len()))),
            Err(error) => Err(PayloadError(error.to_string())),
        }
    }

    fn round_trip(self) -> Result<Self, PayloadError> {
        let mut bytes = BytesMut::new();
        self.encode(&mut bytes)?;
        decode_equal(
            &self,
            &bytes,
            Mismatch { cause: Cause::Unverified, place: ("", ""), format: Format::Postcard },
        )
    }

    fn form() -> PayloadSchema {
        PayloadSchema::of::<Self>()
    }
}

/// Decodes the bytes of a value, and refuses them with this explanation unless the result equals the value.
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

#[cold]
fn stopped(name: &str, stop: Stop) -> PayloadError {
    match *stop.0 {
        Reason::Output => too_large(),
        Reason::Refused(reason) => PayloadError(refusal(name, &reason)),
    }
}

pub(crate) fn too_large() -> PayloadError {
    PayloadError(format!("it takes more than {BODY_BYTES_MAX} bytes"))
}

/// Appends what postcard writes, up to a limit: an answer may be a thousand times as long as its command.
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

/// Raw bytes, for users with their own encoding: they reach the state machine without a copy.
///
/// Until the command is proposed it keeps the whole buffer that its bytes belong to in memory. So copy a few bytes out of a large buffer
/// first.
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
}
