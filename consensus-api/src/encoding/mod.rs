//! The encodings of the user's types: commands, responses and snapshots.

#[cfg(feature = "json")]
pub(crate) mod json;
pub(crate) mod payload;
#[cfg(feature = "protobuf")]
pub(crate) mod protobuf;
#[cfg(feature = "protobuf")]
mod protobuf_meter;
pub(crate) mod serde_payload;
pub(crate) mod serde_snapshot;
#[cfg(test)]
mod tests;
