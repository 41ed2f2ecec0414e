//! Programs that use quorate as its users do: the examples, and packages outside of the workspace.

mod examples;
#[cfg(feature = "raft")]
mod fixtures;
