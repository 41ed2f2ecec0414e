//! Streaming snapshots of serde types: [`SerdeSnapshot`], [`SerdeForm`] and
//! [`snapshot_with_serde!`](crate::snapshot_with_serde).

mod checked;
mod old_state;

use std::cell::{Cell, OnceCell};
use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};

use postcard::de_flavors::Flavor;
use postcard::{Deserializer, Error};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::checked::StateFormat;
#[cfg(any(test, feature = "json"))]
pub(crate) use self::checked::write_checked;
pub use self::old_state::{OldState, WithoutDefault};
use crate::{Failure, Snapshot};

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
}

/// Writes a digest of `state` that does not depend on the order of its hash maps and hash sets.
fn write_canonical(state: &impl Serialize, out: &mut dyn Write) -> io::Result<()> {
    out.write_all(&crate::encoding::canonical::digest(state).map_err(io::Error::other)?)
}

/// A function that encodes a state in one format.
type Writer<S> = fn(S, &mut dyn Write) -> io::Result<()>;

/// A snapshot that holds a clone of a state machine together with the format to write, for a state
/// that has several formats. See [`snapshot_with_serde!`](crate::snapshot_with_serde).
pub struct SerdeForm<S> {
    state: S,
    write: Writer<S>,
    write_canonical: Writer<S>,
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
        Self::new(state, write, |state, out| {
            write_canonical(&T::from(state), out)
        })
    }

    pub(crate) fn new(state: S, write: Writer<S>, write_canonical: Writer<S>) -> Self {
        Self {
            state,
            write,
            write_canonical,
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
        let source = Source {
            from: BufReader::new(from),
            piece: Vec::new(),
            borrowed: &borrowed,
            io_error: &io_error,
        };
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

/// A postcard input that streams from a reader.
struct Source<'de> {
    from: BufReader<&'de mut dyn Read>,
    /// The bytes that the decoder requested last, such as a string.
    piece: Vec<u8>,
    /// The free slot for the next bytes that the decoded type borrows.
    borrowed: &'de BorrowedBuffers,
    /// The I/O error, which the decoder's error type cannot carry.
    io_error: &'de Cell<Option<io::Error>>,
}

impl Source<'_> {
    /// Reads `len` bytes into `piece`. Allocates only for the bytes that exist, whatever length the
    /// input states.
    fn read(&mut self, len: usize) -> postcard::Result<()> {
        self.piece.clear();
        let read = self
            .from
            .by_ref()
            .take(len as u64)
            .read_to_end(&mut self.piece);
        let bytes_read = read.map_err(|error| self.fail(error))?;
        if bytes_read < len {
            return Err(Error::DeserializeUnexpectedEnd);
        }
        Ok(())
    }

    /// Stores an I/O error for the caller, and returns an error that stops the decoder.
    fn fail(&self, error: io::Error) -> Error {
        self.io_error.set(Some(error));
        Error::DeserializeUnexpectedEnd
    }
}

impl<'de> Flavor<'de> for Source<'de> {
    type Remainder = BufReader<&'de mut dyn Read>;
    type Source = &'de mut dyn Read;

    fn pop(&mut self) -> postcard::Result<u8> {
        let filled = self.from.fill_buf();
        let byte = match filled.map(|bytes| bytes.first().copied()) {
            Ok(byte) => byte.ok_or(Error::DeserializeUnexpectedEnd)?,
            Err(error) => return Err(self.fail(error)),
        };
        self.from.consume(1);
        Ok(byte)
    }

    fn try_take_n(&mut self, len: usize) -> postcard::Result<&'de [u8]> {
        self.read(len)?;
        let (bytes, next) = self.borrowed.store(self.piece.as_slice().into());
        self.borrowed = next;
        Ok(bytes)
    }

    fn try_take_n_temp<'a>(&'a mut self, len: usize) -> postcard::Result<&'a [u8]>
    where
        'de: 'a,
    {
        self.read(len)?;
        Ok(&self.piece)
    }

    fn finalize(self) -> postcard::Result<Self::Remainder> {
        Ok(self.from)
    }
}

