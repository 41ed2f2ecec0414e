//! Raft's invariants as assertions: on a single state, on a step, and on a whole cluster. They include the 5 safety properties of the
//! thesis' figure 3.2.

use consensus_api::{Engine, Generation, Index, Invariants, Membership, NodeId, ReadQueue, TrackedLog};

use crate::log::Terms as _;
use crate::membership;
use crate::progress::Peer;
use crate::raft::{Leadership, Raft, State};

/// Asserts the invariants of a single state, and returns the number of invariants checked.
pub(crate) fn check(raft: &Raft) -> u64 {
    let mut laws = Invariants::default();
    check_bounds(raft, &mut laws);
    check_log(&raft.log, &mut laws);
    laws.hold(raft.log.last_term() <= raft.term, "no entry is of a term that has not begun");
    laws.hold(raft.settled.round <= raft.term.0, "only past terms are settled");
    let in_force = membership::in_force(&raft.log, &raft.initial_members);
    laws.hold(in_force.as_ref() == Ok(&raft.membership), "the newest membership of the log is in force");
    check_memberships(&raft.log, &mut laws);
    match &raft.state {
        State::Follower { following } => {
            laws.hold(!following || raft.leader.is_some(), "a follower knows its leader");
            laws.hold(!following || raft.leader != Some(raft.node), "no member follows itself");
        }
        State::PreCandidate(tally) => {
            laws.hold(tally.own_vote.is_none(), "a pre-vote writes nothing");
        }
        State::Candidate(tally) => {
            laws.hold(raft.vote == Some(raft.node), "a candidate votes for itself");
            laws.hold(raft.leader.is_none(), "a candidate knows no leader of the term");
            let counted = tally.granted.contains(&raft.node);
            laws.hold(
                tally.own_vote.is_none() || !counted,
                "a candidate's own vote counts only once it is durable",
            );
        }
        State::Leader(leading) => check_leader(raft, leading, &mut laws),
    }
    laws.0
}

fn check_bounds(raft: &Raft, laws: &mut Invariants) {
    let log = &raft.log;
    laws.hold(log.compacted() <= log.snapshot_index(), "only what a snapshot covers is compacted");
    laws.hold(log.snapshot_index() <= raft.commit, "only what is committed is in a snapshot");
    laws.hold(raft.applied <= raft.commit, "only what is committed is applied");
    laws.hold(raft.commit <= log.last(), "only what is in the log is committed");
    laws.hold(log.watermark() <= raft.commit, "the watermark covers committed entries only");
}

fn check_log(log: &TrackedLog, laws: &mut Invariants) {
    log.check(laws);
    let mut next = log.compacted().next();
    let mut before = log.generation_at(log.compacted()).unwrap_or_default();
    for run in log.runs() {
        laws.hold(run.first == next, "the log has no holes");
        laws.hold(run.last >= run.first, "runs are not empty");
        let continues = run.generation == before && run.first == log.compacted().next();
        laws.hold(
            run.generation.round > before.round || continues,
            "terms never fall along the log, and each has one leader",
        );
        (next, before) = (run.last.next(), run.generation);
    }
}

/// Asserts that every change of voters in the log passes through a joint membership of the old and new voters (thesis, section 4.3).
fn check_memberships(log: &TrackedLog, laws: &mut Invariants) {
    let snapshot = log.snapshot().map(|mark| (mark.index, mark.membership.clone()));
    let entries = log.memberships().iter();
    let known = entries.filter_map(|entry| Some((entry.index, Membership::decode(&entry.body).ok()?)));
    let mut before: Option<Membership> = None;
    for (index, next) in known {
        let start = snapshot.as_ref().filter(|(at, _)| before.is_none() && *at < index);
        let before_it = before.take().or_else(|| start.map(|(_, membership)| membership.clone()));
        // A joining node starts with an empty membership.
        if let Some(old) = before_it.filter(|old| !old.voters().is_empty()) {
            let follows = if next.is_joint() {
                !old.is_joint() && next.outgoing() == old.voters()
            } else {
                next.voters() == old.voters()
            };
            laws.hold(follows, "voters change by a joint membership of the old ones and the new ones");
        }
        before = Some(next);
    }
}

