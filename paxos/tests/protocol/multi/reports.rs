//! The transfer of phase 1 reports, which list the values that a voter has accepted.

use quorate_consensus_api::{Effects, Engine, Entry, Event, Index, NodeId};
use quorate_paxos::{Body, Message};

use crate::multi::{
    Cluster, ClusterExt, PREPARE, ballot, empty_report, is_learn, is_promise, log_of, voters,
    with_single_vote,
};

/// Returns a cluster in which node 2 reads slot 2 from its disk, to report the slot to node 3.
fn with_loading_report() -> Cluster {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.deliver_round();
    cluster.inject(3, 2, ballot(2, 3), PREPARE, &[]);
    cluster.complete_writes(2);
    cluster.slow_readers.insert(2);
    cluster.inject(3, 2, ballot(2, 3), PREPARE, &[]);
    cluster.drop_all();
    assert!(cluster.member(2).loading.contains(&3));
    cluster
}

#[test]
fn chosen_entries_requested_during_report_follow_at_once() {
    let mut cluster = with_loading_report();
    cluster.inject(3, 2, ballot(2, 3), Body::Ask { from: Index(1) }, &[]);
    cluster.load(2);
    assert_eq!(cluster.take(is_promise).len(), 1);
    assert_eq!(cluster.take(is_learn).len(), 1);
}

#[test]
fn loading_report_is_dropped_after_higher_promise() {
    let mut cluster = with_loading_report();
    cluster.inject(1, 2, ballot(3, 1), PREPARE, &[]);
    cluster.complete_writes(2);
    cluster.load(2);
    assert!(cluster.packets.iter().all(|packet| packet.to != 3));
}

#[test]
fn loading_report_is_dropped_after_its_slots_are_compacted() {
    let mut cluster = with_loading_report();
    cluster.receive_snapshot((1, 2), 2, ballot(1, 1), &voters(1..=3));
    cluster.load(2);
    assert!(cluster.take(is_promise).is_empty());
}

/// The proposer cannot use the values until node 3 has promised, so it must keep them in memory.
#[test]
fn report_is_read_ahead_up_to_window_and_byte_limit() {
    for (window, entries_max, expected) in [(4, 100, 4), (100, 6, 6)] {
        let mut cluster = with_single_vote(window);
        let entries: Vec<Entry> = (1..=10)
            .map(|slot| cluster.placed(slot, ballot(1, 2)))
            .collect();
        cluster.limits.frame_bytes_max = entries[0].record_len();
        cluster.limits.inflight_bytes_max = entries[0].record_len() * entries_max;
        cluster.restart(1);
        cluster.add(2, log_of(&entries));
        cluster.begin_ballot(1);
        let packets = (0..30).flat_map(|_| cluster.deliver_round_where(|packet| packet.to != 3));
        let reported: usize = packets.map(|packet| packet.entries.len()).sum();
        assert_eq!(reported, expected);
        cluster.settle();
        assert_eq!(cluster.shape(1), "CCCCCCCCCCn");
    }
}

#[test]
fn slots_that_late_promise_reports_as_chosen_get_no_proposal() {
    for (commit, shape) in [(2, "n.C"), (3, "n..C")] {
        let mut cluster = Cluster::with_leader(3);
        cluster.inject(3, 1, ballot(1, 1), empty_report(commit), &[]);
        cluster.propose(1);
        assert_eq!(cluster.shape(1), shape);
    }
}

/// The node writes the entries of several steps in one batch.
#[test]
fn own_write_around_skipped_slot_is_no_vote_for_that_slot() {
    let mut cluster = with_single_vote(16);
    cluster.elect(1);
    let (mut leader, now) = (cluster.engine(1).clone(), cluster.member(1).now);
    let promise = Event::Message {
        from: NodeId(3),
        message: Message {
            ballot: leader.promised(),
            body: empty_report(3),
        },
        entries: &mut [],
    };
    let mut effects = Effects::new();
    leader.step(now, Event::Propose(cluster.entry(1)), &mut effects);
    leader.step(now, promise, &mut effects);
    leader.step(now, Event::Propose(cluster.entry(1)), &mut effects);
    let (write, _) = effects.take_batch().unwrap();
    leader.step(now, Event::Durable(write), &mut effects);
    assert_eq!(
        [2, 3, 4].map(|slot| leader.is_chosen(Index(slot))),
        [true, false, true]
    );
}
