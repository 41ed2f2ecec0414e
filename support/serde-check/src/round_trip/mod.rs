//! Checks that a serde value decodes to the value that was encoded, and rejects the value
//! otherwise.
//!
//! A type's `Serialize` and `Deserialize` implementations can disagree, and postcard's bytes do not
//! reveal that. The check has three steps:
//! 1. [`probe`] records once per type what `Deserialize` asks for: the type's [`schema`].
//! 2. [`checker`] compares each call of `Serialize` with the schema while writing the bytes. Plain
//!    types match and need no further check.
//! 3. A value that does not match is decoded, and its [`fingerprint`] is compared with the
//!    fingerprint of the original.

pub(crate) mod checker;
mod compound;
pub(crate) mod fingerprint;
pub(crate) mod mismatch;
mod probe;
pub(crate) mod schema;
#[cfg(test)]
mod tests;

/// A serde format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Format {
    Postcard,
    #[cfg_attr(
        not(feature = "json"),
        allow(dead_code, reason = "only `Json` encodes in this format")
    )]
    Json,
}
