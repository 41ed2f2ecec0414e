//! [`Stage`]: what a pending request waits for.
//!
//! The replica measures nothing. It reports each change of stage to the driver, with the tickets of
//! the requests.

use quorate_consensus_api::Time;

/// What a request waits for, as its own node sees it. A request is in one stage at a time. It may
/// skip a stage, and it repeats stages if it is retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Stage {
    /// The request is not passed to the engine or sent to the leader yet, or waits for a retry.
    #[default]
    Queue,
    /// The request is sent to the leader, and its entry or its read index has not come back.
    Forward,
    /// This node's log writes the entry. Other members write it at the same time.
    Sync,
    /// The request waits only for other members, to commit the entry or to confirm the read.
    Quorum,
    /// The request waits for this node's state machine, or runs on it.
    Apply,
}

/// A function that records in tickets that their requests enter a stage at a time.
pub type StageObserver<T> = fn(&mut [T], Stage, Time);
