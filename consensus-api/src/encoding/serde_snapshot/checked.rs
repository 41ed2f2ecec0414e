//! Writes a state in the postcard format, and rejects a state that would not be restored unchanged.

use std::any::type_name;
use std::io::{self, BufWriter, Read, Write};

use postcard::ser_flavors::Flavor;
use quorate_serde_check::TypeSchema;
use quorate_serde_check::round_trip::fingerprint::fingerprint;
use quorate_serde_check::round_trip::mismatch::{CheckError, Mismatch, refusal};
use quorate_serde_check::round_trip::schema::Schema;
use quorate_serde_check::round_trip::{Format, checker};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Failure, SerdeForm, SerdeSnapshot};

/// A snapshot format of the state `S`, as listed in
/// [`snapshot_with_serde!`](crate::snapshot_with_serde).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a snapshot format of `{S}`",
    note = "derive `serde::Serialize` and `serde::Deserialize` for it, and implement `From` in both directions"
)]
pub trait StateFormat<S> {
    /// Returns a snapshot that writes `state` in this format.
    fn snapshot(state: S) -> SerdeForm<S>;

    /// Decodes a snapshot in this format.
    ///
    /// # Errors
    /// Returns [`Failure`] if the bytes are not in this format.
    fn read(from: &mut dyn Read) -> Result<S, Failure>;

    /// Returns the schema of this format, which is unknown by default.
    fn format_schema() -> TypeSchema {
        TypeSchema::default()
    }
}

impl<S, T> StateFormat<S> for T
where
    S: Send + 'static,
    T: From<S> + Into<S> + Serialize + DeserializeOwned + Send + 'static,
{
    fn snapshot(state: S) -> SerdeForm<S> {
        SerdeForm::of::<T>(state)
    }

    fn read(from: &mut dyn Read) -> Result<S, Failure> {
        SerdeSnapshot::<T>::read_from(from).map(T::into)
    }

    fn format_schema() -> TypeSchema {
        TypeSchema::of::<T>(Format::Postcard)
    }
}

/// Writes `state` with postcard. If the schema check finds a mismatch, also verifies that the state
/// round-trips.
pub(super) fn write<S: Serialize + DeserializeOwned + 'static>(
    state: S,
    out: &mut dyn Write,
) -> io::Result<()> {
    let schema = Schema::of::<S>(Format::Postcard);
    let write_state = |out: &mut dyn Write| {
        // The serializer writes single bytes, and a dynamic call for each costs more than encoding.
        let mut out = BufWriter::new(out);
        let mut io_error = None;
        let written = write_checked(&state, schema, Format::Postcard, &mut out, &mut io_error);
        let mismatch = written.map_err(|error| {
            io_error.unwrap_or_else(|| io::Error::other(refusal(type_name::<S>(), &error)))
        })?;
        out.flush().map(|()| mismatch)
    };
    let Some(mismatch) = write_state(out)? else {
        return Ok(());
    };
    // A mismatch may be harmless, so decoding decides. `out` cannot be read back, so the state is
    // written a second time, into memory. States without a mismatch never need that buffer.
    let mut bytes = Vec::new();
    write_state(&mut bytes)?;
    let original = fingerprint(&state, Format::Postcard);
    // Drop the original first, so that only a single copy is in memory.
    drop(state);
    let restored = SerdeSnapshot::<S>::read_from(&mut &bytes[..]).ok();
    if restored.and_then(|state| fingerprint(&state, Format::Postcard)) != original {
        return Err(io::Error::other(refusal(type_name::<S>(), &mismatch)));
    }
    Ok(())
}

/// Runs the checking serializer into a writer. `io_error` receives the I/O error, which the
/// serializer's error type cannot carry.
pub(crate) fn write_checked<S: Serialize>(
    state: &S,
    schema: &'static Schema,
    format: Format,
    out: &mut impl Write,
    io_error: &mut Option<io::Error>,
) -> Result<Option<Mismatch>, CheckError> {
    checker::write(state, schema, format, Sink { out, io_error })
}

/// A postcard output that writes to `out`, and stores an I/O error in `io_error`.
struct Sink<'a, W> {
    out: &'a mut W,
    io_error: &'a mut Option<io::Error>,
}

impl<W: Write> Flavor for Sink<'_, W> {
    type Output = ();

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.out.write_all(bytes).map_err(|error| {
            *self.io_error = Some(error);
            postcard::Error::SerializeBufferFull
        })
    }

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