fn check_leader(raft: &Raft, leading: &Leadership, laws: &mut Invariants) {
    let (log, own) = (&raft.log, raft.generation());
    laws.hold(raft.leader == Some(raft.node), "a leader knows that it leads");
    laws.hold(raft.vote == Some(raft.node), "a leader voted for itself");
    let start = log.generation_at(leading.start).or_else(|| log.generation_at(log.compacted()));
    laws.hold(start == Some(own), "a leader's term begins with an entry of its own");
    laws.hold(log.last_generation() == own, "a leader's last entry is its own");
    let mut others: Vec<_> = raft.membership.members().filter(|member| *member != raft.node).collect();
    others.sort_unstable();
    let members = leading.peers.iter().filter(|peer| peer.leaving.is_none()).map(|peer| peer.id);
    laws.hold(members.eq(others), "a leader sends to every other member");
    let open = log.memberships().iter().filter(|entry| entry.index > raft.commit).count();
    laws.hold(raft.commit < leading.start || open <= 1, "at most one membership is not committed");
    for peer in &leading.peers {
        check_peer(raft, peer, laws);
        laws.hold(peer.round <= leading.reads.newest(), "no peer confirms a read that has not begun");
    }
    let reads = &leading.reads;
    laws.hold(
        leading.peers.iter().all(|peer| peer.asked <= reads.newest()),
        "no peer is asked to confirm later reads",
    );
    laws.0 += reads.check(leading.start);
}

fn check_peer(raft: &Raft, peer: &Peer, laws: &mut Invariants) {
    laws.hold(peer.matched < peer.next, "what is matched is not sent again");
    laws.hold(peer.next <= raft.log.last().next(), "only what is in the log is sent");
    let Some(window) = peer.window() else { return };
    laws.0 += window.check(&raft.limits);
    let mut last = peer.matched;
    for frame in window.frames() {
        laws.hold(frame.last > last, "frames on their way are not acknowledged, and in order");
        last = frame.last;
    }
    laws.hold(last.next() == peer.next, "what is sent is matched or on its way");
}

/// Asserts the invariants of the step from `before` to `after`, and returns the number of invariants checked.
pub(crate) fn check_step(before: &Raft, after: &Raft) -> u64 {
    let mut laws = Invariants::default();
    laws.hold(before.node == after.node, "a member keeps its id");
    laws.hold(before.term <= after.term, "terms only grow");
    laws.hold(before.commit <= after.commit, "what is committed stays committed");
    laws.hold(before.applied <= after.applied, "what is applied stays applied");
    laws.hold(before.log.compacted() <= after.log.compacted(), "what is compacted stays compacted");
    laws.hold(before.settled <= after.settled, "what is settled stays settled");
    laws.hold(
        agree_up_to(&before.log, &after.log, before.commit),
        "a committed entry never changes (state machine safety)",
    );
    if before.term == after.term {
        let voted = before.vote.is_none() || before.vote == after.vote;
        laws.hold(voted, "at most one vote per term");
        let led = before.leader.is_none() || before.leader == after.leader;
        laws.hold(led, "at most one leader per term (election safety)");
        laws.hold(
            !matches!(before.state, State::Leader(_)) || !matches!(after.state, State::PreCandidate(_)),
            "a leader steps down before it becomes a candidate",
        );
        if let (State::Leader(old), State::Leader(new)) = (&before.state, &after.state) {
            check_leading_step(before, old, after, new, &mut laws);
        }
    } else {
        laws.hold(
            !matches!(after.state, State::Leader(_)),
            "no member leads a term before its vote in it is durable",
        );
    }
    laws.0
}

fn check_leading_step(
    before: &Raft,
    old: &Leadership,
    after: &Raft,
    new: &Leadership,
    laws: &mut Invariants,
) {
    let last = before.log.last();
    laws.hold(last <= after.log.last(), "a leader never truncates its log (leader append-only)");
    laws.hold(
        agree_up_to(&before.log, &after.log, last),
        "a leader never overwrites its log (leader append-only)",
    );
    laws.hold(old.start == new.start, "a term begins once");
    laws.0 += ReadQueue::check_step(&old.reads, &new.reads);
    let handing_over = before.handover.is_under_way() && after.handover.is_under_way();
    laws.hold(
        !handing_over || last == after.log.last(),
        "a leader that transfers leadership appends nothing more",
    );
    for peer in &old.peers {
        let Some(later) = new.peer(peer.id) else { continue };
        if peer.has_another_disk(later.store) || peer.leaving.is_some() && later.leaving.is_none() {
            continue; // the peer was replaced or added again, which resets its progress
        }
        laws.hold(peer.matched <= later.matched, "what a peer acknowledged stays acknowledged");
        laws.hold(peer.round <= later.round, "what a peer confirmed stays confirmed");
    }
    if after.commit > before.commit {
        let own = after.log.generation_at(after.commit) == Some(after.generation());
        laws.hold(own, "a leader commits by counting entries of its own term only");
    }
}

