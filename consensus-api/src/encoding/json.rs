//! [`Json`]: commands, responses and snapshots as JSON.

use std::any::type_name;
use std::io::{self, BufReader, BufWriter, Read, Write};

use bytes::{Bytes, BytesMut};
use quorate_serde_check::round_trip::Format;
use quorate_serde_check::round_trip::fingerprint::fingerprint;
use quorate_serde_check::round_trip::mismatch::{CheckError, Mismatch, refusal};
use quorate_serde_check::round_trip::schema::Schema;
use quorate_serde_check::{DecodeBudget, PayloadSchema, TypeSchema};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::payload::{decode_error, too_large};
use crate::encoding::serde_snapshot::{StateFormat, write_checked};
use crate::record::BODY_BYTES_MAX;
use crate::{Failure, Payload, PayloadError, SerdeForm};

/// A wrapper that encodes a command, response or query as JSON: `type Command = Json<Command>`. For
/// a state, use `snapshot_with_serde!(json)`.
///
/// JSON supports `serde_json::Value`, `untagged`, `tag`, `flatten`, `skip_serializing_if` and added
/// fields with `default`. Each value is decoded again and compared with `==`. A value that would
/// change is rejected, such as NaN, `Some(None)`, or an `untagged` variant that decodes as an
/// earlier variant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Json<T>(pub T);

/// The result of comparing a value with its schema, which is the structure that the type's
/// `Deserialize` implementation requests.
enum SchemaCheck {
    /// `Serialize` emits what `Deserialize` requests.
    Matches,
    /// The two differ. Only decoding the value shows whether the difference matters.
    Differs(Mismatch),
    /// The value cannot be serialized, or certainly does not decode.
    Failed(CheckError),
}

/// Compares a value with the schema of its type, without output.
fn check<T: Serialize + DeserializeOwned + 'static>(value: &T) -> SchemaCheck {
    let schema = Schema::of::<T>(Format::Json);
    match write_checked(value, schema, Format::Json, &mut io::sink(), &mut None) {
        Ok(None) => SchemaCheck::Matches,
        Ok(Some(mismatch)) => SchemaCheck::Differs(mismatch),
        Err(error) => SchemaCheck::Failed(error),
    }
}

/// Returns the error message for a value that failed the round trip. `error` is the error of
/// `serde_json`, if any.
fn explain<T>(checked: SchemaCheck, error: Option<serde_json::Error>) -> String {
    let reason = match (checked, error) {
        (SchemaCheck::Failed(failure), _) => failure.to_string(),
        (SchemaCheck::Differs(mismatch), Some(error)) => format!("{mismatch} ({error})"),
        (SchemaCheck::Differs(mismatch), None) => mismatch.to_string(),
        (SchemaCheck::Matches, Some(error)) => format!(
            "{error}; JSON needs strings or numbers as map keys, and values that `Deserialize` \
             accepts"
        ),
        (SchemaCheck::Matches, None) => String::from(
            "the decoded value differs; give fields with `skip` their default value, and make \
             conversions lossless",
        ),
    };
    refusal(type_name::<T>(), &reason)
}

/// A writer that appends to `out` and fails if `out` would grow beyond `end` bytes.
struct LimitedWriter<'a> {
    out: &'a mut BytesMut,
    end: usize,
}

impl Write for LimitedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > self.end - self.out.len() {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.out.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<T: Serialize + DeserializeOwned + PartialEq + Send + 'static> Payload for Json<T> {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        let start = out.len();
        let written = serde_json::to_writer(
            LimitedWriter {
                out,
                end: start.saturating_add(BODY_BYTES_MAX),
            },
            &self.0,
        );
        if written.as_ref().is_err_and(serde_json::Error::is_io) {
            return Err(too_large());
        }
        // The schema check runs only after a failure, to name the cause.
        match written.and_then(|()| serde_json::from_slice::<T>(&out[start..])) {
            Ok(decoded) if decoded == self.0 => Ok(()),
            decoded => Err(PayloadError(explain::<T>(check(&self.0), decoded.err()))),
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        serde_json::from_slice(&bytes)
            .map(Self)
            .map_err(|error| PayloadError(error.to_string()))
    }

    fn decode_limited(bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        let failed = |error| decode_error(&error, budget);
        let mut input = serde_json::Deserializer::from_slice(&bytes);
        let value = budget.deserialize(&mut input).map_err(failed)?;
        input.end().map_err(failed)?;
        Ok(Self(value))
    }

    fn type_schema() -> TypeSchema {
        TypeSchema::of::<T>(Format::Json)
    }

    fn is_known_to(schema: &PayloadSchema, encoded: &[u8]) -> bool {
        let mut value = serde_json::Deserializer::from_slice(encoded);
        schema.named().knows_json(&mut value)
    }
}

/// Writes `state` as JSON. If the schema check finds a mismatch, first verifies that the state
/// round-trips.
fn write<T: Serialize + DeserializeOwned + 'static>(
    state: T,
    out: &mut dyn Write,
) -> io::Result<()> {
    match check(&state) {
        SchemaCheck::Matches => write_streaming(&state, out),
        SchemaCheck::Differs(mismatch) => write_verified(state, mismatch, out),
        failed @ SchemaCheck::Failed(_) => Err(io::Error::other(explain::<T>(failed, None))),
    }
}

/// Writes a state that matches its schema, without holding the JSON in memory.
fn write_streaming<T: Serialize>(state: &T, out: &mut dyn Write) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    match serde_json::to_writer(&mut out, state) {
        Ok(()) => out.flush(),
        Err(error) if error.is_io() => Err(io::Error::from(error)),
        Err(error) => {
            let message = explain::<T>(SchemaCheck::Matches, Some(error));
            Err(io::Error::other(message))
        }
    }
}

/// Writes a state that differs from its schema, provided that its JSON decodes to a state with the
/// same fingerprint. Holds the JSON in memory.
fn write_verified<T: Serialize + DeserializeOwned>(
    state: T,
    mismatch: Mismatch,
    out: &mut dyn Write,
) -> io::Result<()> {
    let refused = |error| io::Error::other(explain::<T>(SchemaCheck::Differs(mismatch), error));
    let bytes = serde_json::to_vec(&state).map_err(|error| refused(Some(error)))?;
    let original = fingerprint(&state, Format::Json);
    // Drop the original first, so that only a single copy is in memory.
    drop(state);
    let decoded = serde_json::from_slice::<T>(&bytes).map_err(|error| refused(Some(error)))?;
    if fingerprint(&decoded, Format::Json) != original {
        return Err(refused(None));
    }
    drop(decoded);
    out.write_all(&bytes)
}

impl<S, T> StateFormat<S> for Json<T>
where
    S: Send + 'static,
    T: From<S> + Into<S> + Serialize + DeserializeOwned + 'static,
{
    fn snapshot(state: S) -> SerdeForm<S> {
        SerdeForm::with_writer::<T>(state, |state, out| write(T::from(state), out))
    }

    fn read(from: &mut dyn Read) -> Result<S, Failure> {
        let read = serde_json::from_reader::<_, T>(BufReader::new(from));
        read.map(T::into)
            .map_err(|error| Failure(format!("the snapshot does not decode as JSON: {error}")))
    }

    fn format_schema() -> TypeSchema {
        TypeSchema::of::<T>(Format::Json)
    }
}
