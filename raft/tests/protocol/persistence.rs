//! Tests of durability: what must be on disk before a message is sent, and what survives a restart.

use bytes::Bytes;
use quorate_consensus_api::{
    DurableState, Effects, Engine, Entry, Event, Generation, Index, LogSummary, Message as _,
    NodeId, Op, Outcome, Role, StartError, Time, WriteSeq,
};
use quorate_raft::{Body, Candidacy, Message, Raft, Term};
use quorate_testkit::protocol::timing;

use crate::Cluster;
use crate::election::vote_request;
use crate::logs::{generation_of, hard_state, log_of, start_with_log};
use crate::packets::{
    HEARTBEAT, accepted, append, inject, is_append, is_granted_vote, is_vote_request,
};

const VOTE_REQUEST: Body = Body::RequestVote {
    candidacy: Candidacy::Open,
    last: Index(0),
    last_term: Term(0),
};

/// jraft#1241, jraft#1243: a vote is sent only once it is durable.
#[test]
fn vote_is_not_sent_before_durable() {
    let mut cluster = Cluster::new(3);
    inject(&mut cluster, 2, 1, 1, VOTE_REQUEST, &[]);
    assert!(cluster.packets.is_empty());
    cluster.restart(1);
    inject(&mut cluster, 3, 1, 1, VOTE_REQUEST, &[]);
    cluster.complete_writes(1);
    let votes = cluster.take(is_granted_vote);
    assert_eq!(votes.len(), 1, "the lost vote was never sent");
    assert_eq!(votes[0].to, 3);
}

/// hashicorp/raft#661: term and vote are a single write, so a crash cannot separate them.
#[test]
fn vote_and_term_survive_crash_together() {
    let mut cluster = Cluster::new(3);
    inject(&mut cluster, 2, 1, 7, VOTE_REQUEST, &[]);
    assert!(cluster.complete_write(1), "the first write is the only one");
    assert!(!cluster.complete_write(1));
    assert_eq!(cluster.take(is_granted_vote).len(), 1);
    cluster.restart(1);
    assert_eq!(cluster.round(1), 7);
    inject(&mut cluster, 3, 1, 7, VOTE_REQUEST, &[]);
    cluster.complete_writes(1);
    assert!(
        cluster.take(is_granted_vote).is_empty(),
        "no second vote in the term"
    );
    inject(&mut cluster, 2, 1, 7, VOTE_REQUEST, &[]);
    assert_eq!(
        cluster.take(is_granted_vote).len(),
        1,
        "the same candidate is granted the vote again"
    );
}

/// jraft#1245: a candidate requests votes, and counts its own vote, only once its own vote is
/// durable.
#[test]
fn vote_request_is_not_sent_before_own_vote_is_durable() {
    let mut cluster = Cluster::new(3);
    cluster.fire_timer(1);
    cluster.deliver_only(|packet| packet.from == 1);
    cluster.deliver_only(|packet| packet.to == 1);
    assert_eq!((cluster.role(1), cluster.round(1)), (Role::Candidate, 1));
    assert!(cluster.packets.is_empty());
    cluster.complete_writes(1);
    assert_eq!(cluster.take(is_vote_request).len(), 2);
    assert_eq!(
        cluster.role(1),
        Role::Candidate,
        "the candidate's own vote is not a quorum"
    );

    let mut cluster = Cluster::new(1);
    cluster.fire_timer(1);
    assert_eq!(cluster.role(1), Role::Candidate);
    cluster.complete_writes(1);
    assert_eq!(cluster.role(1), Role::Leader);
}

/// raft-java#57: a member never starts the same term twice.
#[test]
fn term_started_by_timeout_survives_restart() {
    let mut cluster = Cluster::new(3);
    cluster.fire_timer(1);
    cluster.deliver_only(|_| true);
    cluster.deliver_only(|_| true);
    cluster.complete_writes(1);
    assert_eq!(cluster.round(1), 1);
    cluster.restart(1);
    assert_eq!(cluster.round(1), 1);
}

/// Patterns of Distributed Systems, "Write-Ahead Log": a follower appends in memory, and responds
/// once the entry is durable.
#[test]
fn entries_are_acknowledged_only_when_durable() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.deliver_only(is_append);
    assert_eq!(cluster.last(2), 2);
    assert!(cluster.packets.is_empty());
    cluster.complete_writes(2);
    assert_eq!(cluster.packets.len(), 1);
    assert!(matches!(
        cluster.packets[0].message.body,
        Body::Accepted {
            matched: Index(2),
            ..
        }
    ));
}

/// An acknowledgement is dropped if the term changes while it waits for the disk, because the
/// acknowledged entries may be replaced.
#[test]
fn pending_acknowledgement_is_dropped_on_term_change() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.deliver_only(is_append);
    inject(&mut cluster, 3, 2, 2, HEARTBEAT, &[]);
    cluster.drop_all();
    cluster.complete_writes(2);
    assert!(cluster.packets.is_empty());
}

