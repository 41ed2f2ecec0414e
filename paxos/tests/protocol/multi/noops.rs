//! Ranges of no-ops: one message fills a hole, or a window, however many slots it has.

use bytes::BytesMut;
use quorate_consensus_api::{Entry, EntryKind, FlowLimits, Index, Message as _, Role};
use quorate_engine::ReadRound;
use quorate_paxos::{Body, NOOPS_MAX};

use crate::multi::{
    Cluster, ClusterExt, Packet, ballot, is_accept, is_accepted, is_nack, is_prepare, is_range,
    leader_info, log_of, sizes, timing, value, windowed,
};

/// Returns three voters with the given window, and the entries that an earlier leader left in
/// `slots` of node 2.
fn with_values_in_slots(
    window: u64,
    slots: impl IntoIterator<Item = u64>,
) -> (Cluster, Vec<Entry>) {
    let mut cluster = windowed(3, window);
    let accepted_earlier: Vec<Entry> = slots
        .into_iter()
        .map(|slot| cluster.placed(slot, ballot(1, 2)))
        .collect();
    cluster.add(2, log_of(&accepted_earlier));
    (cluster, accepted_earlier)
}

/// Delivers messages until none are left, and returns the phase 2 requests sent to node 3. Node 3
/// receives no `Prepare`, so the leader has to adopt all values of node 2.
fn proposed_to_3(cluster: &mut Cluster) -> Vec<Packet> {
    let mut proposed = Vec::new();
    loop {
        cluster.take(|packet| is_prepare(packet) && packet.to == 3);
        let mut delivered = cluster.deliver_only(|_| true);
        if !cluster.complete_all_writes() && delivered.is_empty() {
            return proposed;
        }
        delivered.retain(|packet| packet.to == 3 && (is_accept(packet) || is_range(packet)));
        proposed.append(&mut delivered);
    }
}

fn bytes(packet: &Packet) -> usize {
    let mut head = BytesMut::new();
    packet.message.encode(&mut head);
    head.len() + packet.entries.iter().map(Entry::record_len).sum::<usize>()
}

/// Returns the first and last slot of each message, and whether the message is a range of no-ops.
fn slots(proposed: &[Packet]) -> Vec<(u64, u64, bool)> {
    let slots = |packet: &Packet| match (packet.message.body, &packet.entries[..]) {
        (Body::AcceptNoops { first, last, .. }, []) => (first.0, last.0, true),
        (_, [first, .., last]) => (first.index.0, last.index.0, false),
        (_, [only]) => (only.index.0, only.index.0, false),
        other => panic!("{other:?}"),
    };
    proposed.iter().map(slots).collect()
}

/// The widest hole that the default window allows. As entries, it would take 73,957 bytes.
#[test]
fn hole_is_filled_with_one_message_per_member() {
    let (mut cluster, accepted_earlier) = with_values_in_slots(1024, [1024]);
    cluster.campaign(1);
    let proposed = proposed_to_3(&mut cluster);
    assert_eq!(
        slots(&proposed),
        [(1, 1023, true), (1024, 1024, false), (1025, 1025, false)]
    );
    assert_eq!(
        proposed.iter().map(bytes).sum::<usize>(),
        69 + (53 + 82) + (53 + 72)
    );
    assert_eq!((cluster.role(1), cluster.commit(3)), (Role::Leader, 1025));
    for id in 1..=3 {
        assert_eq!(cluster.shape(id), "n".repeat(1023) + "Cn", "node {id}");
        assert_eq!(
            cluster.held(id, 1024).map(value),
            Some(value(&accepted_earlier[0]))
        );
    }
}

/// The no-ops of 100,000 slots take seven messages of 69 bytes, and no message makes its acceptor
/// write more than a frame of entries. As entries, the slots would take as many messages and
/// 7.2 MB.
#[test]
#[ignore = "takes long"]
fn noop_range_is_limited_to_entries_per_frame() {
    let (mut cluster, _) = with_values_in_slots(100_000, [100_000]);
    cluster.campaign(1);
    let proposed = proposed_to_3(&mut cluster);
    let (ranges, entries): (Vec<_>, Vec<_>) = proposed.iter().partition(|packet| is_range(packet));
    assert!(ranges.iter().all(|packet| bytes(packet) == 69));
    assert_eq!(ranges.len(), 7);
    let indexes = entries
        .iter()
        .flat_map(|packet| &packet.entries)
        .map(|entry| entry.index.0);
    assert_eq!(indexes.collect::<Vec<_>>(), [100_000, 100_001]);
    let frame = FlowLimits::default().frame_bytes_max as u64 / 72;
    assert!(
        slots(&proposed)
            .iter()
            .all(|(first, last, _)| last - first < frame)
    );
    assert_eq!(cluster.commit(3), 100_001);
}

