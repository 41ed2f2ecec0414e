//! Large values, which are in transit for longer than a backoff.

use quorate_consensus_api::{Engine, Index, Lane, Message as _};

use super::{Cluster, ClusterExt, is_accept, is_prepare, is_promise, partially_accepted, timing};

#[test]
fn fetching_proposer_adopts_value_of_preempted_accept() {
    let mut cluster = Cluster::connected(3);
    let preempted = cluster.propose(1);
    cluster.complete_writes(1);
    cluster.deliver_round_where(is_prepare);
    cluster.deliver_only(is_promise);
    let in_transit = cluster.take(|packet| is_accept(packet) && packet.to == 2);
    cluster.drop_all();
    cluster.propose(2);
    cluster.complete_writes(2);
    cluster.deliver_round_where(|packet| is_prepare(packet) && packet.to == 1);
    cluster.deliver_only(is_promise);
    assert!(!cluster.packets.iter().any(is_accept), "node 2 fetches");
    cluster.drop_all();
    cluster.deliver(&in_transit[0]);
    let accepts = cluster.take(is_accept);
    assert_eq!(accepts.len(), 2);
    for accept in accepts {
        let entry = &accept.entries[0];
        assert_eq!(accept.from, 2);
        assert_eq!((entry.index, entry.proposal), (Index(1), preempted));
    }
}

#[test]
fn proposer_starts_no_ballot_while_value_for_open_slot_is_in_transit() {
    let mut cluster = Cluster::connected(3);
    let report = |cluster: &mut Cluster, slot| {
        let engine = cluster.member_mut(2).engine.as_mut().expect("node 2 runs");
        engine.record_entry_in_transit(slot);
    };
    report(&mut cluster, Index(1));
    cluster.propose(2);
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.last(2), 0);
    report(&mut cluster, Index::ZERO);
    cluster.run(timing().heartbeat);
    assert_eq!(cluster.commit(2), 1);
}

/// Control messages must not wait behind a large value.
#[test]
fn only_messages_with_values_use_the_data_lane() {
    let mut cluster = Cluster::connected(3);
    partially_accepted(&mut cluster, &[]);
    cluster.propose(2);
    for _ in 0..12 {
        for packet in cluster.deliver_round() {
            let is_data = packet.message.lane() == Lane::Data;
            assert_eq!(is_data, !packet.entries.is_empty(), "{packet:?}");
        }
    }
    assert_eq!(cluster.commit(2), 2);
}
