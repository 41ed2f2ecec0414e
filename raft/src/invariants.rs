//! Raft's invariants as assertions: on a single state, on a step, and on a whole cluster. They
//! include the five safety properties of the thesis' figure 3.2.

use quorate_consensus_api::{Engine, Generation, Index, Invariants, Membership, NodeId};
use quorate_engine::{ReadQueue, TrackedLog};

use crate::log::RaftLog as _;
use crate::membership;
use crate::progress::Peer;
use crate::raft::{Leadership, Raft, State};

/// Asserts the invariants of a single state, and returns the number of invariants checked.
pub(crate) fn check(raft: &Raft) -> u64 {
    let mut invariants = Invariants::default();
    check_bounds(raft, &mut invariants);
    check_log(&raft.log, &mut invariants);
    invariants.hold(
        raft.log.last_term() <= raft.term,
        "no entry is of a term that has not begun",
    );
    invariants.hold(
        raft.aborted_below.round <= raft.term.0,
        "only proposals of past terms are aborted",
    );
    let active = membership::active(&raft.log, &raft.initial_members);
    invariants.hold(
        active.as_ref() == Ok(&raft.membership),
        "the newest membership of the log is active",
    );
    check_memberships(&raft.log, &mut invariants);
    match &raft.state {
        State::Follower { following } => {
            invariants.hold(
                !following || raft.leader.is_some(),
                "a follower knows its leader",
            );
            invariants.hold(
                !following || raft.leader != Some(raft.node),
                "no member follows itself",
            );
        }
        State::PreCandidate(tally) => {
            invariants.hold(tally.own_vote.is_none(), "a pre-vote writes nothing");
        }
        State::Candidate(tally) => {
            invariants.hold(raft.vote == Some(raft.node), "a candidate votes for itself");
            invariants.hold(
                raft.leader.is_none(),
                "a candidate knows no leader of the term",
            );
            let counted = tally.granted.contains(&raft.node);
            invariants.hold(
                tally.own_vote.is_none() || !counted,
                "a candidate's own vote counts only once it is durable",
            );
        }
        State::Leader(leading) => check_leader(raft, leading, &mut invariants),
    }
    invariants.0
}

/// Asserts the order of the compacted, snapshot, applied, commit and last indices.
fn check_bounds(raft: &Raft, invariants: &mut Invariants) {
    let log = &raft.log;
    invariants.hold(
        log.compacted() <= log.snapshot_index(),
        "only entries that a snapshot covers are compacted",
    );
    invariants.hold(
        log.snapshot_index() <= raft.commit,
        "a snapshot covers only committed entries",
    );
    invariants.hold(
        raft.applied <= raft.commit,
        "only committed entries are applied",
    );
    invariants.hold(
        raft.commit <= log.last(),
        "the commit index does not exceed the last index",
    );
    invariants.hold(
        log.watermark() <= raft.commit,
        "the watermark covers committed entries only",
    );
}

fn check_log(log: &TrackedLog, invariants: &mut Invariants) {
    log.check(invariants);
    let mut next = log.compacted().next();
    let mut before = log.generation_at(log.compacted()).unwrap_or_default();
    for run in log.runs() {
        invariants.hold(run.first == next, "the log has no holes");
        invariants.hold(run.last >= run.first, "runs are not empty");
        let continues = run.generation == before && run.first == log.compacted().next();
        invariants.hold(
            run.generation.round > before.round || continues,
            "terms never decrease along the log, and each term has one leader",
        );
        next = run.last.next();
        before = run.generation;
    }
}

/// Asserts that every change of voters in the log passes through a joint membership of the old and
/// new voters (thesis, section 4.3).
fn check_memberships(log: &TrackedLog, invariants: &mut Invariants) {
    let snapshot = log
        .snapshot()
        .map(|mark| (mark.index, mark.membership.clone()));
    let entries = log.memberships().iter();
    let decoded =
        entries.filter_map(|entry| Some((entry.index, Membership::decode(&entry.body).ok()?)));
    let mut before: Option<Membership> = None;
    for (index, next) in decoded {
        let start = snapshot
            .as_ref()
            .filter(|(at, _)| before.is_none() && *at < index);
        let previous = before
            .take()
            .or_else(|| start.map(|(_, membership)| membership.clone()));
        // A joining node starts with an empty membership.
        if let Some(old) = previous.filter(|old| !old.voters().is_empty()) {
            let follows = if next.is_joint() {
                !old.is_joint() && next.outgoing() == old.voters()
            } else {
                next.voters() == old.voters()
            };
            invariants.hold(
                follows,
                "voters change through a joint membership of the old and new voters",
            );
        }
        before = Some(next);
    }
}