/// A leader proposes at most a window above the commit index. So no hole is as wide as the window,
/// however much the leader proposed, and whatever was lost.
#[test]
fn widest_hole_is_narrower_than_window() {
    let mut cluster = windowed(3, 100);
    cluster.limits = FlowLimits {
        inflight_frames_max: 1000,
        inflight_bytes_max: 1 << 20,
        frame_bytes_max: 1,
    };
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.elect(1);
    let chosen = cluster.commit(1);
    cluster.propose_many(1, 1000);
    let highest = cluster.last(1);
    assert_eq!(highest, chosen + 100);
    cluster.deliver_only(|packet| {
        packet.to == 2 && slots(std::slice::from_ref(packet))[0].1 == highest
    });
    cluster.complete_writes(2);
    cluster.crash(1);
    cluster.drop_all();
    cluster.limits = FlowLimits::default();
    [1, 2].into_iter().for_each(|id| cluster.restart(id));
    assert_eq!((cluster.last(1), cluster.last(2)), (chosen, highest));
    cluster.campaign(2);
    let proposed = proposed_to_3(&mut cluster);
    assert_eq!(
        slots(&proposed)[..2],
        [(chosen + 1, chosen + 99, true), (highest, highest, false)]
    );
}

#[test]
fn values_between_holes_are_kept() {
    let (mut cluster, accepted_earlier) = with_values_in_slots(1024, [100, 200]);
    cluster.campaign(1);
    cluster.settle_without(&[3]);
    assert_eq!(cluster.commit(1), 201);
    cluster.step(
        1,
        quorate_consensus_api::Event::Unreachable(quorate_consensus_api::NodeId(3)),
    );
    cluster.pass(timing().heartbeat);
    let proposed = proposed_to_3(&mut cluster);
    assert_eq!(
        slots(&proposed),
        [
            (1, 99, true),
            (100, 100, false),
            (101, 199, true),
            (200, 201, false)
        ]
    );
    for id in 1..=3 {
        assert_eq!(
            cluster.shape(id),
            format!("{0}C{0}Cn", "n".repeat(99)),
            "node {id}"
        );
        accepted_earlier.iter().for_each(|entry| {
            assert_eq!(
                cluster.held(id, entry.index.0).map(value),
                Some(value(entry))
            );
        });
    }
}

/// Short runs of no-ops are sent with the neighbouring entries, because separate ranges would need
/// more messages.
#[test]
fn short_holes_are_sent_as_entries() {
    let (mut cluster, _) = with_values_in_slots(1024, [10, 73, 138]);
    cluster.campaign(1);
    let proposed = proposed_to_3(&mut cluster);
    let ranges: Vec<_> = slots(&proposed)
        .into_iter()
        .filter(|(.., is_range)| *is_range)
        .collect();
    assert_eq!(
        ranges,
        [(74, 137, true)],
        "only a run of at least 64 no-ops is sent as a range"
    );
}

/// The no-ops that fill the window after a change of voters are sent as a range.
#[test]
fn window_after_change_is_filled_with_noop_range() {
    let mut cluster = windowed(3, 1024);
    cluster.elect(1);
    cluster.run(timing().heartbeat * 2);
    cluster.change(1, &[1, 3], &[2]);
    let membership = cluster.last(1);
    let proposed = proposed_to_3(&mut cluster);
    let filled = (membership + 1, membership + 1024);
    let ranges: Vec<_> = slots(&proposed)
        .into_iter()
        .filter(|(.., is_range)| *is_range)
        .collect();
    assert_eq!(ranges.first().map(|(first, ..)| *first), Some(filled.0));
    assert_eq!(ranges.last().map(|(_, last, _)| *last), Some(filled.1));
    assert!(
        ranges.len() <= 2,
        "the last slot is the new voters', and waits for their promises: {ranges:?}"
    );
    let entries = proposed
        .iter()
        .map(|packet| packet.entries.len())
        .sum::<usize>();
    assert_eq!(entries, 1, "the membership");
    assert_eq!(cluster.commit(3), filled.1);
}

