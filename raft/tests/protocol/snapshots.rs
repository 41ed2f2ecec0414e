//! Tests of sending and installing snapshots.

use std::time::Duration;

use quorate_consensus_api::{Engine, Entry, Event, Generation, Index, Membership, NodeId};
use quorate_engine::ReadRound;
use quorate_raft::Body;

use crate::Cluster;
use crate::election::nodes;
use crate::logs::{generation_of, start_with_log};
use crate::packets::{accepted, append, inject};

/// Returns a cluster in which node 3 missed `writes` writes that the leader, node 1, has compacted.
/// The leader has requested a snapshot.
fn with_follower_behind_snapshot(writes: usize) -> Cluster {
    let mut cluster = Cluster::with_leader(3);
    cluster.crash(3);
    cluster.write_many(1, writes);
    cluster.snapshot(1, 0);
    cluster.restart(3);
    cluster.run(Duration::from_millis(200));
    assert_eq!(cluster.member(1).snapshots_needed, [3]);
    assert!(cluster.progress(1, 3).needs_snapshot);
    cluster
}

#[test]
fn new_connection_starts_snapshot_only_after_response() {
    let mut cluster = Cluster::with_leader(3);
    cluster.crash(3);
    cluster.step(1, Event::Unreachable(NodeId(3)));
    cluster.write(1);
    cluster.snapshot(1, 0);
    cluster.step(1, Event::Connected(NodeId(3)));
    cluster.run(Duration::from_millis(200));
    assert_eq!(cluster.member(1).snapshots_needed, [0_u64; 0]);

    cluster.restart(3);
    cluster.step(1, Event::Connected(NodeId(3)));
    cluster.settle();
    assert_eq!(cluster.member(1).snapshots_needed, [3]);
}

/// hashicorp/raft#697, camunda#10202: a conflicting entry at the snapshot's own index is removed,
/// with all later entries.
#[test]
fn snapshot_conflicting_at_last_index_replaces_log() {
    let mut cluster = Cluster::new(3);
    let initial_members = cluster.initial_members.clone();
    start_with_log(&mut cluster, 3, 0, 3, &[1, 2, 2, 2, 2]);
    cluster.receive_snapshot((1, 3), 3, generation_of(3), &initial_members);
    assert_eq!((cluster.last(3), cluster.commit(3)), (3, 3));
    assert_eq!(
        cluster.member(3).restored.as_ref().map(|mark| mark.index),
        Some(Index(3))
    );
    let generation = Generation::new(4, NodeId(1));
    inject(
        &mut cluster,
        1,
        3,
        4,
        append(3, generation_of(3), 0),
        &[Entry::noop(generation, Index(4))],
    );
    assert_eq!(cluster.rounds(3), [4], "the next entry is taken at once");
    cluster.complete_writes(3);
    assert_eq!(
        cluster.member(3).disk.durable().outline().compacted,
        Index(3)
    );
    cluster.restart(3);
    assert_eq!((cluster.last(3), cluster.commit(3)), (4, 3));
}

/// camunda#6092, etcd#1763: an older snapshot, or a snapshot that matches the log, removes no later
/// entries.
#[test]
fn delayed_snapshot_keeps_later_entries() {
    let mut cluster = Cluster::new(3);
    let initial_members = cluster.initial_members.clone();
    start_with_log(&mut cluster, 3, 0, 1, &[1; 9]);
    cluster.receive_snapshot((1, 3), 5, generation_of(1), &initial_members);
    assert_eq!((cluster.last(3), cluster.commit(3)), (9, 5));
    assert_eq!(cluster.rounds(3), [1; 4]);
    cluster.member_mut(3).restored = None;
    cluster.receive_snapshot((1, 3), 4, generation_of(1), &initial_members);
    assert_eq!((cluster.last(3), cluster.commit(3)), (9, 5));
    assert_eq!(cluster.member(3).restored, None);
}

/// hashicorp/raft#86, RATIS-1241: the consistency check for the first entry after a snapshot uses
/// the snapshot's mark.
#[test]
fn fully_compacted_log_continues_after_restart() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_many(1, 4);
    for id in 1..=3 {
        cluster.snapshot(id, 0);
        cluster.complete_writes(id);
        cluster.restart(id);
        assert_eq!((cluster.last(id), cluster.commit(id)), (5, 5));
        assert_eq!(cluster.rounds(id), [0_u64; 0]);
    }
    cluster.elect(2);
    cluster.write(2);
    assert_eq!([1, 2, 3].map(|id| cluster.commit(id)), [7, 7, 7]);
    let prev_generation = Generation::new(1, NodeId(1));
    inject(&mut cluster, 2, 3, 2, append(2, prev_generation, 0), &[]);
    let sent = cluster.take(|packet| packet.from == 3);
    let accepted = Body::Accepted {
        matched: Index(7),
        round: ReadRound(0),
    };
    assert_eq!(
        sent[0].message.body, accepted,
        "committed entries match, even if they are compacted"
    );
}

/// etcd e515a67, raft-rs#416: a snapshot taken during a change keeps the voters, the outgoing
/// voters and the learners.
#[test]
fn snapshot_restores_joint_membership() {
    let joint = Membership::new(nodes([1, 2, 4]), nodes([1, 2, 3]), nodes([5]))
        .expect("the membership is valid");
    let mut cluster = Cluster::new(3);
    cluster.receive_snapshot((1, 3), 8, generation_of(2), &joint);
    assert_eq!(cluster.round(3), 2, "the snapshot's term has begun");
    assert_eq!(cluster.engine(3).membership(), &joint);
}

