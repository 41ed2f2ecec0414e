//! Tests with child processes on the real file system: kills under load, injected I/O errors, and the tool `quorate-log`.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

#[allow(dead_code, reason = "these tests use only some of the helpers")]
#[path = "../storage/harness.rs"]
mod harness;
#[cfg(feature = "tool")]
#[allow(dead_code, reason = "these tests use only some of the helpers")]
#[path = "../storage/groups/host.rs"]
mod host;
mod killed;
#[cfg(feature = "tool")]
mod tool;
mod writer;
