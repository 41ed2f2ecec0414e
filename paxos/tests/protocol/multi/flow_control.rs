//! The size of frames, the data in flight, and retransmission.

use quorate_consensus_api::record::HEADER_BYTES;
use quorate_consensus_api::{Entry, Index};
use quorate_paxos::Body;

use crate::multi::{
    ballot, idle, is_accept, is_heartbeat, log_of, timing, windowed, with_single_vote,
};

/// The receiver writes an entry for each slot of a range.
#[test]
fn noop_range_counts_as_its_entries_in_frames_and_in_flight() {
    let mut cluster = windowed(3, 72);
    cluster.limits.frame_bytes_max = 10 * HEADER_BYTES;
    let value = cluster.placed(72, ballot(1, 2));
    cluster.restart(1);
    cluster.add(2, log_of(&[value]));
    cluster.campaign(1);
    for _ in 0..12 {
        cluster.deliver_round_where(|packet| packet.to != 3);
    }
    assert_eq!(cluster.commit(1), 73);
    let ranges = cluster
        .packets
        .iter()
        .filter_map(|packet| match packet.message.body {
            Body::AcceptNoops { first, last, .. } => Some(last.next().since(first)),
            _ => None,
        });
    assert_eq!(ranges.collect::<Vec<_>>(), [10, 10, 10, 10, 10, 10, 10, 1]);
    let log = cluster.member(1).disk.view().entries();
    let bytes: usize = log.values().map(Entry::record_len).sum();
    assert_eq!(cluster.progress(1, 3).inflight_bytes, bytes);
}

/// A younger frame may only wait for the disk of the follower.
#[test]
fn frame_is_retransmitted_only_after_whole_heartbeat_interval() {
    for idle_intervals in 0..2 {
        let mut cluster = idle();
        cluster.run(timing().heartbeat * idle_intervals);
        cluster.propose(1);
        assert_eq!(cluster.take(is_accept).len(), 2);
        for retransmitted in [0, 2] {
            cluster.pass(timing().heartbeat);
            cluster.deliver_round();
            cluster.deliver_round();
            assert_eq!(cluster.take(is_accept).len(), retransmitted);
        }
    }
}

/// The follower would treat the entry as lost, and request it.
#[test]
fn heartbeat_does_not_announce_entry_that_is_still_loading() {
    let mut cluster = with_single_vote(16);
    cluster.elect(1);
    cluster.slow_readers.insert(1);
    cluster.write(1);
    assert_eq!(cluster.commit(1), 2);
    cluster.fire_timer(1);
    let heartbeat = cluster.take(is_heartbeat)[0].message.body;
    assert!(matches!(heartbeat, Body::Heartbeat(info) if info.commit == Index(1)));
}
