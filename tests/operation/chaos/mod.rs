//! Real nodes over TCP, with a proxy in every connection that causes network faults.

mod cluster;

use std::time::Duration;

use cluster::on_a_cluster;
use quorate::NodeId;
use quorate::transport::{ConnectionState, PeerConnection};
use quorate_tests::proxy::Fault;
use quorate_tests::wait::eventually;
use tokio::time::sleep;

/// Injects each fault into the connections of one node after another, under write load.
#[test]
fn acknowledged_writes_survive_every_fault() {
    on_a_cluster(async |cluster, _, _| {
        let faults = [
            Fault::Delay(Duration::from_millis(30)),
            Fault::Throttle {
                bytes_per_second: 20_000,
            },
            Fault::CutAfter { bytes: 1_000 },
            Fault::LateAfter {
                bytes: 1_000,
                late: Duration::from_millis(50),
            },
            Fault::Reset,
            Fault::Silent,
        ];
        for (round, fault) in faults.into_iter().enumerate() {
            let victim = round % 3 + 1;
            cluster.inject_fault(victim as u64, fault);
            cluster.write_for(Duration::from_secs(4)).await;
            cluster.heal();
            cluster.write(10).await;
        }
    });
}

/// Drops all bytes in one direction between the leader and a follower, and then in the other
/// direction. The leader keeps committing.
#[test]
fn one_way_silence_stops_no_other_node() {
    on_a_cluster(async |cluster, leader, follower| {
        for (from, to) in [(follower, leader), (leader, follower)] {
            cluster.wire(from, to).set(Fault::Silent);
            cluster.write_at(leader, 50).await;
            cluster.heal();
            cluster.write_at(leader, 10).await;
        }
    });
}

/// A follower receives from its leader but cannot send to it. The follower holds its proposals
/// until the leader is reachable, so none has an unknown outcome.
#[test]
fn proposal_with_unreachable_leader_waits_for_connection() {
    on_a_cluster(async |cluster, leader, follower| {
        cluster.wire(follower, leader).set(Fault::Reset);
        let is_cut_off = |peer: &PeerConnection| {
            peer.peer == NodeId(leader) && peer.reach == ConnectionState::Closed
        };
        eventually("the connection closes", async || {
            cluster.connections(follower).iter().any(is_cut_off)
        })
        .await;
        sleep(Duration::from_millis(500)).await; // the follower receives heartbeats meanwhile
        let heal = async {
            sleep(Duration::from_millis(500)).await;
            cluster.heal();
        };
        let (written, ()) = tokio::join!(cluster.propose(follower), heal);
        written.unwrap();
    });
}

/// A connection that repeatedly breaks within frames reorders the frames of successive connections.
/// No frame is duplicated or corrupted, and no acknowledged write is lost.
#[test]
fn flapping_connection_loses_no_acknowledged_write() {
    on_a_cluster(async |cluster, leader, follower| {
        for round in 1..20_usize {
            let bytes = 97 * round;
            cluster
                .wire(leader, follower)
                .set(Fault::CutAfter { bytes });
            cluster
                .wire(follower, leader)
                .set(Fault::CutAfter { bytes: bytes * 3 });
            cluster.write(10).await;
        }
        cluster.heal();
        cluster.assert_converged().await;
        let shown = cluster.connections(leader);
        assert!(
            shown.iter().all(|peer| peer.refusal.is_none()),
            "flapping is no reason to refuse: {shown:?}"
        );
    });
}

/// Frames of an old connection arrive after later frames of the next connection. The receiver
/// accepts one connection per peer at a time, so no frame is duplicated.
#[test]
fn late_frames_of_old_connection_lose_no_acknowledged_write() {
    on_a_cluster(async |cluster, leader, follower| {
        for round in 1..20_usize {
            let late = Duration::from_millis(20 * (round as u64 % 5 + 1));
            for (from, to) in [(leader, follower), (follower, leader)] {
                cluster.wire(from, to).set(Fault::LateAfter {
                    bytes: 97 * round,
                    late,
                });
            }
            cluster.write(10).await;
        }
        let overtaken =
            cluster.wire(leader, follower).overtaken() + cluster.wire(follower, leader).overtaken();
        println!("{overtaken} times a connection was overtaken by the next");
        assert!(overtaken > 0, "nothing came out of order");
    });
}

/// A leader whose messages are dropped steps down, and rejoins as a follower.
#[test]
fn partitioned_leader_is_replaced() {
    on_a_cluster(async |cluster, leader, _| {
        cluster.inject_fault(leader, Fault::Silent);
        cluster.write_at(leader % 3 + 1, 20).await;
    });
}
