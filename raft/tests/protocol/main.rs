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
mod random;
mod reads;
mod replication;
mod snapshots;
mod transfers;

use quorate_raft::Raft;

/// A simulated Raft cluster whose messages, disks and clocks the test controls.
type Cluster = testkit::protocol::Cluster<Raft>;
