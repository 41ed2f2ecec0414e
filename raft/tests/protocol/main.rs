//! Scenario tests of the Raft engine, with a module per subject. A test for a bug that another
//! implementation shipped cites the bug's report. "Thesis" is Ongaro 2014.

mod changes;
mod commit;
mod election;
mod heartbeats;
/// The tests that every leader-based engine must pass.
mod leader_properties {
    quorate_testkit::leader_tests!(crate::packets::RaftSubject);
    quorate_testkit::leader_tests! { crate::packets::RaftSubject:
        heartbeats {
            heartbeat_is_due_one_interval_after_acknowledged_entry,
            busy_leader_sends_one_heartbeat_per_election_timeout,
            pipelined_entries_postpone_heartbeats,
            entry_before_last_heartbeat_changes_no_deadline,
            entry_lost_for_one_peer_postpones_no_heartbeat,
            followers_with_slow_disks_get_every_heartbeat,
            busy_leader_with_lease_sends_every_heartbeat,
            busy_leader_with_hung_disk_steps_down_in_time,
            busy_leader_drops_removed_member_in_time,
        }
    }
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
type Cluster = quorate_testkit::protocol::Cluster<Raft>;

/// Returns the engine of a running member, for the calls that are not events.
fn engine_mut(cluster: &mut Cluster, id: u64) -> &mut Raft {
    let engine = cluster.member_mut(id).engine.as_mut();
    engine.expect("the member is running")
}
