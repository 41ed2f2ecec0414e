//! Large values, which are in transit for longer than a backoff.

use consensus_api::Index;

use super::{Cluster, ClusterExt, is_accept, is_prepare, is_promise};

#[test]
fn fetching_proposer_adopts_value_of_preempted_accept() {
    let mut cluster = Cluster::connected(3);
    let preempted = cluster.propose(1);
    cluster.complete_writes(1);
    cluster.turn_where(is_prepare);
    cluster.deliver_only(is_promise);
    let in_transit = cluster.take(|packet| is_accept(packet) && packet.to == 2);
    cluster.drop_all();
    cluster.propose(2);
    cluster.complete_writes(2);
    cluster.turn_where(|packet| is_prepare(packet) && packet.to == 1);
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
