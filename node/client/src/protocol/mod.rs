//! The client protocol: the messages, their wire format, and the socket options of both sides.

pub(crate) mod admin_call;
pub(crate) mod archive;
pub(crate) mod cancellation;
pub(crate) mod digest;
pub(crate) mod extension;
pub(crate) mod groups;
pub(crate) mod joined_frames;
pub(crate) mod keepalive;
pub(crate) mod keyed;
pub(crate) mod message;
pub(crate) mod no_group;
pub(crate) mod permission;
pub(crate) mod schema;
mod stall;
pub(crate) mod status;
pub(crate) mod stream;
#[cfg(test)]
mod tests;
pub(crate) mod wire;
