//! Test tools for a state machine that runs on [partitions](quorate_partitions), in memory or on
//! disk.
//!
//! * [`conformance`] checks the contract of [`Partition`](quorate_partitions::Partition) or
//!   [`DiskPartition`](quorate_partitions::DiskPartition) with a fixed list of commands, and names
//!   the rule that your code breaks. Start here.
//! * [`service`] runs your state machine on simulated hosts with faults, while ranges split and
//!   replicas move.
//!
//! Both compare your partitions with the *unsplit state*: a single instance of your state machine
//! that applies all commands.
//!
//! The contract of the state machine itself, such as determinism and snapshots, has its tests in
//! [`quorate_testkit`]. This crate is separate, so that a service with one group does not compile
//! the partitions. `docs/testing-a-service.md` has examples and the limits.

pub mod conformance;
mod events;
mod instance;
pub mod service;

pub use quorate_testkit::Random;

/// Runs the examples of this page as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/testing-a-service.md")]
mod page {}