/// etcd#14370: a leader counts itself only up to its durable index, even if it is the only voter.
#[test]
fn sole_voter_commits_only_durable_entries() {
    let mut cluster = Cluster::with_leader(1);
    let proposal = cluster.propose(1);
    assert_eq!(cluster.commit(1), 1);
    cluster.restart(1);
    cluster.fire_timer(1);
    cluster.settle();
    let lost = cluster
        .committed
        .values()
        .all(|entry| entry.proposal != proposal);
    assert!(lost, "an entry that was never durable is never committed");
    cluster.propose(1);
    cluster.complete_writes(1);
    assert_eq!(cluster.commit(1), 3);
}

/// Thesis, section 10.2.1: the followers alone can form the quorum.
#[test]
fn follower_quorum_commits_before_leader_write() {
    let mut cluster = Cluster::with_leader(3);
    cluster.hung.insert(1);
    cluster.write(1);
    assert_eq!(cluster.commit(1), 2);
    let mut pair = Cluster::with_leader(2);
    pair.hung.insert(1);
    pair.write(1);
    assert_eq!(pair.commit(1), 1, "one of two voters is not a quorum");
}

/// etcd-io/raft#8: the disk completes three writes to the same index, of three different terms,
/// late and in order. Only the last write is for the entry that the log still holds.
#[test]
fn late_completions_of_overwritten_entries_are_not_acknowledged() {
    let mut cluster = Cluster::new(7);
    start_with_log(&mut cluster, 1, 10, 1, &[1]);
    let noop = |term: u64| Entry::noop(Generation::new(term, NodeId(term + 1)), Index(12));
    let append = append(11, generation_of(1), 0);
    inject(&mut cluster, 2, 1, 1, append, &[noop(1)]);
    inject(&mut cluster, 3, 1, 2, append, &[noop(2)]);
    inject(&mut cluster, 4, 1, 3, HEARTBEAT, &[]);
    cluster.drop_all();
    inject(&mut cluster, 4, 1, 3, append, &[noop(3)]);
    for term in [1, 2, 2] {
        cluster.complete_write(1);
        assert!(
            cluster.packets.is_empty(),
            "nothing of an earlier term is acknowledged"
        );
        let on_disk = cluster.member(1).disk.durable().entries()[&Index(12)]
            .generation
            .round;
        assert_eq!(on_disk, term);
    }
    cluster.complete_write(1);
    assert_eq!(cluster.packets.len(), 1);
    assert_eq!(cluster.packets[0].to, 4);
    assert!(matches!(
        cluster.packets[0].message.body,
        Body::Accepted {
            matched: Index(12),
            ..
        }
    ));
}

/// tikv#10078: the persisted commit index could be ahead of the entries. Recovery caps the
/// watermark at the last index.
#[test]
fn watermark_beyond_log_is_capped_on_recovery() {
    let mut cluster = Cluster::new(3);
    let mut image = log_of(10, 1, &[1, 1], &cluster.initial_members);
    image.write([Op::Watermark(Index(99))].into_iter().collect());
    cluster.add(1, image);
    assert_eq!(cluster.commit(1), 12);
    start_with_log(&mut cluster, 2, 10, 1, &[1, 1]);
    assert_eq!(cluster.commit(2), 10, "the snapshot at least is committed");
}

/// The watermark is piggybacked on other writes at intervals, and is never written before its
/// entries.
#[test]
fn restart_recovers_recent_commit_index() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_many(1, 200);
    for id in 1..=3 {
        cluster.restart(id);
        assert!(
            cluster.commit(id) >= 201 - 65,
            "node {id} restarts from {}",
            cluster.commit(id)
        );
    }
}

/// redpanda#3003, RATIS-2154: a deposed leader's proposal either commits or fails. The entry that
/// replaces it must not complete it.
#[test]
fn overwritten_proposal_is_aborted() {
    let mut cluster = Cluster::with_leader(3);
    let proposal = cluster.propose(1);
    let generation = Generation::new(1, NodeId(1));
    assert_eq!(
        cluster.member(1).proposals,
        [(proposal, Outcome::Accepted(generation))]
    );
    cluster.drop_all();
    cluster.fire_timer(2);
    cluster.member_mut(3).now = cluster.member(2).now;
    cluster.settle_without(&[1]);
    assert_eq!(cluster.role(2), Role::Leader);
    cluster.propose(2);
    cluster.run(timing().heartbeat * 3);
    let (settled, commit) = *cluster
        .member(1)
        .aborted_below
        .last()
        .expect("node 1 learns of the later leader");
    assert!(settled > generation && commit >= Index(2));
    assert!(
        cluster
            .committed
            .values()
            .all(|entry| entry.proposal != proposal)
    );
}

