//! The time without a leader after a failure, in virtual time and with the default timeouts.

use std::time::Duration;

use quorate::engine::Engine;
use quorate::transport::TransportEvent;
use tokio::time::{Instant, pause, sleep};

use crate::harness::distant::distant_cluster;
use crate::harness::ledger::number;

const ROUND_TRIP: Duration = Duration::from_millis(2);
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Cuts the leader off just after a write, and returns the time until a write at a follower
/// succeeds.
async fn gap<E: Engine>(members: u64, options: E::Options, is_reported: bool) -> Duration {
    let (mut cluster, network) = distant_cluster::<E>(members, ROUND_TRIP, options).await;
    let [leader, follower] = cluster.roles().await.map(|id| cluster.node(id));
    follower.propose(number(1)).await.unwrap();
    network.cut_off(leader.id());
    let begun = Instant::now();
    if is_reported {
        // The other members learn that the leader's process has ended.
        for other in cluster
            .nodes()
            .iter()
            .filter(|other| other.id() != leader.id())
        {
            network.report(other.id(), TransportEvent::Unreachable(leader.id()));
            network.report(other.id(), TransportEvent::Down(leader.id()));
        }
    }
    // Multi-Paxos does not know the outcome of a write that was forwarded to the lost leader.
    while follower.propose(number(2)).await.is_err() {}
    let gap = begun.elapsed();
    cluster.stop_all().await;
    gap
}

pub(crate) async fn leader_reported_down_is_replaced_without_timeout<E: Engine>() {
    pause();
    for members in [3, 5, 7] {
        let gap = gap::<E>(members, E::Options::default(), true).await;
        assert!(
            gap < ELECTION_TIMEOUT_MIN / 10,
            "{gap:?} with {members} members"
        );
    }
}

pub(crate) async fn silent_leader_is_replaced_just_after_minimum_timeout<E: Engine>() {
    pause();
    for members in [3, 5, 7] {
        let gap = gap::<E>(members, E::Options::default(), false).await;
        let expected = ELECTION_TIMEOUT_MIN..ELECTION_TIMEOUT_MIN * 11 / 10;
        assert!(expected.contains(&gap), "{gap:?} with {members} members");
    }
}

pub(crate) async fn reset_links_and_minority_of_false_reports_cause_no_election<E: Engine>() {
    pause();
    let (cluster, network) = distant_cluster::<E>(3, ROUND_TRIP, E::Options::default()).await;
    let [leader, followers @ ..] = cluster.roles::<3>().await.map(|id| cluster.node(id));
    let generation = leader.status().generation;
    // The interval is no multiple of a heartbeat, so the reports arrive at all phases.
    for misled in followers.iter().cycle().take(20) {
        for follower in &followers {
            network.report(follower.id(), TransportEvent::Unreachable(leader.id()));
            network.report(follower.id(), TransportEvent::Connected(leader.id()));
        }
        network.report(misled.id(), TransportEvent::Down(leader.id()));
        sleep(Duration::from_millis(311)).await;
    }
    assert!(
        cluster
            .nodes()
            .iter()
            .all(|node| node.status().generation == generation)
    );
}

/// The leader may be alive behind a firewall that refuses connections, and serve reads until its
/// lease ends.
#[cfg(all(feature = "raft", feature = "multi-paxos"))]
#[tokio::test(start_paused = true)]
async fn leader_with_lease_reported_down_is_replaced_only_after_timeout() {
    use quorate::config::{MultiPaxosConfig, RaftConfig};
    let gaps = [
        gap::<quorate::Raft>(
            3,
            RaftConfig::default().lease_drift_ppm_max(Some(1000)),
            true,
        )
        .await,
        gap::<quorate::MultiPaxos>(
            3,
            MultiPaxosConfig::default().lease_drift_ppm_max(Some(1000)),
            true,
        )
        .await,
    ];
    assert!(
        gaps.iter().all(|gap| *gap >= ELECTION_TIMEOUT_MIN),
        "{gaps:?}"
    );
}
