//! Hosts with many groups on one disk, in the simulator of processes.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod files;
mod simulator;
