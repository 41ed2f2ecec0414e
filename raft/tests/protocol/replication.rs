//! Tests of log replication: flow control, conflicts, and lost, duplicated or invalid messages.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    Engine, Entry, EntryKind, Event, FlowLimits, Generation, Index, Lane, Message as _, NodeId,
    Outcome, Refusal, Role,
};
use quorate_engine::ReadRound;
use quorate_raft::{Body, Term};
use quorate_testkit::protocol::timing;

use crate::Cluster;
use crate::logs::{generation_of, start_with_log};
use crate::packets::{Packet, accepted, append, inject, is_append, is_heartbeat};

fn limits(frames: usize, bytes: usize) -> FlowLimits {
    FlowLimits {
        inflight_frames_max: frames,
        inflight_bytes_max: bytes,
        frame_bytes_max: 1 << 20,
    }
}

/// Returns a cluster of `count` voters with the flow control `limits`, led by node 1.
fn limited(count: u64, limits: FlowLimits) -> Cluster {
    let mut cluster = Cluster::new(count);
    cluster.limits = limits;
    (1..=count).for_each(|id| cluster.restart(id));
    cluster.elect(1);
    cluster
}

fn is_rejection(packet: &Packet) -> bool {
    matches!(packet.message.body, Body::Rejected { .. })
}

#[test]
fn proposal_is_accepted_only_by_leader() {
    let mut cluster = Cluster::with_leader(3);
    let proposal = cluster.propose(2);
    assert_eq!(
        cluster.member(2).proposals,
        [(proposal, Outcome::Refused(Refusal::NotLeader))]
    );
    let proposal = cluster.propose(1);
    let accepted = Outcome::Accepted(Generation::new(1, NodeId(1)));
    assert_eq!(cluster.member(1).proposals, [(proposal, accepted)]);
}

/// Appends are pipelined. While the window is full, entries accumulate, and the next frame carries
/// all of them.
#[test]
fn entries_are_batched_while_window_is_full() {
    let mut cluster = limited(3, limits(2, 1 << 20));
    cluster.propose_many(1, 10);
    let frames = cluster.take(|packet| packet.to == 2);
    assert_eq!(
        frames
            .iter()
            .map(|packet| packet.entries.len())
            .collect::<Vec<_>>(),
        [1, 1]
    );
    cluster.deliver(&frames[0]);
    cluster.complete_writes(2);
    cluster.deliver_only(|packet| packet.to == 1);
    let frames = cluster.take(|packet| packet.to == 2 && is_append(packet));
    assert_eq!(
        frames
            .iter()
            .map(|packet| packet.entries.len())
            .collect::<Vec<_>>(),
        [8]
    );
}

#[test]
fn window_limits_bytes_but_allows_oversized_entry() {
    let record = Cluster::new(1).entry(1).record_len();
    let mut cluster = limited(2, limits(100, record * 3));
    cluster.propose_many(1, 10);
    assert_eq!(cluster.take(is_append).len(), 3);
    assert_eq!(cluster.progress(1, 2).inflight_bytes, record * 3);
    let mut cluster = limited(2, limits(100, 1));
    cluster.propose_many(1, 2);
    assert_eq!(cluster.take(is_append).len(), 1);
}

/// etcd e419ba5: switching between probing and replicating does not leak bytes in flight.
#[test]
fn window_leaks_no_bytes_across_probe_and_replicate() {
    let mut cluster = limited(2, limits(4, 1 << 20));
    for _ in 0..1000 {
        cluster.propose_many(1, 2);
        cluster.drop_all();
        cluster.step(1, Event::Unreachable(NodeId(2)));
        assert_eq!(cluster.progress(1, 2).inflight_bytes, 0);
        cluster.step(1, Event::Connected(NodeId(2)));
        cluster.settle();
        let progress = cluster.progress(1, 2);
        assert_eq!(
            (progress.inflight_bytes, progress.matched),
            (0, Index(cluster.last(1)))
        );
    }
}

