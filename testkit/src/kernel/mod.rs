//! The discrete-event kernel that both simulators run on.
//!
//! [`simulator`](crate::simulator) steps synchronous replicas, and [`hosts`](crate::hosts) runs
//! async programs. They differ in what an event does to a node. Everything else is here:
//!
//! | module | provides |
//! |---|---|
//! | [`queue`] | virtual time and the event queue |
//! | [`delay`] | distributions of random durations |
//! | [`network`], [`partition`] | delay, loss, duplication, reordering and partitions |
//! | [`bandwidth`] | the time that frames take on a thin link |
//! | [`disk`], [`image`] | disk latency and size, disk faults, and the model of what survives a crash |
//! | [`schedule`] | the times and numbers of faults, and the start of the recovery phase |
//! | [`coverage`] | counters of coverage marks |
//! | [`shrink`] | the search for a simpler failing plan |
//! | [`journal`] | the text log and the recording for the HTML viewer |
//!
//! Regression seeds depend on the number and the order of random draws in these modules.

pub(crate) mod bandwidth;
pub(crate) mod coverage;
pub(crate) mod delay;
pub(crate) mod disk;
pub(crate) mod image;
pub(crate) mod journal;
pub(crate) mod network;
pub(crate) mod partition;
pub(crate) mod queue;
pub(crate) mod schedule;
pub(crate) mod shrink;

#[cfg(test)]
mod tests;