/// etcd#10308, etcd-io/raft#110: a failed snapshot transfer is retried, but not immediately.
#[test]
fn failed_snapshot_is_retried_after_peer_responds() {
    let mut cluster = with_follower_behind_snapshot(5);
    cluster.step(
        1,
        Event::SnapshotSent {
            to: NodeId(3),
            upto: None,
        },
    );
    assert_eq!(cluster.member(1).snapshots_needed, [3]);
    cluster.run(Duration::from_millis(200));
    assert_eq!(cluster.member(1).snapshots_needed, [3, 3]);
    cluster.carry_snapshot(1, 3);
    cluster.settle();
    let progress = cluster.progress(1, 3);
    assert_eq!(
        (progress.matched, progress.needs_snapshot),
        (Index(6), false)
    );
}

/// raft-rs#417: of two snapshots in flight, the older snapshot and its report arrive last.
#[test]
fn older_snapshot_after_newer_snapshot_is_ignored() {
    let mut cluster = Cluster::with_leader(3);
    cluster.crash(3);
    cluster.write_many(1, 3);
    cluster.snapshot(1, 0);
    let older = cluster
        .member(1)
        .disk
        .view()
        .outline()
        .snapshot
        .clone()
        .expect("just taken");
    cluster.write_many(1, 3);
    cluster.snapshot(1, 0);
    cluster.restart(3);
    cluster.run(Duration::from_millis(200));
    cluster.carry_snapshot(1, 3);
    cluster.step(
        3,
        Event::SnapshotReceived {
            from: NodeId(1),
            mark: older.clone(),
        },
    );
    cluster.step(
        1,
        Event::SnapshotSent {
            to: NodeId(3),
            upto: Some(older.index),
        },
    );
    cluster.settle();
    assert_eq!(
        (cluster.commit(3), cluster.progress(1, 3).matched),
        (7, Index(7))
    );
}

/// A delivered snapshot does not count as an acknowledgement, because the peer may still lose the
/// snapshot.
#[test]
fn sent_snapshot_does_not_advance_match_index() {
    let mut cluster = with_follower_behind_snapshot(3);
    cluster.step(
        1,
        Event::SnapshotSent {
            to: NodeId(3),
            upto: Some(Index(4)),
        },
    );
    assert_eq!(cluster.progress(1, 3).matched, Index(1));
    cluster.settle();
    assert_eq!(
        cluster.progress(1, 3).matched,
        Index(1),
        "the snapshot never arrived"
    );
    assert_eq!(
        cluster.member(1).snapshots_needed,
        [3, 3],
        "the snapshot is requested again"
    );
}

/// A follower acknowledges nothing until the snapshot's mark is durable in its log.
#[test]
fn snapshot_is_not_acknowledged_before_mark_is_durable() {
    let mut cluster = Cluster::new(3);
    let initial_members = cluster.initial_members.clone();
    let generation = Generation::new(1, NodeId(1));
    cluster.receive_snapshot((1, 3), 9, generation, &initial_members);
    assert!(cluster.packets.is_empty());
    cluster.restart(3);
    assert_eq!(
        cluster.commit(3),
        0,
        "the crash lost the mark and the compaction together"
    );
}

/// A new leader does not know the old leader's match index. If the old leader is unreachable,
/// probing must not fall back to the first entry.
#[test]
fn briefly_unreachable_old_leader_needs_no_snapshot() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_many(1, 50);
    cluster.crash(1);
    cluster.elect_without(2, &[1]);
    cluster.write_many(2, 5);
    cluster.snapshot(2, 40);
    cluster.step(2, Event::Unreachable(NodeId(1)));
    cluster.restart(1);
    cluster.step(2, Event::Connected(NodeId(1)));
    cluster.run(Duration::from_millis(300));
    assert_eq!(
        (cluster.member(2).snapshots_needed.len(), cluster.last(1)),
        (0, cluster.last(2))
    );
}

#[test]
fn snapshot_at_commit_index_is_not_installed() {
    let mut cluster = Cluster::with_leader(3);
    cluster.snapshot(1, 0);
    cluster.carry_snapshot(1, 3);
    assert_eq!(cluster.member(3).restored, None);
}

#[test]
fn snapshot_is_acknowledged_only_to_leader() {
    let mut cluster = Cluster::with_leader(3);
    for (from, acknowledgements) in [(2, 0), (1, 1)] {
        cluster.snapshot(from, 0);
        cluster.carry_snapshot(from, 3);
        assert_eq!(cluster.packets.len(), acknowledgements);
    }
}

/// The acknowledgement may arrive before the report of the transfer.
#[test]
fn wait_for_snapshot_ends_with_acknowledgement_that_covers_it() {
    let mut cluster = with_follower_behind_snapshot(3);
    inject(&mut cluster, 3, 1, 1, accepted(1), &[]);
    assert_eq!(cluster.member(1).snapshots_needed, [3]);
    let members = cluster.initial_members.clone();
    cluster.receive_snapshot((1, 3), 4, Generation::new(1, NodeId(1)), &members);
    cluster.write(1);
    assert_eq!(cluster.progress(1, 3).matched, Index(5));
}

#[test]
fn repeated_snapshot_writes_nothing() {
    let mut cluster = Cluster::with_leader(1);
    cluster.snapshot(1, 0);
    assert!(cluster.complete_writes(1));
    cluster.snapshot(1, 0);
    assert!(!cluster.complete_writes(1));
}
