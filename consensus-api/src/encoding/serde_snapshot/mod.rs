//! Streaming snapshots of serde types: [`SerdeSnapshot`] and [`SerdeForm`].

mod checked;
mod old_state;
mod source;

use std::cell::Cell;
use std::fmt;
use std::io::{self, Read, Write};

use postcard::{Deserializer, Error};
use quorate_serde_check::round_trip::Format;
use quorate_serde_check::round_trip::fingerprint::fingerprint;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::checked::StateFormat;
#[cfg(any(test, feature = "json"))]
pub(crate) use self::checked::write_checked;
pub use self::old_state::{OldState, WithoutDefault};
use self::source::{BorrowedBuffers, Source};
use crate::state_machine::canonical::Canonical;
use crate::{Failure, Snapshot, TypeSchema};

/// A snapshot that holds a clone of a serde state machine, and writes it with postcard. A state
/// that would not be restored unchanged is refused. See [`snapshot_with_serde!`](crate::snapshot_with_serde).
#[derive(Clone, Debug)]
pub struct SerdeSnapshot<S>(pub S);

impl<S: Serialize + DeserializeOwned + Send + 'static> Snapshot for SerdeSnapshot<S> {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        checked::write(self.0, out)
    }

    fn write_canonical(self, out: &mut dyn Write) -> io::Result<()> {
        write_canonical(&self.0, out)
    }

    fn write_compared(self, out: &mut dyn Write) -> io::Result<Canonical> {
        write_compared(&self.0, TypeSchema::of::<S>(Format::Postcard).digest(), out)
    }
}

/// Writes a digest of `state` that does not depend on the order of its hash maps and hash sets.
fn write_canonical(state: &impl Serialize, out: &mut dyn Write) -> io::Result<()> {
    out.write_all(&quorate_serde_check::canonical::digest(state).map_err(io::Error::other)?)
}

/// Writes the canonical digest of `state`, and returns a digest that also ignores the order of lists.
fn write_compared(
    state: &impl Serialize,
    format: u32,
    out: &mut dyn Write,
) -> io::Result<Canonical> {
    write_canonical(state, out)?;
    let content = fingerprint(state, Format::Postcard);
    Ok(
        content.map_or(Canonical::Unknown, |content| Canonical::ExceptLists {
            format,
            content,
        }),
    )
}

/// A function that encodes a state in one format.
type Writer<S, T = ()> = fn(S, &mut dyn Write) -> io::Result<T>;

/// A snapshot that holds a clone of a state machine together with the format to write, for a state
/// that has several formats. See [`snapshot_with_serde!`](crate::snapshot_with_serde).
pub struct SerdeForm<S> {
    state: S,
    write: Writer<S>,
    write_canonical: Writer<S>,
    write_compared: Writer<S, Canonical>,
}

impl<S: Send + 'static> SerdeForm<S> {
    /// Creates a snapshot that converts `state` to `T` and writes the `T`.
    pub fn of<T: From<S> + Serialize + DeserializeOwned + Send + 'static>(state: S) -> Self {
        Self::with_writer::<T>(state, |state, out| {
            SerdeSnapshot(T::from(state)).write_to(out)
        })
    }

    /// Creates a snapshot that is written by `write`, and whose canonical encoding is that of `T`.
    pub(crate) fn with_writer<T: From<S> + Serialize>(state: S, write: Writer<S>) -> Self {
        Self::new(
            state,
            write,
            |state, out| write_canonical(&T::from(state), out),
            |state, out| write_compared(&T::from(state), 0, out),
        )
    }

    pub(crate) fn new(
        state: S,
        write: Writer<S>,
        write_canonical: Writer<S>,
        write_compared: Writer<S, Canonical>,
    ) -> Self {
        Self {
            state,
            write,
            write_canonical,
            write_compared,
        }
    }
}

impl<S: Send + 'static> Snapshot for SerdeForm<S> {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        (self.write)(self.state, out)
    }

    fn write_canonical(self, out: &mut dyn Write) -> io::Result<()> {
        (self.write_canonical)(self.state, out)
    }

    fn write_compared(self, out: &mut dyn Write) -> io::Result<Canonical> {
        (self.write_compared)(self.state, out)
    }
}

impl<S: fmt::Debug> fmt::Debug for SerdeForm<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SerdeForm").field(&self.state).finish()
    }
}

/// The remedy for a snapshot that does not decode.
const CHANGED_STATE: &str = "if the type of the state has changed, keep the previous program until the new type has its own version (docs/upgrading.md)";

impl<S: DeserializeOwned> SerdeSnapshot<S> {
    /// Decodes a state that [`write_to`](Snapshot::write_to) wrote. The input is streamed: besides
    /// the state, at most the state's longest string is held in memory.
    ///
    /// # Errors
    /// Returns a [`Failure`] if reading fails or the bytes are not a valid encoding of `S`.
    pub fn read_from(from: &mut dyn Read) -> Result<S, Failure> {
        let borrowed = BorrowedBuffers::default();
        let io_error = Cell::new(None);
        let source = Source::new(from, &borrowed, &io_error);
        let mut deserializer = Deserializer::from_flavor(source);
        let read = S::deserialize(&mut deserializer);
        if let Some(error) = io_error.take() {
            return Err(error.into());
        }
        let decode_failure = |error: Error| {
            Failure(format!(
                "the snapshot does not decode: {error}; {CHANGED_STATE}"
            ))
        };
        let state = read.map_err(decode_failure)?;
        let left = io::copy(
            &mut deserializer.finalize().map_err(decode_failure)?,
            &mut io::sink(),
        )?;
        if left == 0 {
            Ok(state)
        } else {
            Err(Failure(format!(
                "the snapshot has {left} bytes left over; {CHANGED_STATE}"
            )))
        }
    }
}

#[cfg(test)]
mod tests;
