//! Writes, reads and client sessions.

pub(crate) mod batching;
pub(crate) mod distance;
pub(crate) mod encodings;
pub(crate) mod reads;
pub(crate) mod sessions;
pub(crate) mod writes;
