//! Persistent and faulty state machines, and the thread on which a state machine runs.

mod diverged;
pub(crate) mod machines;
pub(crate) mod placement;
mod strict;
