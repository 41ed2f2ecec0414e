//! Raft-specific tests of entries that replace heartbeats: only heartbeat responses report a
//! priority. The tests for all leader-based engines are in `quorate_testkit::protocol`.

use std::time::Duration;

use quorate_raft::RaftConfig;
use quorate_testkit::protocol::timing;

use crate::Cluster;

/// Restarts node 3 with a higher priority than that of the other members.
fn prefer_node_3(cluster: &mut Cluster) {
    let options = RaftConfig::default().priority(1);
    cluster.options_of.insert(3, options);
    cluster.restart(3);
}

/// Lets node 1 write twice in each heartbeat interval, for `time`.
fn write_for(cluster: &mut Cluster, time: Duration) {
    let pause = timing().heartbeat / 2;
    for _ in 0..time.as_millis() / pause.as_millis() {
        cluster.write(1);
        cluster.pass(pause);
        cluster.settle();
    }
}

#[test]
fn busy_leader_transfers_to_known_higher_priority_at_next_heartbeat() {
    let mut cluster = Cluster::with_leader(3);
    prefer_node_3(&mut cluster);
    cluster.fire_timer(1);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(1));
    write_for(&mut cluster, timing().heartbeat);
    assert_eq!(cluster.leader(), Some(3));
}

/// The restart of a replica on a running host causes no new connection, and may lose no append.
#[test]
fn busy_leader_learns_new_priority_within_election_timeout() {
    let mut cluster = Cluster::with_leader(3);
    prefer_node_3(&mut cluster);
    write_for(
        &mut cluster,
        timing().election_timeout_min + timing().heartbeat,
    );
    assert_eq!(cluster.leader(), Some(3));
}
