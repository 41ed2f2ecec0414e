//! Writes a state in the postcard format, and refuses a state that would not be restored as it is.

use std::any::{TypeId, type_name};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::{Mutex, PoisonError};

use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::fingerprint::fingerprint;
use crate::encoding::mismatch::{Mismatch, Stop, refusal};
use crate::encoding::schema::{Schema, UNCHECKED};
use crate::encoding::{Format, checker};
use crate::{Failure, SerdeForm, SerdeSnapshot};

/// A format of the state `S`, as [`snapshot_with_serde!`](crate::snapshot_with_serde) lists them.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a snapshot format of `{S}`",
    note = "derive `serde::Serialize` and `serde::Deserialize` for it, and implement `From` in both directions"
)]
pub trait StateFormat<S> {
    /// The snapshot that writes the state in this format.
    fn snapshot(state: S) -> SerdeForm<S>;

    /// Reads such a snapshot.
    ///
    /// # Errors
    /// [`Failure`] when the bytes are not in this format.
    fn read(from: &mut dyn Read) -> Result<S, Failure>;
}

impl<S, T> StateFormat<S> for T
where
    S: Send + 'static,
    T: From<S> + Into<S> + Serialize + DeserializeOwned + Send + 'static,
{
    fn snapshot(state: S) -> SerdeForm<S> {
        register::<T>();
        SerdeForm::of::<T>(state)
    }

    fn read(from: &mut dyn Read) -> Result<S, Failure> {
        SerdeSnapshot::<T>::read_from(from).map(T::into)
    }
}

/// The `Deserialize` side of a state's type.
#[derive(Clone, Copy)]
struct Reader {
    schema: fn(Format) -> &'static Schema,
    /// Decodes a snapshot, and returns the state's fingerprint.
    read_back: fn(&[u8]) -> Option<u64>,
}

/// `SerdeSnapshot<S>` is a `Snapshot` for each `S: Serialize` and has no room for another field, so the readers are kept here.
static READERS: Mutex<BTreeMap<TypeId, Reader>> = Mutex::new(BTreeMap::new());

pub(super) fn register<S: Serialize + DeserializeOwned + 'static>() {
    let read_back =
        |mut bytes: &[u8]| fingerprint(&SerdeSnapshot::<S>::read_from(&mut bytes).ok()?, Format::Postcard);
    let reader = Reader { schema: Schema::of::<S>, read_back };
    READERS.lock().unwrap_or_else(PoisonError::into_inner).insert(TypeId::of::<S>(), reader);
}

impl<S: Serialize + DeserializeOwned + Send + 'static> SerdeSnapshot<S> {
    /// A snapshot that is compared with the type's `Deserialize` implementation while it is written. Prefer it to `SerdeSnapshot(state)`,
    /// which refuses only what `Serialize` alone shows.
    pub fn checked(state: S) -> Self {
        register::<S>();
        Self(state)
    }
}

pub(super) fn write<S: Serialize + 'static>(state: S, out: &mut dyn Write) -> io::Result<()> {
    let reader = READERS.lock().unwrap_or_else(PoisonError::into_inner).get(&TypeId::of::<S>()).copied();
    let schema = (reader.map_or(&UNCHECKED, |reader| (reader.schema)(Format::Postcard)), Format::Postcard);
    let write = |out: &mut dyn Write| {
        let mut failed = None;
        let written = write_checked(&state, schema, out, &mut failed);
        written.map_err(|stop| failed.unwrap_or_else(|| io::Error::other(refusal(type_name::<S>(), &stop))))
    };
    let Some((mismatch, reader)) = write(out)?.zip(reader) else { return out.flush() };
    let mut bytes = Vec::new();
    write(&mut bytes)?;
    let original = fingerprint(&state, Format::Postcard);
    // The decoded copy takes the place of this copy in memory.
    drop(state);
    if (reader.read_back)(&bytes) != original {
        return Err(io::Error::other(refusal(type_name::<S>(), &mismatch)));
    }
    out.flush()
}

/// Runs the checking serializer into a writer. `failed` receives the I/O error, which the serializer's error type cannot carry.
pub(crate) fn write_checked<S: Serialize>(
    state: &S,
    schema: (&'static Schema, Format),
    out: &mut dyn Write,
    failed: &mut Option<io::Error>,
) -> Result<Option<Mismatch>, Stop> {
    checker::write(state, schema, Sink { out, failed })
}

struct Sink<'a> {
    out: &'a mut dyn Write,
    failed: &'a mut Option<io::Error>,
}

impl Flavor for Sink<'_> {
    type Output = ();

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.out.write_all(bytes).map_err(|error| {
            *self.failed = Some(error);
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
