//! [`StopRecord`]: the position at which a node has stopped, because its state machine failed there.

use crate::{ChangePosition, Index, LogSummary};

/// The position at which a node has stopped because its state machine failed, and the cause. A
/// storage keeps the record for the operator. The node's behaviour never depends on it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct StopRecord {
    /// The first position that the node could not apply. The node has responded to no command from
    /// this position on.
    pub position: ChangePosition,
    /// The highest index that was both committed and durable in the node's log.
    pub committed: Index,
    /// The message of the failure.
    pub cause: String,
}

impl StopRecord {
    /// Creates a record.
    pub const fn new(position: ChangePosition, committed: Index, cause: String) -> Self {
        Self {
            position,
            committed,
            cause,
        }
    }

    /// Returns whether the snapshot of `log` shows that the node has got past the position. A
    /// release that does not know the record leaves it behind.
    pub fn is_outdated(&self, log: &LogSummary) -> bool {
        self.position.index <= log.snapshot_index()
    }
}