/// Recovery rejects a log with holes, with decreasing terms, or with a term beyond the current
/// term.
#[test]
fn recover_invalid_log_fails_with_reason() {
    let cluster = Cluster::new(3);
    let valid = log_of(0, 3, &[1, 2, 3], &cluster.initial_members);
    let summary_after = |ops: Vec<Op>| {
        let mut image = valid.clone();
        image.write(ops.into_iter().collect());
        image.outline().clone()
    };
    let noop = |term, index| Op::Put(Entry::noop(generation_of(term), Index(index)));
    let with_hard_state = |version: u8, len: usize| {
        let mut bytes = vec![version, 3];
        bytes.resize(len, 0);
        summary_after(vec![Op::HardState(bytes.into())])
    };
    let below_snapshot = log_of(10, 3, &[0], &cluster.initial_members);
    let cases = [
        (with_hard_state(2, 18), "term and vote cannot be read"),
        (with_hard_state(1, 19), "term and vote cannot be read"),
        (
            below_snapshot.outline().clone(),
            "the term falls at entry 11",
        ),
        (summary_after(vec![noop(3, 5)]), "entry 4 is missing"),
        (summary_after(vec![noop(2, 4)]), "the term falls at entry 4"),
        (summary_after(vec![noop(4, 4)]), "later term than t3"),
        (
            summary_after(vec![Op::HardState(Bytes::from_static(b"??"))]),
            "term and vote cannot be read",
        ),
        (
            summary_after(vec![Op::Compact {
                upto: Index(2),
                generation: generation_of(2),
            }]),
            "are compacted",
        ),
    ];
    let recover = |summary: &LogSummary| Raft::recover(cluster.setup(1), summary);
    for (summary, problem) in cases {
        let StartError::Log { problem: found, .. } = recover(&summary).expect_err(problem) else {
            panic!("expected a log error with: {problem}");
        };
        assert!(found.contains(problem), "{found}");
    }
    assert!(recover(valid.outline()).is_ok());
    assert!(recover(&with_hard_state(1, 18)).is_ok());
    assert!(recover(&summary_after(vec![hard_state(9, Some(2))])).is_ok());
}

/// The same state, event and seed give the same effects. Time and random state do not affect the
/// fingerprint.
#[test]
fn step_with_equal_inputs_gives_equal_effects() {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let fingerprint = |raft: &Raft| {
        let mut hasher = DefaultHasher::new();
        raft.hash(&mut hasher);
        hasher.finish()
    };
    let mut cluster = Cluster::with_leader(3);
    let before = cluster.engine(1).clone();
    let entry = cluster.entry(1);
    let run = |later: u64| {
        let mut raft = before.clone();
        let mut effects = Effects::new();
        let now = Time(cluster.member(1).now.0 + later);
        raft.step(now, Event::Propose(entry.clone()), &mut effects);
        raft.step(now, Event::Durable(WriteSeq(1)), &mut effects);
        (
            fingerprint(&raft),
            effects.sends.clone(),
            effects.take_batch(),
        )
    };
    assert_eq!(run(0), run(0));
    assert_eq!(run(0).0, run(1_000_000).0);
    assert_ne!(run(0).0, fingerprint(&before));
}

const fn durable_state(term: u64, index: u64) -> DurableState {
    DurableState::new(Generation::new(term, NodeId(0)), Index(index))
}

/// The node detects a rolled-back disk by comparing these states with the recovered state.
#[test]
fn message_asserts_only_what_its_sender_has_persisted() {
    let vote = |pre, granted| Body::Vote { pre, granted };
    for (body, index) in [
        (accepted(7), Some(7)),
        (VOTE_REQUEST, Some(0)),
        (vote(false, true), Some(0)),
        (append(7, generation_of(3), 7), Some(0)),
        (vote_request(true, 7, 2), None),
        (vote(true, true), None),
        (vote(false, false), None),
        (HEARTBEAT, None),
    ] {
        let message = Message {
            term: Term(3),
            body,
        };
        assert_eq!(
            message.asserts(),
            index.map(|index| durable_state(3, index)),
            "{body:?}"
        );
    }
}

/// A snapshot of an earlier term may have replaced acknowledged entries, so a log with nothing but
/// such a snapshot gives no bound on the index.
#[test]
fn recovered_state_covers_all_that_may_have_been_acknowledged() {
    for (base, term, terms, index) in [
        (0, 3, &[][..], 0),
        (0, 3, &[1, 2], 2),
        (10, 3, &[1], 11),
        (10, 1, &[], 10),
        (10, 3, &[], u64::MAX),
    ] {
        let mut cluster = Cluster::new(3);
        start_with_log(&mut cluster, 1, base, term, terms);
        assert_eq!(
            cluster.engine(1).recovered_state(),
            Some(durable_state(term, index))
        );
    }
}
