//! Turns a state machine into a server program.

#![cfg(feature = "__engine")]

mod servable;

pub use servable::Servable;
