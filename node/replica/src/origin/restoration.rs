//! [`Restoration`]: what a restore or a recovery tells the first start of its log.
//!
//! The old cluster may have issued any number of indexes after the restored state. So the new log
//! does not continue the old indexes, but begins at the time of the restore in microseconds. No
//! cluster commits an entry in each microsecond, so that index is above the indexes of the old
//! cluster and of every earlier restore, if the clock is right. It stays below 2^53 until the year
//! 2255, so JSON keeps it.
//!
//! Each initial member stores the time of its own restore as the hard state of its log. The
//! bootstrap selects the highest, and each member saves its state at that index before it votes.

use quorate_consensus_api::{ChangePosition, Index, LogTime, wire};

/// The end of the restored history, and this member's proposal for the start of the new log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restoration {
    /// The first position of the old cluster that has not taken effect.
    pub(crate) end: ChangePosition,
    /// The lowest index at which the new log may begin.
    pub(crate) start: Index,
}

wire!(Restoration { end, start });

impl Restoration {
    /// Describes the restore of the state before `end`, at the time `now`.
    pub fn new(end: ChangePosition, now: LogTime) -> Self {
        let start = end.index.skip_issued(Index(now.0.saturating_mul(1000)));
        Self { end, start }
    }
}
