//! Running nodes as an operator sees them: under network faults, with wrong clocks, in logs and in
//! metrics.
//!
//! These tests run on the engine that `QUORATE_ENGINE` names.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

#[cfg(feature = "tcp")]
mod chaos;
mod clocks;
mod events;
#[cfg(feature = "tcp")]
mod large_entries;
#[cfg(feature = "metrics")]
mod metrics;
mod pauses;
mod service;
mod slow_requests;
mod stalls;
mod starvation;
mod topologies;
