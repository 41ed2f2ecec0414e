//! A whole `Service` in child processes, for what the examples lack: recursive commands, and a
//! route that takes long.

#![cfg(all(feature = "__engine", unix))]
#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod depth;
mod removed_secret;
mod service;
