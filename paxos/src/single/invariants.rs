//! The invariants of leaderless Paxos, as assertions on a state, on a step and on a whole cluster.
//! Each check returns the number of assertions evaluated. An engine knows the ballots in its log
//! but not the values; the simulator checks that equal ballots mean equal values.

use quorate_consensus_api::Invariants;

use super::Paxos;
use super::membership::Rights;
use super::proposer::{Attempt, Stage};
use crate::chosen::invariants::{ChosenState, check_quorums};
use crate::log::Ballots as _;
use crate::quorum::Phase;

impl Paxos {
    const fn chosen_state(&self) -> ChosenState<'_> {
        let Self {
            node,
            acceptor,
            log,
            commit,
            applied,
            ..
        } = self;
        let watermark = log.watermark();
        ChosenState {
            node: *node,
            acceptor,
            log,
            commit: *commit,
            applied: *applied,
            watermark,
        }
    }
}

/// Panics if a member's state violates an invariant.
pub(super) fn check(paxos: &Paxos) -> u64 {
    let mut invariants = Invariants::default();
    let log = &paxos.log;
    let promised = paxos.acceptor.promised();
    paxos.chosen_state().check(&mut invariants);
    for slot in paxos.proposal_ids.keys() {
        invariants.hold(
            *slot > paxos.commit,
            "proposal ids are kept only for slots that are not known to be chosen",
        );
        invariants.hold(
            log.ballot_at(*slot).is_some(),
            "only accepted values have a proposal id",
        );
    }
    if !paxos.membership.voters().is_empty() {
        check_quorums(paxos.quorums, &paxos.membership, &mut invariants);
    }
    invariants.hold(
        paxos.membership_slot <= paxos.commit,
        "only a chosen membership governs a slot",
    );
    invariants.hold(
        paxos.rights != Rights::None || (paxos.attempt.is_none() && !paxos.has_own_value()),
        "only a member proposes",
    );
    if let Some(held_ballot) = &paxos.held_ballot {
        invariants.hold(
            held_ballot.ballot.node == paxos.node,
            "a member holds ballots of its own",
        );
        invariants.hold(
            held_ballot.ballot == promised,
            "a member holds its ballot only until it promises a higher ballot",
        );
    }
    if let Some(attempt) = &paxos.attempt {
        check_attempt(paxos, attempt, &mut invariants);
    }
    invariants.0
}

fn check_attempt(paxos: &Paxos, attempt: &Attempt, invariants: &mut Invariants) {
    let Attempt {
        ballot,
        slot,
        stage,
    } = attempt;
    invariants.hold(
        ballot.node == paxos.node,
        "a proposer's ballot has its own id",
    );
    invariants.hold(
        *ballot == paxos.acceptor.promised(),
        "a proposer has promised its own ballot, and no higher one",
    );
    invariants.hold(
        *slot == paxos.commit.next(),
        "a proposal is for the first open slot",
    );
    let has_promises = paxos
        .held_ballot
        .is_some_and(|held_ballot| held_ballot.ballot == *ballot && held_ballot.free_from > *slot);
    let accepted = paxos.log.ballot_at(*slot);
    match stage {
        Stage::Preparing(promises) => {
            invariants.hold(
                accepted < Some(*ballot),
                "in phase 1 nothing is proposed yet",
            );
            for promise in promises {
                invariants.hold(
                    promise.voter != paxos.node,
                    "a proposer counts its own promise from its own disk",
                );
                invariants.hold(
                    promise.accepted < *ballot,
                    "a promise reports only values of lower ballots",
                );
            }
        }
        Stage::Fetching(fetching) => {
            invariants.hold(has_promises, "phase 1 is over once a quorum has promised");
            invariants.hold(
                fetching.accepted < *ballot,
                "an adopted value is of a lower ballot",
            );
            invariants.hold(
                accepted < Some(*ballot),
                "nothing is proposed before the fetched value arrives",
            );
        }
        Stage::Accepting(accepting) => {
            invariants.hold(
                accepted == Some(*ballot),
                "a proposer accepts what it proposes",
            );
            let is_same_proposal = paxos.proposal_ids.get(slot) == Some(&accepting.proposal);
            invariants.hold(is_same_proposal, "the value proposed is the value accepted");
            let has_own_ack = accepting.acks.contains(&paxos.node);
            invariants.hold(
                !(has_own_ack && accepting.writing.is_some()),
                "a proposer's own acceptance counts once it is durable",
            );
        }
    }
}