/// A lost range is retransmitted, without the slots that the receiver has learnt meanwhile.
#[test]
fn lost_noop_range_is_retransmitted() {
    let (mut cluster, _) = with_values_in_slots(1024, [500]);
    cluster.campaign(1);
    while cluster
        .take(|packet| is_range(packet) && packet.to == 3)
        .is_empty()
    {
        cluster.deliver_round_where(|packet| !is_prepare(packet) || packet.to == 2);
    }
    cluster.settle();
    assert_eq!((cluster.commit(1), cluster.commit(3)), (501, 0));
    cluster.run(timing().heartbeat * 4);
    assert_eq!(cluster.commit(3), 501);
    assert_eq!(cluster.shape(3), cluster.shape(1));
}

fn range(first: u64, last: u64) -> Body {
    Body::AcceptNoops {
        tidings: leader_info(sizes(100_000)),
        first: Index(first),
        last: Index(last),
    }
}

/// A range behaves like one no-op per slot. It overwrites values of earlier ballots, is
/// acknowledged only once it is durable, and is rejected below the promise.
#[test]
fn noop_range_is_accepted_slot_by_slot() {
    let mut cluster = windowed(3, 100_000);
    let old: Vec<Entry> = [5, 8]
        .into_iter()
        .map(|slot| cluster.placed(slot, ballot(1, 2)))
        .collect();
    cluster.add(1, log_of(&old));
    cluster.inject(3, 1, ballot(2, 3), range(1, 6), &[]);
    assert!(
        !cluster.packets.iter().any(is_accepted),
        "the range is not acknowledged before it is durable"
    );
    cluster.complete_writes(1);
    let accepted = cluster.take(is_accepted);
    let body = Body::Accepted {
        first: Index(1),
        last: Index(6),
        commit: Index(0),
        round: ReadRound(0),
    };
    assert_eq!(
        accepted
            .iter()
            .map(|packet| packet.message.body)
            .collect::<Vec<_>>(),
        [body]
    );
    assert_eq!(cluster.shape(1), "nnnnnn.C");
    assert_eq!(cluster.rounds(1), [2, 2, 2, 2, 2, 2, 1]);
    assert_eq!(
        cluster.engine(1).promised(),
        ballot(2, 3),
        "accepting a range promises its ballot"
    );

    cluster.inject(2, 1, ballot(1, 2), range(1, 9), &[]);
    cluster.complete_writes(1);
    assert_eq!(cluster.take(is_nack).len(), 1);
    assert_eq!(
        (cluster.shape(1).as_str(), cluster.rounds(1)[0]),
        ("nnnnnn.C", 2)
    );

    // Every slot survives a crash.
    cluster.restart(1);
    assert_eq!(cluster.shape(1), "nnnnnn.C");
    assert!((1..=6).all(|slot| cluster.engine(1).accepted_at(Index(slot)) == Some(ballot(2, 3))));
}

/// A slot that is known to be chosen is neither rewritten nor acknowledged.
#[test]
fn noop_range_skips_chosen_slots() {
    let mut cluster = windowed(3, 100_000);
    cluster.elect(1);
    cluster.write(1);
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.commit(2), 2);
    cluster.inject(3, 2, ballot(9, 3), range(1, 4), &[]);
    cluster.complete_writes(2);
    let accepted = cluster.take(is_accepted);
    let body = Body::Accepted {
        first: Index(3),
        last: Index(4),
        commit: Index(2),
        round: ReadRound(0),
    };
    assert_eq!(
        accepted
            .iter()
            .map(|packet| packet.message.body)
            .collect::<Vec<_>>(),
        [body]
    );
    assert_eq!(cluster.shape(2), "nCnn");
}

/// No correct leader sends these ranges, but a tiny message must not cause an unbounded write or
/// stop a member.
#[test]
fn invalid_noop_range_is_ignored() {
    let mut cluster = windowed(3, 100_000);
    let invalid = [
        (0, 5),
        (6, 5),
        (1, NOOPS_MAX + 1),
        (1, u64::MAX),
        (u64::MAX, u64::MAX),
    ];
    for (first, last) in invalid {
        cluster.inject(3, 1, ballot(2, 3), range(first, last), &[]);
        cluster.complete_writes(1);
        assert_eq!(cluster.last(1), 0, "{first} to {last}");
    }
    cluster.inject(3, 1, ballot(2, 3), range(1, NOOPS_MAX), &[]);
    cluster.complete_writes(1);
    assert_eq!(cluster.last(1), NOOPS_MAX);
    assert_eq!(
        cluster.held(1, NOOPS_MAX).map(|entry| entry.kind),
        Some(EntryKind::Noop)
    );
}
