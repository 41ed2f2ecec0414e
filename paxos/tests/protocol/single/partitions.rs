//! Partial connectivity: the three scenarios of Ng, Haridi, Carbone 2023 ("Omni-Paxos", section 2),
//! with three and five members. There are no elections, so the tests check that exactly the members
//! that reach a quorum can write, and without a long delay.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_testkit::protocol::Links;

use super::{Cluster, ClusterExt, timing};

/// Has each member propose in turn over `links`, starting with the best connected. Returns for each
/// member whether its write succeeded, and the highest latency of the successful writes.
fn try_writes(cluster: &mut Cluster, links: &Links) -> (Vec<bool>, Duration) {
    let mut slowest = Duration::ZERO;
    let mut members = cluster.ids();
    members.sort_by_key(|id| std::cmp::Reverse(links.reach(*id)));
    let writes = members.iter().map(|id| {
        let proposal = cluster.propose(*id);
        let chosen = |cluster: &Cluster| {
            cluster
                .committed
                .values()
                .any(|entry| entry.proposal == proposal)
        };
        let mut took = Duration::ZERO;
        while !chosen(cluster) && took < timing().election_timeout_max {
            cluster.run_on(Duration::from_millis(20), links);
            took += Duration::from_millis(20);
        }
        slowest = if chosen(cluster) {
            slowest.max(took)
        } else {
            slowest
        };
        (*id, chosen(cluster))
    });
    let writes: BTreeMap<u64, bool> = writes.collect();
    (writes.into_values().collect(), slowest)
}

/// Heals the network, and asserts that all members converge.
fn assert_converges(cluster: &mut Cluster) {
    cluster.run(timing().election_timeout_max * 2);
    let commit = cluster.commit(1);
    let shape = cluster.shape(1);
    assert!(
        cluster
            .ids()
            .iter()
            .all(|id| (cluster.commit(*id), cluster.shape(*id)) == (commit, shape.clone()))
    );
}

/// Quorum loss: every member reaches only one hub. The hub reaches a quorum, and keeps writing.
#[test]
fn hub_after_quorum_loss_keeps_writing() {
    for count in [3, 5] {
        let mut cluster = Cluster::connected(count);
        let (writes, slowest) = try_writes(&mut cluster, &Links::star(1, 2..=count));
        // With three members, each spoke forms a quorum with the hub.
        let expected: Vec<bool> = (1..=count).map(|id| id == 1 || count == 3).collect();
        assert_eq!(writes, expected, "{count} members");
        assert!(
            slowest <= timing().heartbeat * 2,
            "{count} members: {slowest:?}"
        );
        assert_converges(&mut cluster);
    }
}

/// Constrained election: the hub missed the newest entries, and the members that hold them no
/// longer reach a quorum.
#[test]
fn lagging_hub_catches_up_and_writes() {
    for count in [3, 5] {
        let mut cluster = Cluster::connected(count);
        for _ in 0..4 {
            cluster.write_without(2, 1, &[1]);
        }
        assert_eq!(cluster.commit(1), 0, "the hub has missed the writes");
        let (writes, slowest) = try_writes(&mut cluster, &Links::star(1, 2..=count));
        assert!(writes[0] && cluster.commit(1) >= 5, "{count} members");
        assert!(
            slowest <= timing().heartbeat * 2,
            "{count} members: {slowest:?}"
        );
        assert_converges(&mut cluster);
    }
}

/// Chained: every member reaches only its neighbours. A member that reaches a quorum can write, and
/// there is no leader to depose.
#[test]
fn chained_member_reaching_quorum_writes() {
    for count in [3, 5] {
        let mut cluster = Cluster::connected(count);
        let (writes, slowest) = try_writes(&mut cluster, &Links::chain(count));
        let expected: Vec<bool> = (1..=count)
            .map(|id| count == 3 || (2..count).contains(&id))
            .collect();
        assert_eq!(writes, expected, "{count} members");
        assert!(
            slowest <= timing().heartbeat * 10,
            "{count} members: {slowest:?}"
        );
        assert_converges(&mut cluster);
    }
}
