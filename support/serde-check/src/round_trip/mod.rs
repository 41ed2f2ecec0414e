//! Checks that a serde value decodes to the value that was encoded, and rejects the value
//! otherwise.
//!
//! A type's `Serialize` and `Deserialize` implementations can disagree, and postcard's bytes do not
//! reveal that. The check has three steps:
//! 1. `probe` records once per type what `Deserialize` asks for: the type's [`schema`].
//! 2. [`checker`] compares each call of `Serialize` with the schema while writing the bytes. Plain
//!    types match and need no further check.
//! 3. A value that does not match is decoded, and its [`fingerprint`] is compared with the
//!    fingerprint of the original.

mod bytes;
pub mod checker;
mod compound;
pub mod fingerprint;
pub mod mismatch;
mod probe;
pub mod schema;

/// A serde format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Format {
    /// The compact binary format postcard.
    Postcard,
    /// JSON, as `serde_json` writes it.
    Json,
}
