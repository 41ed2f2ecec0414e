//! [`DecodeBudget`]: limits the depth and the decoded size of a value while it is decoded.

mod metered;

use std::cell::Cell;
use std::ptr;

use serde::de::{Deserialize, Deserializer, Error};
use thiserror::Error;

/// Maximum nesting depth. It admits the 127 levels of JSON with an `Option` around each level.
const DEPTH_MAX: u32 = 256;
/// Maximum stack usage of a decoder in bytes, which is half of a thread's default stack. A level of
/// a large type can take many KiB, so [`DEPTH_MAX`] alone does not protect the stack.
const STACK_BYTES_MAX: usize = 1 << 20;
/// The depth up to which the stack is not measured, so that ordinary values do not pay for it.
const SHALLOW_DEPTH_MAX: u32 = 16;
/// The factor by which a large encoding may grow. It admits any list of 64-bit integers.
const GROWTH_MAX: usize = 8;

/// The depth and the memory that the decoding of one command or query may use.
///
/// The decoder stops as soon as the value exceeds a limit. The manual states the limits in
/// `docs/state-machine.md`.
#[derive(Debug)]
pub struct DecodeBudget {
    depth_max: u32,
    bytes_max: usize,
    bytes: Cell<usize>,
    /// The stack address at which the decoding has begun.
    stack_start: Cell<usize>,
    exceeded: Cell<Option<DecodeLimit>>,
}

/// The limit of a [`DecodeBudget`] that a value has exceeded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum DecodeLimit {
    /// The value has too many levels.
    #[error("it is nested more than {DEPTH_MAX} levels deep")]
    Depth,
    /// The levels of the value take too much of the stack.
    #[error("its nested levels take more than {STACK_BYTES_MAX} bytes of stack")]
    Stack,
    /// The decoded value takes too much memory.
    #[error("it takes more than {bytes_max} bytes of memory when it is decoded")]
    Size {
        /// The limit, in bytes.
        bytes_max: usize,
    },
}

impl DecodeLimit {
    /// Returns what the sender of the value should do.
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Depth | Self::Stack => "send a flatter value",
            Self::Size { .. } => "divide it into requests with fewer elements",
        }
    }
}

impl DecodeBudget {
    /// The decoded size in bytes that any value may have, however short its encoding is.
    pub const BYTES_MIN: usize = 64 << 20;

    /// Creates the budget of a value whose encoding takes `encoded_bytes`.
    #[inline]
    pub fn new(encoded_bytes: usize) -> Self {
        Self {
            depth_max: DEPTH_MAX,
            bytes_max: Self::BYTES_MIN.max(encoded_bytes.saturating_mul(GROWTH_MAX)),
            bytes: Cell::new(0),
            stack_start: Cell::new(0),
            exceeded: Cell::new(None),
        }
    }

    /// Creates the budget of a value that a client has stored without a check of its type. It limits
    /// only the stack, so that the value stays readable whatever the other limits are.
    pub fn for_stored_value() -> Self {
        Self {
            depth_max: u32::MAX,
            ..Self::new(usize::MAX)
        }
    }

    /// Deserializes a value within this budget, from any format of serde.
    ///
    /// # Errors
    /// The error of the format. If a limit is the cause, [`exceeded`](Self::exceeded) returns it.
    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        &self,
        deserializer: D,
    ) -> Result<T, D::Error> {
        self.stack_start.set(stack_address());
        let value = T::deserialize(metered::root::<T, D>(deserializer, self))?;
        // A `Deserialize` implementation may replace an error with a default.
        match self.exceeded() {
            None => Ok(value),
            Some(limit) => Err(D::Error::custom(limit)),
        }
    }

    /// Adds `bytes` to the decoded size. A decoder without serde calls it before it allocates.
    ///
    /// # Errors
    /// [`DecodeLimit::Size`] if the sum exceeds the budget.
    #[inline]
    pub fn charge(&self, bytes: usize) -> Result<(), DecodeLimit> {
        let bytes_max = self.bytes_max;
        self.bytes.update(|sum| sum.saturating_add(bytes));
        if self.bytes.get() > bytes_max {
            return self.exceed(DecodeLimit::Size { bytes_max });
        }
        Ok(())
    }

    /// Returns the decoded size so far, in bytes.
    #[inline]
    pub fn decoded_bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Returns the limit that the value has exceeded, if any.
    #[inline]
    pub fn exceeded(&self) -> Option<DecodeLimit> {
        self.exceeded.get()
    }

    /// Fails if the decoder must not enter the level `depth`.
    #[inline]
    fn check_depth(&self, depth: u32) -> Result<(), DecodeLimit> {
        if depth <= SHALLOW_DEPTH_MAX {
            Ok(())
        } else if depth > self.depth_max {
            self.exceed(DecodeLimit::Depth)
        } else if self.stack_start.get().abs_diff(stack_address()) > STACK_BYTES_MAX {
            self.exceed(DecodeLimit::Stack)
        } else {
            Ok(())
        }
    }

    #[cold]
    fn exceed(&self, limit: DecodeLimit) -> Result<(), DecodeLimit> {
        self.exceeded.set(Some(limit));
        Err(limit)
    }
}

/// Returns an address at the current end of the stack.
#[inline]
fn stack_address() -> usize {
    let local = 0_u8;
    ptr::from_ref(&local).addr()
}