/// Head-of-line blocking behind large entries would cause elections. Heartbeats therefore use their
/// own lane, and wait for neither the window nor the disk.
#[test]
fn heartbeats_bypass_full_window_and_disk_reads() {
    let mut cluster = limited(3, limits(1, 1));
    cluster.propose_many(1, 2);
    assert!(
        cluster
            .take(is_append)
            .iter()
            .all(|packet| packet.message.lane() == Lane::Data)
    );
    cluster.fire_timer(1);
    let heartbeats = cluster.take(is_heartbeat);
    assert_eq!(heartbeats.len(), 2, "the window is full");
    assert!(
        heartbeats
            .iter()
            .all(|packet| packet.message.lane() == Lane::Control)
    );
    cluster.slow_readers.insert(1);
    cluster.step(1, Event::Unreachable(NodeId(2)));
    cluster.step(1, Event::Connected(NodeId(2)));
    cluster.fire_timer(1);
    assert!(
        !cluster.take(is_heartbeat).is_empty(),
        "entries are being read from disk"
    );
}

/// Entries that must be read from disk are requested again once they are loaded, with a single
/// request at a time.
#[test]
fn uncached_entries_are_sent_once_loaded() {
    let mut cluster = Cluster::with_leader(2);
    cluster.slow_readers.insert(1);
    cluster.propose_many(1, 5);
    assert!(cluster.packets.is_empty());
    assert_eq!(cluster.member(1).loading.len(), 1);
    cluster.slow_readers.clear();
    cluster.step(1, Event::Loaded { to: NodeId(2) });
    let frames = cluster.take(is_append);
    assert_eq!(
        frames
            .iter()
            .map(|packet| packet.entries.len())
            .collect::<Vec<_>>(),
        [5]
    );
    cluster.step(1, Event::Loaded { to: NodeId(2) });
    assert!(
        cluster.packets.is_empty(),
        "an unrequested `Loaded` event changes nothing"
    );
}

/// Thesis, end of section 3.5: each conflicting term costs one rejection. yugabyte#32876: that also
/// holds with one entry per message.
#[test]
fn conflicting_suffix_costs_1_rejection_per_term() {
    let mut cluster = Cluster::new(3);
    cluster.limits.frame_bytes_max = 1;
    let long: Vec<u64> = [1]
        .into_iter()
        .chain([2; 40])
        .chain([4; 40])
        .chain([6; 40])
        .collect();
    let conflicting: Vec<u64> = [1].into_iter().chain([3; 40]).chain([5; 40]).collect();
    start_with_log(&mut cluster, 1, 0, 6, &long);
    start_with_log(&mut cluster, 2, 0, 6, &long);
    start_with_log(&mut cluster, 3, 0, 6, &conflicting);
    cluster.member_mut(2).now = cluster.engine(1).deadline();
    cluster.fire_timer(1);
    let mut rejections = 0;
    while !cluster.packets.is_empty() {
        rejections += cluster
            .deliver_round()
            .iter()
            .filter(|packet| is_rejection(packet))
            .count();
    }
    assert!(rejections <= 3, "{rejections} refusals");
    assert_eq!(cluster.rounds(3), cluster.rounds(1));
}

/// A delayed append must not truncate the entries of newer appends.
#[test]
fn duplicated_or_delayed_append_truncates_nothing() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose_many(1, 3);
    let frames = cluster.take(|packet| packet.to == 2 && is_append(packet));
    frames.iter().for_each(|packet| cluster.deliver(packet));
    assert_eq!(cluster.last(2), 4);
    frames
        .iter()
        .rev()
        .chain(&frames)
        .for_each(|packet| cluster.deliver(packet));
    assert_eq!(cluster.last(2), 4);
    cluster.settle();
    assert_eq!(cluster.commit(1), 4);
}

