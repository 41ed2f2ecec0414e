//! Integration tests of the transport over real sockets on the loopback interface.

#![allow(clippy::unwrap_used)] // a test fails by panicking, in its helpers too

mod addresses;
mod bounds;
mod captured_log;
#[cfg(feature = "tls")]
mod certificates;
mod clones;
mod delivery;
mod floods;
mod handshake;
mod invalid_input;
mod large_frames;
mod member;
mod moved;
mod mutated_traffic;
mod raw_peer;
mod reconnects;
mod rotation;
mod secrets;
mod streams;
