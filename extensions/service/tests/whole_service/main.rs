//! A whole `Service` in child processes, for what the examples lack: recursive commands, a route
//! that takes long, and one state machine as a single group and as partitions.

#![cfg(all(feature = "__engine", unix))]
#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod depth;
#[cfg(feature = "partitions")]
mod partitions;
mod removed_secret;
mod service;
