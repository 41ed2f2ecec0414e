//! The integration tests: `calls` has a server in this process, and `members` runs the program.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod calls;
mod members;
