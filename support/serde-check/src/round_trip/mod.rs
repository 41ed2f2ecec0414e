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

pub mod checker;
mod compound;
pub mod fingerprint;
pub mod mismatch;
mod probe;
pub mod schema;

use std::fmt;

use serde::{Deserialize, Serialize};

/// A serde format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Debug)]
pub enum Format {
    /// The compact binary format postcard.
    Postcard,
    /// JSON, as `serde_json` writes it.
    Json,
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Postcard => "postcard",
            Self::Json => "JSON",
        })
    }
}
