//! The invariants of Multi-Paxos, as assertions on a state, on a step and on a whole cluster. Each
//! check returns the number of assertions evaluated. An engine knows the ballots in its log but not
//! the values; the simulator checks that equal ballots mean equal values.

use quorate_consensus_api::{Index, Invariants, Membership};
use quorate_engine::ReadQueue;

use super::peer::Peer;
use super::proposer::{Leadership, OwnWrite};
use super::{MultiPaxos, State};
use crate::chosen::invariants::{ChosenState, check_quorums};
use crate::log::Ballots as _;
use crate::quorum::Phase;

impl MultiPaxos {
    const fn chosen_state(&self) -> ChosenState<'_> {
        let Self {
            node,
            acceptor,
            log,
            commit,
            applied,
            watermark,
            ..
        } = self;
        let watermark = watermark.written();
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
pub(super) fn check(paxos: &MultiPaxos) -> u64 {
    let mut invariants = Invariants::default();
    let promised = paxos.acceptor.promised();
    let commit = paxos.commit;
    paxos.chosen_state().check(&mut invariants);
    invariants.hold(
        paxos.watermark.durable() <= paxos.watermark.written(),
        "the durable watermark does not exceed the written watermark",
    );
    invariants.hold(
        paxos.forgotten_below <= promised,
        "the ballot passed to `forget_below` does not exceed the promised ballot",
    );
    for membership in paxos
        .configurations
        .in_use()
        .filter(|membership| !membership.voters().is_empty())
    {
        check_quorums(paxos.quorums, membership, &mut invariants);
    }
    if let Some(first) = paxos.configurations.takes_effect_at() {
        invariants.hold(
            first > commit,
            "a replaced membership is forgotten once the first slot is chosen without it",
        );
        invariants.hold(
            first <= commit.plus(paxos.window),
            "a chosen membership takes effect within one window",
        );
    }
    match &paxos.state {
        State::Following(following) => {
            invariants.hold(
                !following.leader_active || promised.node != paxos.node,
                "no member follows itself",
            );
        }
        State::PreVote(pre_vote) => {
            invariants.hold(
                pre_vote.ballot.node == paxos.node,
                "a candidate asks for a ballot of its own",
            );
            invariants.hold(
                pre_vote.ballot > promised,
                "a candidate's ballot exceeds its promised ballot",
            );
        }
        State::Proposing(leading) => check_leading(paxos, leading, &mut invariants),
    }
    invariants.0
}

fn check_leading(paxos: &MultiPaxos, leading: &Leadership, invariants: &mut Invariants) {
    let log = &paxos.log;
    let ballot = leading.ballot;
    let commit = paxos.commit;
    invariants.hold(
        ballot.node == paxos.node,
        "a proposer's ballot has its own id",
    );
    invariants.hold(
        ballot == paxos.acceptor.promised(),
        "a proposer has promised its own ballot, and no higher one",
    );
    let mut others = paxos.configurations.members();
    others.retain(|id| *id != paxos.node);
    let staying = leading.peers.iter().filter(|peer| peer.leaving.is_none());
    invariants.hold(
        staying.map(|peer| peer.id).eq(others),
        "a leader sends to every other member",
    );
    let newest_own_run = log
        .runs()
        .iter()
        .rev()
        .find(|run| run.generation == ballot && run.last > commit);
    invariants.hold(
        newest_own_run.is_none_or(|run| run.last <= commit.plus(paxos.window)),
        "no value is proposed in a slot whose voters are not known yet",
    );
    let accepted = |(first, last): (Index, Index)| {
        log.range_at_ballot(first, ballot)
            .is_some_and(|(from, upto)| from == first && last <= upto)
    };
    for &(first, last) in leading.own_votes.ranges() {
        invariants.hold(
            first > commit,
            "votes are kept only for slots above the commit index",
        );
        invariants.hold(
            accepted((first, last)),
            "a leader votes only for values in its own log",
        );
    }
    for (first, last) in leading.noops.ranges() {
        let first = log.compacted().next().max(*first);
        invariants.hold(
            first > *last || accepted((first, *last)),
            "a proposed no-op is in the leader's own log",
        );
    }
    let mut newest = None;
    for OwnWrite { seq, first, last } in leading.pending_writes() {
        invariants.hold(newest <= Some(seq), "writes become durable in order");
        invariants.hold(
            first <= last && last < leading.next,
            "pending writes cover only proposed slots",
        );
        newest = Some(seq);
    }
    for peer in &leading.peers {
        check_peer(paxos, leading, peer, invariants);
    }
    check_recovery(paxos, leading, invariants);
    if let Some(barrier) = leading.barrier() {
        invariants.hold(
            barrier < leading.next,
            "a leader's own proposals come after the barrier",
        );
        invariants.hold(
            leading.next > commit,
            "a serving leader's next slot is above its commit index",
        );
        invariants.hold(
            log.last() < leading.next,
            "no free slot holds anything of an earlier ballot",
        );
        let next = leading.next;
        let promised = |voter| leading.phase_one.has_promised(voter);
        invariants.hold(
            next > leading.free_upto
                || next > commit.plus(paxos.window)
                || paxos
                    .quorums
                    .holds(Phase::One, paxos.configurations.at(next), promised),
            "a slot is free only by the promises of a quorum of its voters",
        );
    }
    invariants.0 += leading.reads.check(leading.barrier().unwrap_or_default());
}

/// Checks the values and the promises that phase 1 has collected.
fn check_recovery(paxos: &MultiPaxos, leading: &Leadership, invariants: &mut Invariants) {
    let phase_one = &leading.phase_one;
    let mut bytes = 0;
    for value in phase_one.values() {
        bytes += value.record_len();
        invariants.hold(
            value.generation < leading.ballot,
            "a recovered value has a lower ballot",
        );
    }
    invariants.hold(
        bytes == phase_one.bytes(),
        "the byte count equals the size of the recovered values",
    );
    let promised = paxos.acceptor.unsynced().is_none();
    invariants.hold(
        promised || !phase_one.has_promised(paxos.node),
        "a proposer's own promise counts once it is durable",
    );
}

fn check_peer(paxos: &MultiPaxos, leading: &Leadership, peer: &Peer, invariants: &mut Invariants) {
    invariants.hold(
        peer.round <= leading.reads.newest(),
        "no peer confirms a read that has not begun",
    );
    invariants.0 += peer.window.check(&paxos.limits);
    for (first, last) in peer.acked.ranges() {
        invariants.hold(
            *first > paxos.commit,
            "votes are kept only for slots above the commit index",
        );
        invariants.hold(
            *last <= paxos.log.last(),
            "peers acknowledge only proposed slots",
        );
    }
}

/// Panics if a single step must not lead from `before` to `after`.
pub(super) fn check_step(before: &MultiPaxos, after: &MultiPaxos) -> u64 {
    let mut invariants = Invariants::default();
    before
        .chosen_state()
        .check_step(&after.chosen_state(), &mut invariants);
    invariants.hold(
        before.forgotten_below <= after.forgotten_below,
        "the ballot passed to `forget_below` never decreases",
    );
    if let (State::Proposing(old), State::Proposing(new)) = (&before.state, &after.state)
        && old.ballot == new.ballot
    {
        check_leading_step(old, new, &chosen_in_step(before, after), &mut invariants);
    }
    invariants.0
}

/// Returns the memberships that became committed between `before` and `after`.
fn chosen_in_step(before: &MultiPaxos, after: &MultiPaxos) -> Vec<Membership> {
    let entries = after.log.memberships().iter();
    let new = entries.filter(|entry| entry.index > before.commit && entry.index <= after.commit);
    new.filter_map(|entry| Membership::decode(&entry.body).ok())
        .collect()
}

fn check_leading_step(
    old: &Leadership,
    new: &Leadership,
    chosen: &[Membership],
    invariants: &mut Invariants,
) {
    invariants.hold(
        old.next <= new.next,
        "a ballot proposes at most once in each slot",
    );
    invariants.hold(
        old.barrier().is_none() || old.barrier() == new.barrier(),
        "a ballot has one barrier, and phase 1 happens once",
    );
    invariants.0 += ReadQueue::check_step(&old.reads, &new.reads);
    for peer in &old.peers {
        let later = new.peer(peer.id);
        invariants.hold(
            later.is_some() || peer.leaving.is_some(),
            "only removed members are forgotten",
        );
        // Among several memberships committed in one step, a peer may have been removed and then
        // added again with the same disk.
        let mut disks = chosen.iter().map(|membership| membership.store(peer.id));
        let has_its_disk = !disks.any(|store| peer.has_another_disk(store));
        let confirmed = later.filter(|later| has_its_disk && !peer.has_another_disk(later.store));
        invariants.hold(
            confirmed.is_none_or(|later| (later.commit, later.round) >= (peer.commit, peer.round)),
            "a peer's commit index and read round never decrease while it keeps its disk",
        );
    }
}

/// Panics if these members of one cluster must not be in these states at the same time.
pub(super) fn check_cluster(members: &[&MultiPaxos]) -> u64 {
    let mut invariants = Invariants::default();
    for (at, one) in members.iter().enumerate() {
        for other in &members[at + 1..] {
            invariants.hold(one.node != other.node, "every member has an id of its own");
            check_configurations(one, other, &mut invariants);
        }
        let State::Proposing(leading) = &one.state else {
            continue;
        };
        for member in members.iter().filter(|member| member.node != one.node) {
            check_votes(leading, member, &mut invariants);
        }
        check_leader_among(one, leading, members, &mut invariants);
    }
    invariants.0
}

/// Checks that two members with the same commit index agree on the voters of every open slot,
/// unless either is waiting to be added.
fn check_configurations(one: &MultiPaxos, other: &MultiPaxos, invariants: &mut Invariants) {
    let knows_no_voters = |member: &MultiPaxos| member.configurations.newest().voters().is_empty();
    if one.commit != other.commit || knows_no_voters(one) || knows_no_voters(other) {
        return;
    }
    for slot in [one.commit.next(), one.commit.plus(one.window)] {
        let voters_of_one = one.configurations.at(slot).voters();
        let voters_of_other = other.configurations.at(slot).voters();
        invariants.hold(
            voters_of_one == voters_of_other,
            "members with the same commit index know the same voters",
        );
    }
}

/// Checks that `member` holds the promise and the values that the proposer has counted for it.
fn check_votes(leading: &Leadership, member: &MultiPaxos, invariants: &mut Invariants) {
    let Some(peer) = leading.peer(member.node) else {
        return;
    };
    for (first, last) in peer.acked.ranges() {
        let is_stored = member.log.holds(*first, *last, leading.ballot);
        invariants.hold(
            is_stored,
            "an acceptor keeps an acknowledged value at that ballot or higher",
        );
    }
    let is_promise_counted = leading.phase_one.has_promised(member.node);
    invariants.hold(
        !is_promise_counted || member.acceptor.promised() >= leading.ballot,
        "a member that promised a ballot accepts none below it",
    );
    // Only a ballot's owner proposes values at that ballot.
    let unproposed = member.log.range_at_ballot(leading.next, leading.ballot);
    invariants.hold(
        unproposed.is_none(),
        "no member holds a value of a ballot that its proposer did not propose",
    );
}

/// Checks that the leader with the highest promised ballot has seen every value that may be chosen.
fn check_leader_among(
    leader: &MultiPaxos,
    leading: &Leadership,
    members: &[&MultiPaxos],
    invariants: &mut Invariants,
) {
    let is_highest_ballot = members
        .iter()
        .all(|member| member.acceptor.promised() <= leading.ballot);
    if !is_highest_ballot || leading.barrier().is_none() {
        return;
    }
    for member in members {
        invariants.hold(
            member.commit < leading.next,
            "a serving leader has proposed or learnt every chosen slot",
        );
    }
    let slot = leader.commit;
    let membership = leader.configurations.at(slot);
    let has_all_members = membership
        .members()
        .all(|id| members.iter().any(|member| member.node == id));
    if has_all_members && leading.barrier().is_some_and(|barrier| slot >= barrier) {
        let holds = |id| {
            let found = members.iter().find(|member| member.node == id);
            found.is_some_and(|member| {
                member.commit >= slot || member.log.ballot_at(slot) == Some(leading.ballot)
            })
        };
        invariants.hold(
            leader.quorums.holds(Phase::Two, membership, holds),
            "a quorum stores the last chosen slot",
        );
    }
}
