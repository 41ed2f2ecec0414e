//! [`Json`]: commands, responses and snapshots as JSON.

use std::any::type_name;
use std::io::{self, BufReader, BufWriter, Read, Write};

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::payload::too_large;
use crate::encoding::round_trip::Format;
use crate::encoding::round_trip::fingerprint::fingerprint;
use crate::encoding::round_trip::mismatch::{Mismatch, Stop, refusal};
use crate::encoding::round_trip::schema::Schema;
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

/// Compares a value with the schema of its type, without output.
fn check<T: Serialize + DeserializeOwned + 'static>(value: &T) -> Result<Option<Mismatch>, Stop> {
    write_checked(
        value,
        Schema::of::<T>(Format::Json),
        Format::Json,
        &mut io::sink(),
        &mut None,
    )
}

/// Returns the error message for a value that failed the round trip. `error` is the error of
/// `serde_json`, if any.
fn explain<T>(checked: Result<Option<Mismatch>, Stop>, error: Option<serde_json::Error>) -> String {
    let reason = match (checked, error) {
        (Err(stop), _) => stop.to_string(),
        (Ok(Some(mismatch)), Some(error)) => format!("{mismatch} ({error})"),
        (Ok(Some(mismatch)), None) => mismatch.to_string(),
        (Ok(None), Some(error)) => format!("{error}; JSON needs strings or numbers as map keys, and values that `Deserialize` accepts"),
        (Ok(None), None) => "the decoded value differs; give fields with `skip` their default value, and make conversions lossless".to_owned(),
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
}

/// Writes `state` as JSON. If the schema check finds a mismatch, first verifies that the state
/// round-trips.
fn write<T: Serialize + DeserializeOwned + 'static>(
    state: T,
    out: &mut dyn Write,
) -> io::Result<()> {
    let refused = |checked, error| io::Error::other(explain::<T>(checked, error));
    let Some(mismatch) = check(&state).map_err(|stop| refused(Err(stop), None))? else {
        let mut out = BufWriter::new(out);
        return match serde_json::to_writer(&mut out, &state) {
            Err(error) if !error.is_io() => Err(refused(Ok(None), Some(error))),
            written => written.map_err(io::Error::from).and_then(|()| out.flush()),
        };
    };
    let refused = |error| refused(Ok(Some(mismatch)), error);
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
}
