//! Tests of `quorate-service` with real processes, through the program of this example.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod cluster;
#[cfg(target_os = "linux")]
mod containers;
mod credentials;
mod default_engine;
mod engines;
mod life_cycle;
mod own_parts;
mod start;