fn check_leader(raft: &Raft, leading: &Leadership, invariants: &mut Invariants) {
    let log = &raft.log;
    let generation = raft.generation();
    invariants.hold(
        raft.leader == Some(raft.node),
        "a leader knows that it leads",
    );
    invariants.hold(raft.vote == Some(raft.node), "a leader voted for itself");
    let start = log
        .generation_at(leading.start)
        .or_else(|| log.generation_at(log.compacted()));
    invariants.hold(
        start == Some(generation),
        "a leader's term begins with an entry of its own",
    );
    invariants.hold(
        log.last_generation() == generation,
        "a leader's last entry is its own",
    );
    let mut others: Vec<_> = raft
        .membership
        .members()
        .filter(|member| *member != raft.node)
        .collect();
    others.sort_unstable();
    let members = leading
        .peers
        .iter()
        .filter(|peer| peer.removed_at.is_none())
        .map(|peer| peer.id);
    invariants.hold(members.eq(others), "a leader sends to every other member");
    let uncommitted = log
        .memberships()
        .iter()
        .filter(|entry| entry.index > raft.commit)
        .count();
    invariants.hold(
        raft.commit < leading.start || uncommitted <= 1,
        "at most one membership is not committed",
    );
    for peer in &leading.peers {
        check_peer(raft, peer, invariants);
        invariants.hold(
            peer.round <= leading.reads.newest(),
            "no peer confirms a read that has not begun",
        );
    }
    invariants.0 += leading.reads.check(leading.start);
}

fn check_peer(raft: &Raft, peer: &Peer, invariants: &mut Invariants) {
    invariants.hold(
        peer.matched < peer.next,
        "a peer's next index is above its match index",
    );
    invariants.hold(
        peer.next <= raft.log.last().next(),
        "a peer's next index is at most one above the last index",
    );
    let Some(window) = peer.window() else { return };
    invariants.0 += window.check(&raft.limits);
    let mut last = peer.matched;
    for frame in window.frames() {
        invariants.hold(
            frame.last > last,
            "frames in flight are unacknowledged and in order",
        );
        last = frame.last;
    }
    invariants.hold(
        last.next() == peer.next,
        "every sent entry is acknowledged or in flight",
    );
}

/// Asserts the invariants of the step from `before` to `after`, and returns the number of
/// invariants checked.
pub(crate) fn check_step(before: &Raft, after: &Raft) -> u64 {
    let mut invariants = Invariants::default();
    invariants.hold(before.node == after.node, "a member keeps its id");
    invariants.hold(before.term <= after.term, "terms only grow");
    invariants.hold(
        before.commit <= after.commit,
        "the commit index never decreases",
    );
    invariants.hold(
        before.applied <= after.applied,
        "the applied index never decreases",
    );
    invariants.hold(
        before.log.compacted() <= after.log.compacted(),
        "compacted entries stay compacted",
    );
    invariants.hold(
        before.aborted_below <= after.aborted_below,
        "the generation passed to `abort_below` never decreases",
    );
    invariants.hold(
        agree_up_to(&before.log, &after.log, before.commit),
        "a committed entry never changes (state machine safety)",
    );
    if before.term == after.term {
        let is_vote_unchanged = before.vote.is_none() || before.vote == after.vote;
        invariants.hold(is_vote_unchanged, "at most one vote per term");
        let is_leader_unchanged = before.leader.is_none() || before.leader == after.leader;
        invariants.hold(
            is_leader_unchanged,
            "at most one leader per term (election safety)",
        );
        invariants.hold(
            !matches!(before.state, State::Leader(_))
                || !matches!(after.state, State::PreCandidate(_)),
            "a leader steps down before it becomes a candidate",
        );
        if let (State::Leader(old), State::Leader(new)) = (&before.state, &after.state) {
            check_leading_step(before, old, after, new, &mut invariants);
        }
    } else {
        invariants.hold(
            !matches!(after.state, State::Leader(_)),
            "no member leads a term before its vote in it is durable",
        );
    }
    invariants.0
}

fn check_leading_step(
    before: &Raft,
    old: &Leadership,
    after: &Raft,
    new: &Leadership,
    invariants: &mut Invariants,
) {
    let last = before.log.last();
    invariants.hold(
        last <= after.log.last(),
        "a leader never truncates its log (leader append-only)",
    );
    invariants.hold(
        agree_up_to(&before.log, &after.log, last),
        "a leader never overwrites its log (leader append-only)",
    );
    invariants.hold(old.start == new.start, "a term begins once");
    invariants.0 += ReadQueue::check_step(&old.reads, &new.reads);
    let is_transferring = before.transfer.is_in_progress() && after.transfer.is_in_progress();
    invariants.hold(
        !is_transferring || last == after.log.last(),
        "a leader that transfers leadership appends nothing more",
    );
    for peer in &old.peers {
        let Some(later) = new.peer(peer.id) else {
            continue;
        };
        if peer.has_other_store(later.store)
            || peer.removed_at.is_some() && later.removed_at.is_none()
        {
            continue; // the peer was replaced or added again, which resets its progress
        }
        invariants.hold(
            peer.matched <= later.matched,
            "a peer's match index never decreases",
        );
        invariants.hold(
            peer.round <= later.round,
            "a peer's confirmed read round never decreases",
        );
    }
    if after.commit > before.commit {
        let is_own_term = after.log.generation_at(after.commit) == Some(after.generation());
        invariants.hold(
            is_own_term,
            "a leader commits by counting entries of its own term only",
        );
    }
}

