//! The state and step invariants that both engines share.

use quorate_consensus_api::{Generation, Index, Invariants, Membership, NodeId, quorum};
use quorate_engine::TrackedLog;

use crate::acceptor::Acceptor;
use crate::log::Ballots as _;
use crate::quorum::{Phase, Quorums};

/// The part of an engine's state that the shared invariants cover.
pub(crate) struct ChosenState<'a> {
    pub(crate) node: NodeId,
    pub(crate) acceptor: &'a Acceptor,
    pub(crate) log: &'a TrackedLog,
    pub(crate) commit: Index,
    pub(crate) applied: Index,
    /// The commit index last written to disk.
    pub(crate) watermark: Index,
}

impl ChosenState<'_> {
    /// Panics if this state violates an invariant.
    pub(crate) fn check(&self, invariants: &mut Invariants) {
        let Self { log, commit, .. } = *self;
        invariants.hold(
            log.compacted() <= log.snapshot_index(),
            "only entries that a snapshot covers are compacted",
        );
        invariants.hold(
            log.snapshot_index() <= commit,
            "a snapshot covers only chosen slots",
        );
        invariants.hold(self.applied <= commit, "only chosen slots are applied");
        invariants.hold(
            self.watermark <= commit,
            "the watermark covers chosen slots only",
        );
        invariants.hold(
            log.holds(Index::ZERO, commit, Generation::ZERO),
            "no committed slot is a hole",
        );
        log.check(invariants);
        for run in log.runs() {
            invariants.hold(
                run.generation <= self.acceptor.promised(),
                "an accepted ballot was promised",
            );
            invariants.hold(run.first <= run.last, "runs are not empty");
        }
    }

    /// Panics if a single step must not lead from this state to `after`.
    pub(crate) fn check_step(&self, after: &Self, invariants: &mut Invariants) {
        let promised = self.acceptor.promised();
        invariants.hold(self.node == after.node, "a member keeps its id");
        invariants.hold(promised <= after.acceptor.promised(), "promises only grow");
        invariants.hold(
            self.commit <= after.commit,
            "the commit index never decreases",
        );
        invariants.hold(
            self.applied <= after.applied,
            "the applied index never decreases",
        );
        invariants.hold(
            self.log.compacted() <= after.log.compacted(),
            "compacted entries stay compacted",
        );
        let seen = self.acceptor.round_seen();
        let seen_after = after.acceptor.round_seen();
        invariants.hold(
            seen <= seen_after,
            "rounds that were seen are not forgotten",
        );
        for run in self
            .log
            .runs()
            .iter()
            .filter(|run| run.last > after.log.compacted())
        {
            for slot in [run.first.max(after.log.compacted().next()), run.last] {
                let ballot = after.log.ballot_at(slot);
                invariants.hold(
                    ballot >= Some(run.generation),
                    "the ballot of a slot only grows, and no slot is emptied",
                );
                let is_unchanged = slot > self.commit || ballot == Some(run.generation);
                invariants.hold(
                    is_unchanged,
                    "a slot that is known to be chosen is not written again",
                );
            }
        }
        for run in after.log.runs() {
            let is_newly_accepted =
                self.log.ballot_at(run.last) != Some(run.generation) && run.last > after.commit;
            invariants.hold(
                !is_newly_accepted || run.generation >= promised,
                "below the promise only chosen values are accepted",
            );
        }
    }
}

/// Panics unless every phase 1 quorum of these voters intersects every phase 2 quorum.
pub(crate) fn check_quorums(
    quorums: Quorums,
    membership: &Membership,
    invariants: &mut Invariants,
) {
    let voters = membership.voters().len();
    let size = |phase| quorums.size(phase, voters);
    invariants.hold(
        quorum::intersect(voters, size(Phase::One), size(Phase::Two)),
        "a quorum of promises and a quorum of acceptances always intersect",
    );
}
