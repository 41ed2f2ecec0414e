//! [`Restoration`]: what a restore or a recovery tells the first start of its log.
//!
//! The old cluster may have issued any number of indexes after the restored state. So the new log
//! does not continue the old indexes, but begins at the time of its first start in microseconds. No
//! cluster commits an entry in each microsecond, so that index is above the indexes of the old
//! cluster and of every earlier restored cluster, if the clocks are right. It stays below 2^53
//! until the year 2255, so JSON keeps it.
//!
//! Each initial member stores its own time as the hard state of its log, before it counts as ready.
//! The bootstrap selects the highest, and each member saves its state at that index before it
//! votes.

use quorate_consensus_api::{ChangePosition, Index, LogTime, wire};

/// The end of the restored history, and this member's proposal for the start of the new log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restoration {
    /// The first position of the old cluster that has not taken effect.
    pub(crate) end: ChangePosition,
    /// The lowest index at which the new log may begin.
    pub(crate) start: Index,
    /// Whether the node has started. Peers may then rely on `start`, so it must not change.
    pub(crate) is_started: bool,
}

wire!(Restoration {
    end,
    start,
    is_started
});

impl Restoration {
    /// Describes the restore of the state before `end`, at the time `now`.
    pub fn new(end: ChangePosition, now: LogTime) -> Self {
        let start = end.index.skip_issued(Index(now.0.saturating_mul(1000)));
        Self {
            end,
            start,
            is_started: false,
        }
    }

    /// Returns the restoration after a first start at the time `now`. Another restored cluster may
    /// have run since the restore.
    pub(crate) fn started_at(self, now: LogTime) -> Self {
        Self {
            start: self.start.max(Index(now.0.saturating_mul(1000))),
            is_started: true,
            ..self
        }
    }
}
