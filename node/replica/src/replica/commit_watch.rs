//! [`CommitWatch`]: detects a leader whose commit index stands still behind the end of its log.
//!
//! Such a leader still exchanges heartbeats with a quorum, so no election replaces it. A
//! *generation* is a term or a ballot.

use consensus_api::health::{Condition, ProblemKind};
use consensus_api::internal::mutation::mutated;
use consensus_api::{Generation, Index, Time};

use crate::health::text::approximate;
use crate::replica::context::Context;

/// The commit index at which this leader has had uncommitted entries, and since when.
#[derive(Default, Debug)]
pub(crate) struct CommitWatch {
    position: Option<Position>,
    since: Time,
}

/// The generation and the commit index of a leader that has uncommitted entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Position {
    generation: Generation,
    commit: Index,
}

impl Position {
    fn of(cx: &Context) -> Option<Self> {
        let status = &cx.engine_status;
        (cx.leads() && status.last > status.commit).then_some(Self {
            generation: status.generation,
            commit: status.commit,
        })
    }
}

impl CommitWatch {
    /// Samples the commit index. A call at each heartbeat suffices, and costs a write nothing.
    pub(crate) fn observe(&mut self, cx: &Context) {
        let position = Position::of(cx);
        if position != self.position {
            self.position = position;
            self.since = cx.now;
        }
    }

    /// Returns the condition of a commit index that has stood still for as long as a request may
    /// take.
    pub(crate) fn condition(&self, now: Time, cx: &Context) -> Option<Condition> {
        if mutated("node/stalled-commit-unreported") {
            return None;
        }
        let position = Position::of(cx)?;
        let stalled_for = now.since(self.since);
        if self.position != Some(position) || stalled_for < cx.config.request_deadline {
            return None;
        }
        let cause = format!(
            "it leads, and has waited {} for a quorum to store entry {}, so no write completes",
            approximate(stalled_for),
            position.commit.next()
        );
        let remedy = "check the disks of the other members, the bandwidth to them, and that their \
                      transports accept frames of this size";
        Some(Condition::error(ProblemKind::CommitStalled, cause, remedy))
    }
}
