//! Features that are encoded in reserved values of the client protocol.
//!
//! Released clients and members use these bytes, so they never change. Each module here converts
//! between the bytes and a type that says what they mean. No other code mentions a reserved value.
//!
//! **Add nothing to this module.** A new feature gets its own kind of call, error or handshake, or
//! is an [extension](crate::Extension).

pub(crate) mod no_group;
pub(crate) mod stall;
