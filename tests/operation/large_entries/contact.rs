//! Arriving bytes as contact, while heartbeats wait behind those bytes.

use std::time::Duration;

use futures::future::try_join_all;
use quorate::local::MemoryLog;
use quorate::transport::{Transport, TransportEvent};
use quorate::{Node, NodeId};
use quorate_tests::engines::Needs;
use quorate_tests::links::Links;
use quorate_tests::selected::can_take;
use quorate_tests::thin_network::ThinNetwork;
use quorate_tests::watched::Watched;
use tokio::time::sleep;

use super::thin_links::{LARGE, cluster};
use super::{
    IDS, Sizes, command, inline_config, settle, sizes, start_group, start_host, start_node,
};

/// Returns a transport that sends large frames on the connection of heartbeats.
fn one_connection(network: &ThinNetwork, id: u64) -> impl Transport {
    Watched(network.transport(id), |_, _: &_| {})
}

/// Proposes `count` commands of `bytes` bytes through `node`, each in an entry of its own.
async fn write(node: &Node<Sizes>, count: u64, bytes: usize) {
    let writes = (0..count).map(async |number| {
        sleep(Duration::from_millis(10 * number)).await;
        node.propose(command(bytes)).await
    });
    try_join_all(writes).await.unwrap();
    sleep(Duration::from_secs(10)).await;
}

/// Asserts that `nodes` have had no election and no loss of their leader during `work`.
async fn assert_keeps_leader(nodes: &[Node<Sizes>; 3], work: impl Future<Output = ()>) {
    let generation = nodes[0].status().generation;
    let watch = async {
        loop {
            for status in nodes.iter().map(Node::status) {
                assert_eq!(status.leader, Some(NodeId(1)));
                assert_eq!(status.generation, generation);
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = watch => {}
    }
}

#[tokio::test(start_paused = true)]
async fn large_frame_before_heartbeats_causes_no_election() {
    let test = "large_frame_before_heartbeats_causes_no_election";
    if !can_take(test, Needs::Leader) {
        return;
    }
    let network = ThinNetwork::new(3, 24);
    let nodes = IDS.map(|id| {
        start_node(
            id,
            inline_config(),
            MemoryLog::new(),
            one_connection(&network, id),
        )
    });
    settle(&nodes).await;
    assert_keeps_leader(&nodes, write(&nodes[0], 1, LARGE)).await;
    assert_eq!(sizes(&nodes[2]).await, Ok(vec![LARGE]));
}

#[tokio::test(start_paused = true)]
async fn small_frame_on_very_thin_link_causes_no_election() {
    let test = "small_frame_on_very_thin_link_causes_no_election";
    if !can_take(test, Needs::Leader) {
        return;
    }
    let nodes = cluster(&ThinNetwork::new(3, 1)).await;
    assert_keeps_leader(&nodes, write(&nodes[0], 1, 250_000)).await;
    assert_eq!(sizes(&nodes[2]).await, Ok(vec![250_000]));
}

/// The frames of the busy group fill the socket buffers for 2.4 s.
#[tokio::test(start_paused = true)]
async fn deep_queue_between_hosts_causes_no_election_in_any_group() {
    let test = "deep_queue_between_hosts_causes_no_election_in_any_group";
    if !can_take(test, Needs::Leader) {
        return;
    }
    let network = ThinNetwork::new(3, 10);
    let hosts = IDS.map(|id| start_host(id, inline_config(), network.transport(id)));
    let [busy, quiescent] = [1, 2].map(|group| start_group(&hosts, group));
    settle(&busy).await;
    settle(&quiescent).await;
    let work = assert_keeps_leader(&busy, write(&busy[0], 15, 200_000));
    assert_keeps_leader(&quiescent, work).await;
}

/// The transports report arriving bytes, but no message of the leader ever arrives.
#[tokio::test(start_paused = true)]
async fn leader_that_only_trickles_bytes_is_replaced() {
    let test = "leader_that_only_trickles_bytes_is_replaced";
    if !can_take(test, Needs::Leader) {
        return;
    }
    let links = Links::new(3);
    let nodes =
        IDS.map(|id| start_node(id, inline_config(), MemoryLog::new(), links.transport(id)));
    settle(&nodes).await;
    let leader = NodeId(1);
    links.cut_off(leader);
    let trickle = async |seconds| {
        for _ in 0..seconds * 20 {
            for follower in [2, 3].map(NodeId) {
                links.report(leader, TransportEvent::Transmitting(follower));
                links.report(follower, TransportEvent::Transmitting(leader));
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    assert_keeps_leader(&nodes, trickle(4)).await;
    trickle(4).await;
    assert!(
        nodes
            .iter()
            .all(|node| node.status().leader != Some(leader))
    );
    assert_eq!(nodes[1].propose(command(1)).await, Ok(()));
}

#[cfg(all(feature = "raft", feature = "multi-paxos"))]
#[test]
fn transmission_extends_no_lease_and_confirms_no_read() {
    use quorate::config::{MultiPaxosConfig, RaftConfig};
    use quorate::engine::Engine;
    use quorate::runtime::Role;
    use quorate_testkit::protocol::{Cluster, timing, voters};

    fn check<E: Engine>(options: E::Options) {
        let mut cluster = Cluster::<E>::with_options(voters(1..=3), options, 1);
        cluster.elect(1);
        cluster.fire_timer(1);
        cluster.settle();
        assert!(matches!(cluster.lease_read(1, 1), Some(Ok(_))));
        for read in 2..10 {
            cluster.advance(1, timing().election_timeout_min / 2);
            let member = cluster.member_mut(1);
            let engine = member.engine.as_mut().unwrap();
            for peer in [2, 3].map(NodeId) {
                engine.record_transmission(member.now, peer, Duration::MAX);
            }
            cluster.fire_timer(1);
            assert_eq!(cluster.role(1), Role::Leader);
            if read > 2 {
                assert_eq!(cluster.lease_read(1, read), None);
            }
        }
        assert!((3..10).all(|read| !matches!(cluster.answer(1, read), Some(Ok(_)))));
    }

    check::<quorate::Raft>(RaftConfig::default().lease_drift_ppm_max(Some(1000)));
    check::<quorate::MultiPaxos>(MultiPaxosConfig::default().lease_drift_ppm_max(Some(1000)));
}