/// hashicorp/raft#695: a heartbeat between any two steps of replication does not affect the logs.
#[test]
fn interleaved_heartbeats_do_not_affect_replication() {
    let mut cluster = Cluster::with_leader(3);
    let generation = Generation::new(1, NodeId(1));
    for _ in 0..5 {
        cluster.propose(1);
        while !cluster.packets.is_empty() {
            for packet in cluster.take(|_| true) {
                let round = ReadRound(0);
                let heartbeat = Body::Heartbeat {
                    commit: Index(1),
                    commit_generation: generation,
                    round,
                };
                if packet.to != 1 {
                    inject(&mut cluster, 1, packet.to, 1, heartbeat, &[]);
                }
                cluster.deliver(&packet);
                cluster
                    .packets
                    .retain(|packet| !matches!(packet.message.body, Body::Heard { .. }));
            }
            cluster.complete_all_writes();
        }
        cluster.fire_timer(1);
    }
    cluster.settle();
    assert_eq!([1, 2, 3].map(|id| cluster.commit(id)), [6, 6, 6]);
}

/// An append that no correct leader can send (a gap, a decreasing term, a future term, two leaders
/// of a term) is dropped as a whole.
#[test]
fn malformed_append_is_dropped() {
    let noop = |term, index| Entry::noop(generation_of(term), Index(index));
    let cases = [
        vec![noop(2, 2)],
        vec![noop(2, 1), noop(2, 3)],
        vec![noop(2, 1), noop(1, 2)],
        vec![noop(9, 1)],
        vec![
            noop(2, 1),
            Entry::noop(Generation::new(2, NodeId(1)), Index(2)),
        ],
        vec![Entry {
            kind: EntryKind::Membership,
            body: Bytes::from_static(b"?"),
            ..noop(2, 1)
        }],
    ];
    for entries in cases {
        let mut cluster = Cluster::new(3);
        inject(
            &mut cluster,
            1,
            2,
            2,
            append(0, Generation::ZERO, 9),
            &entries,
        );
        assert_eq!((cluster.last(2), cluster.commit(2)), (0, 0));
        assert!(cluster.packets.is_empty());
    }
}

/// openraft's stale acknowledgement: an acknowledgement from an earlier term of the same leader
/// must not count, because the follower's log may have been truncated since. The stale
/// acknowledgement does not confirm a read either.
#[test]
fn responses_from_earlier_term_are_ignored() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose_many(1, 3);
    cluster.read(1, 1);
    cluster.deliver_only(|packet| packet.to == 2);
    cluster.complete_writes(2);
    let responses = cluster.take(|packet| packet.from == 2);
    let is_accepted = |packet: &Packet| {
        matches!(
            packet.message.body,
            Body::Accepted {
                matched: Index(4),
                ..
            }
        )
    };
    assert!(responses.iter().any(is_accepted));
    cluster.drop_all();
    // Node 1 loses its unsynced entries, and is elected again while node 2 is unreachable.
    cluster.restart(1);
    cluster.elect_without(1, &[2]);
    cluster.propose_many(1, 5);
    assert_eq!((cluster.role(1), cluster.round(1)), (Role::Leader, 2));
    cluster.read(1, 2);
    let before = cluster.progress(1, 2);
    cluster.drop_all();
    responses.iter().for_each(|packet| cluster.deliver(packet));
    assert_eq!(cluster.progress(1, 2), before);
    assert_eq!(cluster.answer(1, 2), None);
}

/// A duplicated rejection refers to an earlier append, and must not trigger another retry.
#[test]
fn duplicated_rejection_triggers_1_retry() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose_many(1, 3);
    cluster
        .take(|packet| packet.to == 3 && is_append(packet) && packet.entries[0].index <= Index(2));
    cluster.deliver_only(is_append);
    let rejections = cluster.take(is_rejection);
    assert!(rejections.len() >= 2);
    cluster.drop_all();
    for _ in 0..3 {
        rejections.iter().for_each(|packet| cluster.deliver(packet));
    }
    let retries = cluster.take(|packet| packet.to == 3 && is_append(packet));
    assert_eq!(retries.len(), 1);
    assert_eq!(retries[0].entries.len(), 3);
}

