//! Integration tests of the transport over real sockets on the loopback interface.

#![allow(clippy::unwrap_used)] // a test fails by panicking, in its helpers too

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
