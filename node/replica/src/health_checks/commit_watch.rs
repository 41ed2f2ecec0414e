//! [`CommitWatch`]: detects a commit index that stands still behind the end of the log.
//!
//! The member still exchanges heartbeats with a quorum, so no other problem shows the standstill,
//! and no election ends it.

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{Engine, Generation, Index, Time};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::health::text::approximate;
use crate::members::leaderless::hears_quorum;

/// The commit index at which this member has waited for a quorum, and since when.
#[derive(Default, Debug)]
pub(crate) struct CommitWatch {
    position: Option<Position>,
    since: Time,
}

/// The generation and the commit index of a member that waits for a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Position {
    generation: Generation,
    commit: Index,
}

impl CommitWatch {
    /// Samples the commit index. A call at each heartbeat suffices, and costs a write nothing.
    pub(crate) fn sample(&mut self, engine: &impl Engine, cx: &Context) {
        let position = waiting_position(engine, cx);
        if position != self.position {
            let since = cx.now;
            *self = Self { position, since };
        }
    }

    /// Returns the condition of a commit index that has stood still for as long as a request may
    /// take.
    pub(crate) fn stall(&self, now: Time, engine: &impl Engine, cx: &Context) -> Option<Condition> {
        if mutated("node/stalled-commit-unreported") {
            return None;
        }
        let position = waiting_position(engine, cx)?;
        let stalled_for = now.since(self.since);
        if self.position != Some(position) || stalled_for < cx.config.request_timeout {
            return None;
        }
        let cause = format!(
            "it has waited {} for a quorum to store entry {}, so no write completes",
            approximate(stalled_for),
            position.commit.next()
        );
        let remedy = "check the disks of the other members, the bandwidth to them, and that their \
                      transports accept frames of this size";
        Some(Condition::error(ProblemKind::CommitStalled, cause, remedy))
    }
}

/// Returns this member's position, if it waits for a reachable quorum to store an entry.
fn waiting_position<E: Engine>(engine: &E, cx: &Context) -> Option<Position> {
    let status = &cx.engine_status;
    let is_waiting = if E::CAPABILITIES.leader {
        cx.leads() && status.last > status.commit
    } else {
        // A member with later entries merely lags, because those follow a committed entry.
        status.last == status.commit.next() && hears_quorum(engine)
    };
    is_waiting.then_some(Position {
        generation: status.generation,
        commit: status.commit,
    })
}
