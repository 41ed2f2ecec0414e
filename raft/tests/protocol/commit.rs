//! Tests of the commit rule, on the leader and on followers.

use std::time::Duration;

use quorate_consensus_api::{Entry, Generation, Index, NodeId, Role};
use quorate_engine::ReadRound;
use quorate_raft::Body;

use crate::Cluster;
use crate::logs::{generation_of, start_with_log};
use crate::packets::{append, inject, is_append};

/// Thesis, figure 3.7; logcabin#44: an entry of an earlier term on a majority is not committed by
/// counting.
#[test]
fn earlier_term_entry_commits_only_with_current_term_entry() {
    let mut cluster = Cluster::new(5);
    start_with_log(&mut cluster, 1, 0, 3, &[1, 2]);
    start_with_log(&mut cluster, 2, 0, 3, &[1, 2]);
    for id in 3..=4 {
        start_with_log(&mut cluster, id, 0, 3, &[1]);
    }
    start_with_log(&mut cluster, 5, 0, 3, &[1, 3]);
    // Node 1 leads again, in term 4, by the votes of 2, 3 and 4. Its own entry reaches no follower.
    cluster.fire_timer(1);
    for _ in 0..2 {
        cluster.deliver_round_where(|packet| packet.to != 5);
    }
    cluster.deliver_round_where(|packet| packet.to != 5 && !is_append(packet));
    cluster.deliver_only(|packet| packet.to == 1);
    assert_eq!((cluster.role(1), cluster.round(1)), (Role::Leader, 4));
    cluster.complete_writes(1);
    cluster.drop_all();
    // Node 1 replicates its entry of term 2 to node 3, so that a majority has the entry.
    let append = append(1, generation_of(1), 0);
    inject(
        &mut cluster,
        1,
        3,
        4,
        append,
        &[Entry::noop(generation_of(2), Index(2))],
    );
    cluster.complete_writes(3);
    inject(
        &mut cluster,
        1,
        2,
        4,
        append,
        &[Entry::noop(generation_of(2), Index(2))],
    );
    cluster.complete_writes(2);
    cluster.deliver_only(|packet| packet.to == 1);
    let holders = [1, 2, 3].map(|id| cluster.rounds(id).get(1).copied());
    assert_eq!(holders, [Some(2); 3]);
    assert_eq!(
        cluster.commit(1),
        0,
        "three of five hold the entry of term 2, and it is not committed"
    );
    // Once an entry of term 4 is on a majority, both entries are committed.
    cluster.run_without(Duration::from_millis(500), &[5]);
    assert_eq!(cluster.commit(1), 3);
}

/// MicroRaft e34e831 and others: the median of four is not a majority.
#[test]
fn commit_with_4_voters_needs_3() {
    let mut cluster = Cluster::with_leader(4);
    cluster.write_without(1, 1, &[3, 4]);
    assert_eq!(cluster.commit(1), 1);
    cluster.run_without(Duration::from_millis(300), &[4]);
    assert_eq!(cluster.commit(1), 2);
}

/// NuRaft#57: a follower commits only entries that are known to match the leader's log.
#[test]
fn stale_suffix_is_not_committed_by_empty_append() {
    let mut cluster = Cluster::new(3);
    start_with_log(&mut cluster, 3, 0, 2, &[1, 1, 1, 2, 2, 2, 2, 2, 2]);
    let generation = Generation::new(3, NodeId(1));
    let commit = Index(9);
    let round = ReadRound(0);
    let append = Body::Append {
        prev: Index(3),
        prev_generation: generation_of(1),
        commit,
        round,
    };
    inject(&mut cluster, 1, 3, 3, append, &[]);
    assert_eq!(
        cluster.commit(3),
        3,
        "the message proves a match only up to index 3"
    );
    inject(
        &mut cluster,
        1,
        3,
        3,
        Body::Heartbeat {
            commit,
            commit_generation: generation,
            round,
        },
        &[],
    );
    inject(
        &mut cluster,
        1,
        3,
        3,
        Body::Commit {
            commit,
            commit_generation: generation,
        },
        &[],
    );
    assert_eq!(
        cluster.commit(3),
        3,
        "the follower's entry 9 is not the committed entry"
    );
    inject(
        &mut cluster,
        1,
        3,
        3,
        Body::Heartbeat {
            commit,
            commit_generation: generation_of(2),
            round,
        },
        &[],
    );
    assert_eq!(cluster.commit(3), 9);
}

/// An acknowledgement covers only the entries that were sent, not later entries in the follower's
/// log.
#[test]
fn acknowledgement_excludes_entries_that_were_not_sent() {
    let mut cluster = Cluster::new(3);
    start_with_log(&mut cluster, 3, 0, 2, &[1, 1, 2, 2, 2]);
    inject(
        &mut cluster,
        1,
        3,
        3,
        append(1, generation_of(1), 1),
        &[Entry::noop(generation_of(1), Index(2))],
    );
    cluster.complete_writes(3);
    let sent = cluster.take(|packet| packet.from == 3);
    assert!(matches!(
        sent[0].message.body,
        Body::Accepted {
            matched: Index(2),
            ..
        }
    ));
    assert_eq!(cluster.last(3), 5, "entries that do not conflict stay");
}

/// The leader sends a new commit index at once, with the next entries or else in a message of its
/// own.
#[test]
fn commit_index_reaches_followers_before_next_heartbeat() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write(1);
    assert_eq!([1, 2, 3].map(|id| cluster.commit(id)), [2, 2, 2]);
}

/// A correct leader never contradicts a committed entry, so the engine reports a fatal error and
/// appends nothing.
#[test]
fn append_conflicting_with_committed_entry_is_fatal() {
    let mut cluster = Cluster::with_leader(3);
    let conflicting = Generation::new(9, NodeId(2));
    inject(
        &mut cluster,
        2,
        3,
        9,
        append(0, Generation::ZERO, 1),
        &[Entry::noop(conflicting, Index(1))],
    );
    let fatal = cluster
        .member(3)
        .fatal
        .clone()
        .expect("the engine reports a fatal error");
    assert!(
        fatal.contains("another entry 1 than the one committed here"),
        "{fatal}"
    );
    assert_eq!(cluster.rounds(3), [1]);
}

#[test]
fn leader_write_completing_quorum_commits_immediately() {
    let mut cluster = Cluster::with_leader(2);
    cluster.hung.insert(1);
    cluster.write(1);
    assert_eq!(cluster.commit(1), 1);
    cluster.hung.clear();
    cluster.complete_writes(1);
    assert_eq!(cluster.commit(1), 2);
}
