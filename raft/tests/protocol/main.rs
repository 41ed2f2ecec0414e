//! Scenario tests of the Raft engine, with a module per subject. A test for a bug that another
//! implementation shipped cites the bug's report. "Thesis" is Ongaro 2014.

mod changes;
mod commit;
mod election;
/// The tests that every leader-based engine must pass.
mod leader_properties {
    testkit::leader_tests!(crate::packets::RaftSubject);
}
mod leases;
mod logs;
mod membership;
mod messages;
mod packets;
mod partitions;
mod persistence;
mod quiescence;
mod random;
mod reads;
mod replication;
mod reports;
mod snapshots;
mod stores;
mod transfers;

use quorate_raft::Raft;

/// A simulated Raft cluster whose messages, disks and clocks the test controls.
type Cluster = testkit::protocol::Cluster<Raft>;

/// Returns the engine of a running member, for the calls that are not events.
fn engine_mut(cluster: &mut Cluster, id: u64) -> &mut Raft {
    let engine = cluster.member_mut(id).engine.as_mut();
    engine.expect("the member is running")
}
