//! Turns a state machine into a server program.

#![cfg(feature = "__engine")]

#[cfg(feature = "program")]
mod commands;
mod servable;
mod state;

pub use servable::Servable;
pub use state::State;