/// Asserts the invariants between simultaneous states of a cluster's members, and returns the number of invariants checked.
pub(crate) fn check_cluster(members: &[&Raft]) -> u64 {
    let mut laws = Invariants::default();
    for (at, one) in members.iter().enumerate() {
        for other in &members[at + 1..] {
            laws.hold(one.node != other.node, "every member has an id of its own");
            laws.hold(
                one.term != other.term
                    || one.leader.is_none()
                    || other.leader.is_none()
                    || one.leader == other.leader,
                "at most one leader per term (election safety)",
            );
            laws.hold(
                match_below_agreement(&one.log, &other.log),
                "logs that agree on an entry agree on all before it (log matching)",
            );
            laws.hold(
                agree_up_to(&one.log, &other.log, one.commit.min(other.commit)),
                "members agree on what is committed (state machine safety)",
            );
        }
        if let State::Leader(leading) = &one.state {
            check_leader_among(one, leading, members, &mut laws);
        }
    }
    laws.0
}

fn check_leader_among(leader: &Raft, leading: &Leadership, members: &[&Raft], laws: &mut Invariants) {
    for member in members.iter().filter(|member| member.node != leader.node) {
        // An entry that a member knows to be committed was committed no later than in the member's current term.
        if member.term <= leader.term {
            laws.hold(
                leader.log.last() >= member.commit && agree_up_to(&leader.log, &member.log, member.commit),
                "a leader has every entry that was committed before its term (leader completeness)",
            );
        }
        if let Some(peer) = leading.peer(member.node).filter(|_| member.term == leader.term) {
            laws.hold(
                peer.matched <= member.log.durable().max(member.log.compacted()),
                "what a peer acknowledged is durable there",
            );
            laws.hold(
                agree_up_to(&leader.log, &member.log, peer.matched),
                "what a peer acknowledged is the leader's",
            );
        }
    }
    let newest = members.iter().all(|member| member.term <= leader.term);
    let complete = leader.membership().members().all(|id| members.iter().any(|member| member.node == id));
    if newest && complete && leader.commit >= leading.start {
        let holds = |id: NodeId| {
            let holder = members.iter().find(|member| member.node == id);
            holder.is_some_and(|member| {
                member.log.durable().max(member.log.compacted()) >= leader.commit
                    && agree_up_to(&leader.log, &member.log, leader.commit)
            })
        };
        // An uncommitted membership may have become active after the commit, so the quorum of either membership counts.
        let held = leader.membership().quorum_holds(holds)
            || (leader.log.membership_as_of(leader.commit, &leader.initial_members))
                .is_ok_and(|membership| membership.quorum_holds(holds));
        laws.hold(held, "a quorum holds durably what is committed");
    }
}

/// Returns whether 2 logs have the same entries up to `upto`, ignoring entries that either log has compacted or lacks.
fn agree_up_to(one: &TrackedLog, other: &TrackedLog, upto: Index) -> bool {
    let from = one.compacted().max(other.compacted());
    let upto = upto.min(one.last()).min(other.last());
    steps(one, other, from, upto).all(|(_, one, other)| one == other)
}

/// Returns whether 2 logs satisfy log matching: they are equal everywhere below the highest index at which they match.
fn match_below_agreement(one: &TrackedLog, other: &TrackedLog) -> bool {
    let from = one.compacted().max(other.compacted());
    let upto = one.last().min(other.last());
    let mut apart = false;
    steps(one, other, from, upto).all(|(_, one, other)| {
        apart |= one != other;
        !apart || one != other
    })
}

/// Returns the generations of both logs at `from`, and at each index up to `upto` where the generation of either log changes.
fn steps<'a>(
    one: &'a TrackedLog,
    other: &'a TrackedLog,
    from: Index,
    upto: Index,
) -> impl Iterator<Item = (Index, Option<Generation>, Option<Generation>)> + 'a {
    let starts = |log: &'a TrackedLog| log.runs().iter().map(|run| run.first);
    let mut at: Vec<Index> = starts(one).chain(starts(other)).filter(|start| *start > from).collect();
    at.push(from);
    at.sort_unstable();
    at.dedup();
    at.into_iter()
        .filter(move |index| *index <= upto)
        .map(|index| (index, one.generation_at(index), other.generation_at(index)))
}