/// A linked list of buffers that live as long as the decoder, for types that deserialize from
/// borrowed bytes.
#[derive(Default)]
struct BorrowedBuffers(OnceCell<(Box<[u8]>, Box<BorrowedBuffers>)>);

impl BorrowedBuffers {
    /// Stores `bytes` in this slot, and returns a reference to them and the next slot. Called once
    /// per slot.
    fn store(&self, bytes: Box<[u8]>) -> (&[u8], &Self) {
        let (bytes, next) = self.0.get_or_init(|| (bytes, Box::default()));
        (bytes, next)
    }
}

impl Drop for BorrowedBuffers {
    /// Drops the list iteratively, because recursion could overflow the stack.
    fn drop(&mut self) {
        let mut next = self.0.take();
        while let Some((_, mut borrowed)) = next {
            next = borrowed.0.take();
        }
    }
}

/// Implements the snapshot items of a [`StateMachine`](crate::StateMachine) by cloning the state
/// and serializing the clone.
///
/// Use the macro inside `impl StateMachine`, for a type that is `Clone`, `Serialize` and
/// `Deserialize`. If the type is also `Default`, a restore frees the old state before it reads the
/// new state. Otherwise both states are in memory until the restore ends.
///
/// | invocation | effect |
/// |---|---|
/// | `snapshot_with_serde!()` | writes the state with postcard |
/// | `snapshot_with_serde!(json)` | writes the state as JSON; needs the feature `json` |
/// | `snapshot_with_serde!(protobuf)` | writes a state that is a `prost` message; needs the feature `protobuf` |
/// | `snapshot_with_serde!(0 => Old, 1 => Self)` | writes the format of the version that the members agreed on |
/// | `snapshot_with_serde!(nonblocking)` | also makes [`may_block`](crate::StateMachine::may_block) return `false`, which is faster |
///
/// `nonblocking,` may precede any of the other arguments.
///
/// # Changing the format
///
/// List each format of the state with the [state machine
/// version](crate::StateMachine::machine_version) that introduced it. The first format is that of
/// version 0, and the last format is `Self`. Each format must convert from and to the state. In a
/// list, JSON and Protocol Buffers are `Json<T>` and `Protobuf<T>`: a cluster switches to JSON with
/// `snapshot_with_serde!(0 => Self, 1 => Json<Self>)`.
///
/// **Until a version is agreed, a conversion to the earlier format and back must give the same
/// state.** The members convert at different log positions, so their states would otherwise diverge.
/// That is why this counter counts no command before version 1 is agreed.
///
/// ```
/// use quorate_consensus_api::{ApplyContext, StateMachine, snapshot_with_serde};
/// use serde::{Deserialize, Serialize};
///
/// /// The state since version 1.
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Counter {
///     sum: u64,
///     /// The number of commands since version 1 was agreed.
///     commands: u64,
///     #[serde(skip)]
///     version: u32,
/// }
///
/// /// The state of version 0.
/// #[derive(Serialize, Deserialize)]
/// struct Counter0 {
///     sum: u64,
/// }
///
/// impl From<Counter> for Counter0 {
///     fn from(Counter { sum, .. }: Counter) -> Self {
///         Self { sum }
///     }
/// }
///
/// impl From<Counter0> for Counter {
///     fn from(Counter0 { sum }: Counter0) -> Self {
///         Self { sum, ..Self::default() }
///     }
/// }
///
/// impl StateMachine for Counter {
///     type Command = u64;
///     type Response = u64;
///
///     fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
///         self.sum = self.sum.saturating_add(add);
///         if self.version >= 1 {
///             self.commands += 1;
///         }
///         self.sum
///     }
///
///     fn machine_version(&self) -> u32 {
///         1
///     }
///
///     fn version_agreed(&mut self, version: u32) {
///         self.version = version;
///     }
///
///     snapshot_with_serde!(0 => Counter0, 1 => Self);
/// }
/// #
/// # // A member that restores the old format must get the state of a member that kept running.
/// # use quorate_consensus_api::{Index, LogTime, Snapshot};
/// # let mut running = Counter::default();
/// # running.apply(ApplyContext { index: Index(1), offset: 0, time: LogTime::ZERO }, 7);
/// # let mut bytes = Vec::new();
/// # running.snapshot_at(0).write_to(&mut bytes).unwrap();
/// # let mut restored = Counter::default();
/// # restored.restore_at(0, &mut &bytes[..]).unwrap();
/// # assert_eq!((restored.sum, restored.commands), (running.sum, running.commands));
/// ```
#[macro_export]
macro_rules! snapshot_with_serde {
    (nonblocking $(, $($formats:tt)*)?) => {
        $crate::snapshot_with_serde!($($($formats)*)?);

        fn may_block(&self) -> bool {
            false
        }
    };
    (json $(,)?) => {
        $crate::snapshot_with_serde!(0 => $crate::Json<Self>);
    };
    (protobuf $(,)?) => {
        $crate::snapshot_with_serde!(0 => $crate::Protobuf<Self>);
    };
    (0 => $first:ty $(, $since:literal => $form:ty)* $(,)?) => {
        type Snapshot = $crate::SerdeForm<Self>;

        /// Takes a snapshot in the newest format.
        fn snapshot(&self) -> Self::Snapshot {
            <Self as $crate::StateMachine>::snapshot_at(self, u32::MAX)
        }

        /// Restores a snapshot in the newest format.
        fn restore(&mut self, from: &mut dyn ::std::io::Read) -> ::core::result::Result<(), $crate::Failure> {
            <Self as $crate::StateMachine>::restore_at(self, u32::MAX, from)
        }

        fn snapshot_at(&self, version: u32) -> Self::Snapshot {
            let snapshot = $crate::snapshot_with_serde!(@select snapshot, version, $first $(, $since => $form)*);
            snapshot(::core::clone::Clone::clone(self))
        }

        fn restore_at(
            &mut self,
            version: u32,
            from: &mut dyn ::std::io::Read,
        ) -> ::core::result::Result<(), $crate::Failure> {
            let read = $crate::snapshot_with_serde!(@select read, version, $first $(, $since => $form)*);
            $crate::internal::OldState(&mut *self).free();
            *self = read(from)?;
            Ok(())
        }

        fn proofread(
            version: u32,
            from: &mut dyn ::std::io::Read,
        ) -> ::core::result::Result<(), $crate::Failure> {
            let read = $crate::snapshot_with_serde!(@select read, version, $first $(, $since => $form)*);
            read(from).map(drop)
        }
    };
    (@select $function:ident, $version:ident, $first:ty $(, $since:literal => $form:ty)*) => {{
        let functions = [
            <$first as $crate::internal::StateFormat<Self>>::$function
            $(, <$form as $crate::internal::StateFormat<Self>>::$function)*
        ];
        functions[[0 $(, $since)*].into_iter().rposition(|since: u32| since <= $version).unwrap_or(0)]
    }};
    ($($since:literal => $form:ty),+ $(,)?) => {
        $crate::snapshot_with_serde!(0 => Self $(, $since => $form)+);
    };
    () => {
        type Snapshot = $crate::SerdeSnapshot<Self>;

        fn snapshot(&self) -> Self::Snapshot {
            $crate::SerdeSnapshot(::core::clone::Clone::clone(self))
        }

        fn restore(&mut self, from: &mut dyn ::std::io::Read) -> ::core::result::Result<(), $crate::Failure> {
            $crate::internal::OldState(&mut *self).free();
            *self = $crate::SerdeSnapshot::<Self>::read_from(from)?;
            Ok(())
        }

        fn proofread(
            _version: u32,
            from: &mut dyn ::std::io::Read,
        ) -> ::core::result::Result<(), $crate::Failure> {
            $crate::SerdeSnapshot::<Self>::read_from(from).map(drop)
        }
    };
}

#[cfg(test)]
mod tests;