/// Asserts the invariants between simultaneous states of a cluster's members, and returns the
/// number of invariants checked.
pub(crate) fn check_cluster(members: &[&Raft]) -> u64 {
    let mut invariants = Invariants::default();
    for (at, one) in members.iter().enumerate() {
        for other in &members[at + 1..] {
            invariants.hold(one.node != other.node, "every member has an id of its own");
            invariants.hold(
                one.term != other.term
                    || one.leader.is_none()
                    || other.leader.is_none()
                    || one.leader == other.leader,
                "at most one leader per term (election safety)",
            );
            invariants.hold(
                match_below_agreement(&one.log, &other.log),
                "logs that agree on an entry agree on all before it (log matching)",
            );
            invariants.hold(
                agree_up_to(&one.log, &other.log, one.commit.min(other.commit)),
                "members agree on the committed entries (state machine safety)",
            );
        }
        if let State::Leader(leading) = &one.state {
            check_leader_among(one, leading, members, &mut invariants);
        }
    }
    invariants.0
}

/// Asserts leader completeness, and that the members store what the leader has counted.
fn check_leader_among(
    leader: &Raft,
    leading: &Leadership,
    members: &[&Raft],
    invariants: &mut Invariants,
) {
    for member in members.iter().filter(|member| member.node != leader.node) {
        // An entry that a member knows to be committed was committed no later than in the member's
        // current term.
        if member.term <= leader.term {
            invariants.hold(
                leader.log.last() >= member.commit
                    && agree_up_to(&leader.log, &member.log, member.commit),
                "a leader has every entry that was committed before its term (leader completeness)",
            );
        }
        if member.term == leader.term
            && let Some(peer) = leading.peer(member.node)
        {
            invariants.hold(
                peer.matched <= member.log.durable().max(member.log.compacted()),
                "entries that a peer acknowledged are durable on the peer",
            );
            invariants.hold(
                agree_up_to(&leader.log, &member.log, peer.matched),
                "entries that a peer acknowledged match the leader's log",
            );
        }
    }
    let newest = members.iter().all(|member| member.term <= leader.term);
    let has_all_members = leader
        .membership()
        .members()
        .all(|id| members.iter().any(|member| member.node == id));
    if newest && has_all_members && leader.commit >= leading.start {
        let holds = |id: NodeId| {
            let holder = members.iter().find(|member| member.node == id);
            holder.is_some_and(|member| {
                member.log.durable().max(member.log.compacted()) >= leader.commit
                    && agree_up_to(&leader.log, &member.log, leader.commit)
            })
        };
        // An uncommitted membership may have become active after the commit, so the quorum of
        // either membership counts.
        let has_quorum = leader.membership().quorum_holds(holds)
            || (leader
                .log
                .membership_as_of(leader.commit, &leader.initial_members))
            .is_ok_and(|membership| membership.quorum_holds(holds));
        invariants.hold(has_quorum, "a quorum durably stores every committed entry");
    }
}

/// Returns whether two logs have the same entries up to `upto`, ignoring entries that either log
/// has compacted or lacks.
fn agree_up_to(one: &TrackedLog, other: &TrackedLog, upto: Index) -> bool {
    let from = one.compacted().max(other.compacted());
    let upto = upto.min(one.last()).min(other.last());
    generation_changes(one, other, from, upto).all(|(one, other)| one == other)
}

/// Returns whether two logs satisfy log matching: they are equal everywhere below the highest
/// index at which they match.
fn match_below_agreement(one: &TrackedLog, other: &TrackedLog) -> bool {
    let from = one.compacted().max(other.compacted());
    let upto = one.last().min(other.last());
    let mut have_diverged = false;
    generation_changes(one, other, from, upto).all(|(one, other)| {
        have_diverged |= one != other;
        !have_diverged || one != other
    })
}

/// Returns the generations of both logs at `from`, and at each index up to `upto` where the
/// generation of either log changes.
fn generation_changes<'a>(
    one: &'a TrackedLog,
    other: &'a TrackedLog,
    from: Index,
    upto: Index,
) -> impl Iterator<Item = (Option<Generation>, Option<Generation>)> + 'a {
    let starts = |log: &'a TrackedLog| log.runs().iter().map(|run| run.first);
    let mut at: Vec<Index> = starts(one)
        .chain(starts(other))
        .filter(|start| *start > from)
        .collect();
    at.push(from);
    at.sort_unstable();
    at.dedup();
    at.into_iter()
        .filter(move |index| *index <= upto)
        .map(|index| (one.generation_at(index), other.generation_at(index)))
}
