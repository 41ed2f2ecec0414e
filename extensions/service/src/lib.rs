//! Turns a state machine into a server program.

#![cfg(feature = "__engine")]

#[cfg(feature = "gateway")]
pub mod gateway;
mod servable;
mod state;

pub use servable::Servable;
pub use state::State;
