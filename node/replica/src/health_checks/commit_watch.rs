//! [`CommitWatch`]: detects a commit index that stands still behind the end of the log.
//!
//! The member still exchanges heartbeats with a quorum, so no other problem shows the standstill,
//! and no election ends it. A *generation* is a term or a ballot.

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{Engine, Generation, Index, Time};
use quorate_mutation::mutated;

use crate::health::text::approximate;
use crate::replica::Replica;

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

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns this member's position, if it waits for a reachable quorum to store an entry.
    fn waiting_position(&self) -> Option<Position> {
        let status = &self.cx.engine_status;
        let is_waiting = if E::CAPABILITIES.leader {
            self.cx.leads() && status.last > status.commit
        } else {
            // A member with later entries merely lags, because those follow a committed entry.
            status.last == status.commit.next() && self.hears_quorum()
        };
        is_waiting.then_some(Position {
            generation: status.generation,
            commit: status.commit,
        })
    }

    pub(super) fn hears_quorum(&self) -> bool {
        let voters = self.engine.membership().voters().iter();
        let heard = voters.filter(|voter| self.engine.is_reachable(**voter) == Some(true));
        heard.count() >= self.engine.voters_needed()
    }

    /// Samples the commit index. A call at each heartbeat suffices, and costs a write nothing.
    pub(super) fn watch_commit(&mut self) {
        let position = self.waiting_position();
        if position != self.commit_watch.position {
            let since = self.cx.now;
            self.commit_watch = CommitWatch { position, since };
        }
    }

    /// Returns the condition of a commit index that has stood still for as long as a request may
    /// take.
    pub(super) fn commit_stall(&self, now: Time) -> Option<Condition> {
        if mutated("node/stalled-commit-unreported") {
            return None;
        }
        let position = self.waiting_position()?;
        let watch = &self.commit_watch;
        let stalled_for = now.since(watch.since);
        if watch.position != Some(position) || stalled_for < self.cx.config.request_timeout {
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
