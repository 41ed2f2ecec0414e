//! Shared tests of engines whose acknowledged entries replace heartbeats. An engine need not have
//! this property, so [`leader_tests`](crate::leader_tests) declares these tests only by name.

use std::time::Duration;

use quorate_consensus_api::{Engine, Role};

use super::{Kind, Members, Subject, is};
use crate::protocol::{Cluster, timing, voters};

/// Returns the time between two writes of a busy leader: half a heartbeat interval.
fn pause() -> Duration {
    timing().heartbeat / 2
}

/// Makes node 1 the leader, lets it send heartbeats, and advances the clocks by one [`pause`].
fn between_heartbeats<S: Subject>(mut cluster: Members<S>) -> Members<S> {
    cluster.elect(1);
    cluster.fire_timer(1);
    cluster.settle();
    cluster.pass(pause());
    cluster
}

/// Returns the time until the next heartbeats of node 1.
fn until_heartbeats<S: Subject>(cluster: &Members<S>) -> Duration {
    cluster.engine(1).deadline().since(cluster.member(1).now)
}

/// Lets node 1 write once in each [`pause`], for `time`. Returns the number of its heartbeats to
/// node 2.
fn write_for<S: Subject>(cluster: &mut Members<S>, time: Duration) -> usize {
    let mut heartbeats = 0;
    for _ in 0..time.as_millis() / pause().as_millis() {
        cluster.write(1);
        cluster.pass(pause());
        let to_node_2 = cluster.packets.iter().filter(|packet| packet.to == 2);
        heartbeats += to_node_2
            .filter(|packet| is::<S>(Kind::Heartbeat)(packet))
            .count();
    }
    heartbeats
}

/// Checks that the interval counts from the append of an entry, and not from its acknowledgement.
pub fn heartbeat_is_due_one_interval_after_acknowledged_entry<S: Subject>() {
    let mut cluster = between_heartbeats::<S>(Cluster::new(3));
    cluster.propose(1);
    assert_eq!(until_heartbeats::<S>(&cluster), pause());
    let round_trip = pause() / 2;
    cluster.pass(round_trip);
    cluster.settle();
    assert_eq!(
        round_trip + until_heartbeats::<S>(&cluster),
        timing().heartbeat
    );
    cluster.fire_timer(1);
    assert_eq!(cluster.take(is::<S>(Kind::Heartbeat)).len(), 2);
    assert_eq!(until_heartbeats::<S>(&cluster), timing().heartbeat);
}

/// Checks that a leader that writes all the time stays the leader with few heartbeats.
pub fn busy_leader_sends_one_heartbeat_per_election_timeout<S: Subject>() {
    let mut cluster = between_heartbeats::<S>(Cluster::new(3));
    let round = cluster.round(1);
    let time = timing().election_timeout_min * 5;
    assert_eq!(write_for::<S>(&mut cluster, time), 5);
    assert_eq!((cluster.leader(), cluster.round(1)), (Some(1), round));
}

/// Checks that an acknowledged entry counts while a later entry is in flight.
pub fn pipelined_entries_postpone_heartbeats<S: Subject>() {
    let mut cluster = between_heartbeats::<S>(Cluster::new(3));
    cluster.propose(1);
    cluster.deliver_round();
    cluster.propose(1);
    cluster.deliver_only(|packet| packet.to == 1);
    assert_eq!(until_heartbeats::<S>(&cluster), timing().heartbeat);
}

/// Checks that the late acknowledgement of an entry from before the last heartbeats does not bring
/// the next heartbeats forward.
pub fn entry_before_last_heartbeat_changes_no_deadline<S: Subject>() {
    let mut cluster = between_heartbeats::<S>(Cluster::new(3));
    cluster.propose(1);
    cluster.pass(pause());
    cluster.settle();
    assert_eq!(until_heartbeats::<S>(&cluster), timing().heartbeat);
}

/// Checks that a committed entry that one peer has missed delays neither the heartbeats nor the
/// retransmission.
pub fn entry_lost_for_one_peer_postpones_no_heartbeat<S: Subject>() {
    let mut cluster = between_heartbeats::<S>(Cluster::new(3));
    cluster.write_without(1, 1, &[3]);
    assert_eq!(cluster.commit(1), cluster.last(1));
    assert_eq!(until_heartbeats::<S>(&cluster), pause());
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.commit(3), cluster.last(1));
}

/// Checks that followers whose disks delay all acknowledgements get every heartbeat, and that their
/// responses keep the leader in office.
pub fn followers_with_slow_disks_get_every_heartbeat<S: Subject>() {
    let mut cluster = between_heartbeats::<S>(Cluster::new(3));
    cluster.hung.extend([2, 3]);
    assert_eq!(write_for::<S>(&mut cluster, timing().heartbeat * 30), 30);
    assert_eq!(cluster.role(1), Role::Leader);
}

/// Checks that writes do not replace the heartbeats that renew a lease.
pub fn busy_leader_with_lease_sends_every_heartbeat<S: Subject>() {
    let cluster = Cluster::with_options(voters(1..=3), S::with_leases(100_000), 1);
    let mut cluster = between_heartbeats::<S>(cluster);
    assert_eq!(write_for::<S>(&mut cluster, timing().heartbeat * 30), 30);
    assert_eq!(cluster.lease_read(1, 1), Some(Ok(cluster.commit(1))));
}

/// Checks that the followers' acknowledgements do not hide that the leader's own disk hangs.
pub fn busy_leader_with_hung_disk_steps_down_in_time<S: Subject>() {
    let mut cluster = between_heartbeats::<S>(Cluster::new(3));
    cluster.hung.insert(1);
    write_for::<S>(
        &mut cluster,
        timing().election_timeout_min + timing().heartbeat,
    );
    assert_ne!(cluster.role(1), Role::Leader);
}

/// Checks that a busy leader soon stops replicating to a removed member that still responds.
pub fn busy_leader_drops_removed_member_in_time<S: Subject>() {
    let mut cluster = Cluster::new(3);
    cluster.join(4);
    cluster.elect(1);
    cluster.change(1, &[1, 2, 3], &[4]);
    cluster.run(timing().heartbeat * 4);
    cluster.change(1, &[1, 2, 3], &[]);
    write_for::<S>(&mut cluster, timing().heartbeat * 3);
    cluster.write(1);
    assert!(cluster.last(4) < cluster.last(1));
}