/// The leader ignores responses that no correct peer sends.
#[test]
fn invalid_responses_are_ignored() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    let max = Index(u64::MAX);
    let round = ReadRound(u64::MAX);
    inject(
        &mut cluster,
        2,
        1,
        1,
        Body::Accepted {
            matched: max,
            round,
        },
        &[],
    );
    for (at, hint_term) in [(max, Term(u64::MAX)), (Index(0), Term(0))] {
        inject(
            &mut cluster,
            2,
            1,
            1,
            Body::Rejected {
                prev: at,
                hint: at,
                hint_term,
                round,
            },
            &[],
        );
    }
    inject(
        &mut cluster,
        1,
        1,
        1,
        Body::Heard { round, priority: 0 },
        &[],
    );
    assert_eq!(cluster.commit(1), 1);
    cluster.run(timing().heartbeat * 3);
    assert_eq!(cluster.commit(3), 2);
}

/// Thesis, section 6.2: a leader without responses from a quorum steps down in its own term, and
/// rejects the pending requests.
#[test]
fn leader_partitioned_steps_down_in_same_term() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.read(1, 1);
    cluster.run_without(
        timing().election_timeout_min + Duration::from_millis(150),
        &[1],
    );
    assert_ne!(cluster.role(1), Role::Leader);
    assert_eq!(cluster.round(1), 1);
    assert_eq!(cluster.answer(1, 1), Some(Err(Refusal::NotLeader)));
    assert_eq!(cluster.engine(1).standing().leader, None);
}

#[test]
fn rejection_hints_at_last_entry_that_may_match() {
    for (prev, prev_term, hint, hint_term) in [
        (20, 6, 14, 5),
        (14, 4, 12, 3),
        (11, 4, 11, 3),
        (14, 2, 10, 1),
    ] {
        let mut cluster = Cluster::new(3);
        start_with_log(&mut cluster, 2, 10, 6, &[3, 3, 5, 5]);
        inject(
            &mut cluster,
            1,
            2,
            6,
            append(prev, generation_of(prev_term), 0),
            &[],
        );
        let rejected = Body::Rejected {
            prev: Index(prev),
            hint: Index(hint),
            hint_term: Term(hint_term),
            round: ReadRound(0),
        };
        assert_eq!(cluster.packets[0].message.body, rejected);
    }
}

#[test]
fn follower_behind_compacted_log_costs_1_rejection() {
    let mut cluster = Cluster::new(2);
    start_with_log(&mut cluster, 1, 10, 1, &[1, 1]);
    start_with_log(&mut cluster, 2, 0, 1, &[1; 5]);
    cluster.campaign(1);
    let rejections = (0..12)
        .flat_map(|_| cluster.deliver_round())
        .filter(is_rejection)
        .count();
    assert_eq!(rejections, 1);
    assert_eq!(cluster.member(1).snapshots_needed, [2]);
}

#[test]
fn backlog_of_several_frames_is_pipelined() {
    let mut cluster = limited(
        2,
        FlowLimits {
            frame_bytes_max: 1,
            ..FlowLimits::default()
        },
    );
    cluster.slow_readers.insert(1);
    cluster.propose_many(1, 5);
    cluster.load(1);
    assert_eq!(cluster.take(is_append).len(), 5);
}

#[test]
fn unreachable_peer_gets_no_entries_until_it_responds() {
    let mut cluster = Cluster::with_leader(2);
    cluster.step(1, Event::Unreachable(NodeId(2)));
    cluster.propose(1);
    assert!(cluster.packets.is_empty());
    cluster.run(timing().heartbeat);
    assert_eq!(cluster.commit(2), 2);
}

#[test]
fn duplicated_acknowledgement_does_not_delay_retransmission() {
    let mut cluster = Cluster::with_leader(2);
    cluster.propose(1);
    cluster.drop_all();
    cluster.fire_timer(1);
    inject(&mut cluster, 2, 1, 1, accepted(1), &[]);
    cluster.settle();
    assert_eq!(cluster.commit(1), 2);
}

#[test]
fn delayed_rejection_of_acknowledged_entry_is_ignored() {
    let mut cluster = Cluster::with_leader(2);
    cluster.propose(1);
    cluster.drop_all();
    let rejected = Body::Rejected {
        prev: Index(1),
        hint: Index::ZERO,
        hint_term: Term(0),
        round: ReadRound(0),
    };
    inject(&mut cluster, 2, 1, 1, rejected, &[]);
    assert!(cluster.packets.is_empty());
}
