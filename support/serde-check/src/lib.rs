//! Inspects serde types by walking their `Serialize` and `Deserialize` implementations.
//!
//! | item | purpose |
//! |---|---|
//! | [`round_trip`] | rejects a value that would not decode to the value that was encoded |
//! | [`TypeSchema`] | lists the edits that a type has had since another program derived its schema |
//! | [`PayloadSchema`] | tells whether two programs can decode each other's commands |
//! | [`DecodeBudget`] | limits the depth and the decoded size of a value |
//! | [`canonical`] | computes a digest that does not depend on hash order |
//!
//! The crate knows nothing of consensus. `quorate-consensus-api` uses it to encode commands and
//! snapshots.
//!
//! ```
//! use std::collections::HashSet;
//!
//! use quorate_serde_check::canonical::digest;
//!
//! let ascending: HashSet<u32> = (0..100).collect();
//! let descending: HashSet<u32> = (0..100).rev().collect();
//! assert_eq!(digest(&ascending)?, digest(&descending)?);
//! # Ok::<(), quorate_serde_check::canonical::Unserializable>(())
//! ```

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

pub mod canonical;
mod decode_budget;
mod payload_schema;
pub mod round_trip;
mod type_schema;

pub use decode_budget::{DecodeBudget, DecodeLimit};
pub use payload_schema::{PayloadSchema, Reads};
pub use type_schema::{Edit, EditKind, TypeSchema};
