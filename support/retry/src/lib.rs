//! The retry and failover policy of all clients. It has no clock and does no I/O: the caller sends
//! the attempts, passes the time, and sleeps.
//!
//! | type | decides | use it for |
//! |---|---|---|
//! | `Backoff` | the next delay | anything that waits longer after each failure |
//! | `Failures` | whether another attempt is allowed, and the error | trying each target once |
//! | `Retry` | all of the above, and the next target | trying until a deadline |
//! | `SlowTargets` | which targets later requests try last | clients with several targets |
//!
//! # Invariants
//!
//! * A request that is not idempotent is never repeated after an attempt that may have happened.
//! * Once any attempt may have happened, the error of the request says that the outcome is unknown.

pub(crate) mod backoff;
pub(crate) mod failures;
pub(crate) mod policy;
pub(crate) mod slow_targets;
#[cfg(test)]
mod tests;
