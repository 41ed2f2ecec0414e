//! Tests of hosts with many groups on one disk, in the simulator of processes.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

/// Declares these tests for each engine that has a leader.
#[cfg(any(feature = "raft", feature = "multi-paxos"))]
macro_rules! with_leaders {
    ($($tests:tt)+) => {
        #[cfg(feature = "raft")]
        quorate_tests::each!(raft, quorate::Raft, $($tests)+);
        #[cfg(feature = "multi-paxos")]
        quorate_tests::each!(multi_paxos, quorate::MultiPaxos, $($tests)+);
    };
}

mod degraded;
mod diverged;
mod incarnations;
#[cfg(any(feature = "raft", feature = "multi-paxos"))]
mod incidents;
#[cfg(any(feature = "raft", feature = "multi-paxos"))]
mod load;
mod placement;
mod seeds;
mod services;
#[cfg(feature = "raft")]
mod shrinking;
mod simulator;
