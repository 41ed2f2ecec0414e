//! Monotonicity: the snapshot index never decreases, even across restarts. Round, commit index and
//! applied index never decrease within an incarnation.

use quorate_consensus_api::{Engine, Index};

use super::{Checked, require};
use crate::cluster::{Member, MemberPosition};

/// The name that selects this checker, as listed in the public `CHECKERS`.
pub(super) const NAME: &str = "monotony";

/// The checker that compares each node's progress with its earlier progress.
#[derive(Debug)]
pub(super) struct Monotonicity {
    seen: Vec<Seen>,
}

/// The values that were last observed on one node.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    durable_snapshot: Index,
    round: u64,
    commit: Index,
    applied: Index,
}

impl Monotonicity {
    pub(super) fn new(count: usize) -> Self {
        Self {
            seen: vec![Seen::default(); count],
        }
    }

    pub(super) fn stepped<E: Engine>(&mut self, member: &Member<E>, at: MemberPosition) -> Checked {
        let Some(engine) = member.engine() else {
            return Ok(());
        };
        let status = engine.standing();
        let seen = &mut self.seen[at];
        let applied = member
            .running
            .as_ref()
            .map_or(Index::ZERO, |running| running.applier.applied());
        let has_decreased = status.generation.round < seen.round || status.commit < seen.commit;
        require(
            !has_decreased && applied >= seen.applied,
            "round, commit and applied never go back",
            || {
                format!(
                    "node {}: {status:?}, applied {applied}, after {seen:?}",
                    member.id
                )
            },
        )?;
        let snapshot = member
            .disk
            .outline()
            .snapshot
            .as_ref()
            .map_or(Index::ZERO, |mark| mark.index);
        require(
            snapshot >= seen.durable_snapshot,
            "a snapshot's mark never goes back",
            || format!("node {}: {snapshot}", member.id),
        )?;
        *seen = Seen {
            durable_snapshot: snapshot,
            round: status.generation.round,
            commit: status.commit,
            applied,
        };
        Ok(())
    }

    pub(super) fn crashed(&mut self, at: MemberPosition) {
        // Volatile state may be lost.
        let durable_snapshot = self.seen[at].durable_snapshot;
        self.seen[at] = Seen {
            durable_snapshot,
            ..Seen::default()
        };
    }

    /// Resets all lower bounds of a member whose disk was replaced.
    pub(super) fn wiped(&mut self, at: MemberPosition) {
        self.seen[at] = Seen::default();
    }
}
