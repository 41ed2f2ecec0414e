//! Inspects serde types by walking their `Serialize` and `Deserialize` implementations.
//!
//! | item | purpose |
//! |---|---|
//! | [`round_trip`] | rejects a value that would not decode to the value that was encoded |
//! | [`PayloadSchema`] | tells whether two programs can decode each other's commands |
//! | [`canonical`] | computes a digest that does not depend on hash order |

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

pub mod canonical;
mod payload_schema;
pub mod round_trip;

pub use payload_schema::{PayloadSchema, Reads};
