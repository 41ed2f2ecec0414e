//! The encodings of the user's types: commands, responses and snapshots.

mod canonical;
#[cfg(feature = "json")]
pub(crate) mod json;
pub(crate) mod payload;
pub(crate) mod payload_schema;
#[cfg(feature = "protobuf")]
pub(crate) mod protobuf;
mod round_trip;
pub(crate) mod serde_payload;
pub(crate) mod serde_snapshot;
