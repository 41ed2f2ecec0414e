//! Hosts with many groups on one disk, in the simulator of processes.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod files;
#[cfg(any(feature = "raft", feature = "multi-paxos"))]
mod incidents;
mod options;
mod seeds;
mod simulator;