/// Panics if a single step must not lead from `before` to `after`.
pub(super) fn check_step(before: &Paxos, after: &Paxos) -> u64 {
    let mut invariants = Invariants::default();
    before
        .chosen_state()
        .check_step(&after.chosen_state(), &mut invariants);
    let own_proposal = before.own_proposal.as_ref();
    let own_proposal_after = after.own_proposal.as_ref();
    invariants.hold(
        own_proposal.is_none()
            || own_proposal == own_proposal_after
            || before.commit < after.commit,
        "a member keeps its proposal until a value was chosen",
    );
    if let (Some(old), Some(new)) = (&before.attempt, &after.attempt)
        && (old.ballot, old.slot) == (new.ballot, new.slot)
        && let Stage::Accepting(proposed) = &old.stage
    {
        let is_same_proposal =
            matches!(&new.stage, Stage::Accepting(now) if now.proposal == proposed.proposal);
        invariants.hold(is_same_proposal, "a ballot proposes one value in a slot");
    }
    invariants.0
}

/// Panics if these members of one cluster must not be in these states at the same time.
pub(super) fn check_cluster(members: &[&Paxos]) -> u64 {
    let mut invariants = Invariants::default();
    for (at, one) in members.iter().enumerate() {
        for other in &members[at + 1..] {
            invariants.hold(one.node != other.node, "every member has an id of its own");
        }
        for member in members.iter().filter(|member| member.node != one.node) {
            if let Some(attempt) = &one.attempt {
                check_responses(attempt, member, &mut invariants);
            }
        }
    }
    check_order(members, &mut invariants);
    invariants.0
}

fn check_responses(attempt: &Attempt, member: &Paxos, invariants: &mut Invariants) {
    match &attempt.stage {
        Stage::Preparing(promises) => {
            let counted = promises.iter().any(|promise| promise.voter == member.node);
            invariants.hold(
                !counted || member.acceptor.promised() >= attempt.ballot,
                "a member that promised a ballot accepts none below it",
            );
        }
        Stage::Accepting(accepting) if accepting.acks.contains(&member.node) => {
            let is_stored = member.log.ballot_at(attempt.slot) >= Some(attempt.ballot);
            invariants.hold(
                is_stored || member.log.compacted() >= attempt.slot,
                "an acceptor keeps an acknowledged value at that ballot or higher",
            );
        }
        Stage::Fetching(_) | Stage::Accepting(_) => {}
    }
    let unproposed = member
        .log
        .range_at_ballot(attempt.slot.next(), attempt.ballot);
    invariants.hold(
        unproposed.is_none(),
        "no member holds a value of a ballot that its proposer did not propose",
    );
}

/// Checks that a quorum holds the slot below the highest accepted slot. No member proposes in a
/// slot before all lower slots are chosen.
fn check_order(members: &[&Paxos], invariants: &mut Invariants) {
    let last = members
        .iter()
        .map(|member| member.log.last())
        .max()
        .unwrap_or_default();
    let below = last.prev();
    let knows_voters = |member: &&&Paxos| {
        member.membership_slot < below
            && member.commit.next() >= below
            && !member.membership.voters().is_empty()
    };
    let Some(informed) = members.iter().find(knows_voters) else {
        return;
    };
    let has_all_members = informed
        .membership
        .voters()
        .iter()
        .all(|id| members.iter().any(|member| member.node == *id));
    if !has_all_members {
        return;
    }
    let holds = |id| {
        let found = members.iter().find(|member| member.node == id);
        found.is_some_and(|member| member.commit >= below || member.log.ballot_at(below).is_some())
    };
    invariants.hold(
        informed
            .quorums
            .holds(Phase::Two, &informed.membership, holds),
        "no value is accepted above a slot that is not chosen",
    );
}
