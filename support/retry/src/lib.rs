//! The retry and failover policy of all clients. It has no clock and does no I/O: the caller sends
//! the attempts, passes the time, and sleeps.
//!
//! | type | decides | use it for |
//! |---|---|---|
//! | [`Backoff`] | the next delay | anything that waits longer after each failure |
//! | [`Failures`] | whether another attempt is allowed, and the error | trying each target once |
//! | [`Retry`] | all of the above, and the next target | trying until a deadline |
//! | [`SlowTargets`] | which targets later requests try last | clients with several targets |
//! | [`DedupTable`] | whether a request is a duplicate | the receivers of retried requests |
//!
//! # Invariants
//!
//! * A request that is not idempotent is never repeated after an attempt that may have happened.
//! * Once any attempt may have happened, the error of the request says that the outcome is unknown.

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

mod backoff;
mod dedup;
mod failures;
mod policy;
mod slow_targets;
#[cfg(test)]
mod tests;

pub use backoff::{Backoff, BackoffUnit};
pub use dedup::recent_requests::{RecentRequests, RequestState};
pub use dedup::table::DedupTable;
pub use failures::{Failures, RetryError, RetrySafety};
pub use policy::Retry;
pub use quorate_consensus_api::internal::FailureKind;
pub use slow_targets::SlowTargets;
