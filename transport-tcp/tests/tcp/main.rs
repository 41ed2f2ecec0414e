//! The transport over real sockets on the loopback interface, one chapter per promise.

#![allow(clippy::unwrap_used)] // a test fails by panicking, wherever in it

mod addresses;
mod bounds;
#[cfg(feature = "tls")]
mod certificates;
mod clones;
mod delivery;
mod floods;
mod handshake;
mod hostile;
mod journal;
mod member;
mod moved;
#[cfg(feature = "tls")]
mod recipe;
mod reconnects;
mod secrets;
mod speaker;
mod strangers;
