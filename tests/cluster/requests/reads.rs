//! Reads at every [`ReadLevel`].

use std::any::Any;
use std::time::{Duration, Instant};

use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::runtime::Role;
use quorate::{Error, NodeConfig, ReadLevel};
use quorate_tests::wait::eventually;
use tokio::time::timeout;

use crate::harness::ledger::{Ledger, in_memory, leader, ledgers, number};

pub(crate) async fn read_does_not_wait_for_later_writes<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    nodes[0].propose(number(1)).await.unwrap();
    let read = nodes[1].read(|ledger| ledger.0.len());
    let later: Vec<_> = (0..100)
        .map(|count| nodes[0].propose((count, vec![0; 10_000])))
        .collect();
    let seen = read.await.unwrap();
    assert!((1..=101).contains(&seen));
    for write in later {
        write.await.unwrap();
    }
}

const HOUR: ReadLevel = ReadLevel::Stale {
    max_lag: Duration::from_secs(3600),
};

pub(crate) async fn reads_at_every_level_meet_their_guarantee<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    let mut seen = 0;
    for round in 1..=50_usize {
        let writer = &nodes[round % 3];
        let reader = &nodes[(round / 3) % 3];
        let (index, _) = writer.propose_indexed(number(round as u64)).await.unwrap();
        let mine = reader
            .read_at(ReadLevel::AtLeast(index), |ledger| ledger.0.len())
            .await;
        assert!(mine.unwrap() >= round, "one's own write");
        let leased = reader
            .read_at(ReadLevel::Lease, |ledger| ledger.0.len())
            .await;
        assert_eq!(leased, Ok(round));
        let stale = nodes[0]
            .read_at(HOUR, |ledger| ledger.0.len())
            .await
            .unwrap();
        assert!(
            (seen..=round).contains(&stale),
            "{stale} after {seen}: a node's state never goes back"
        );
        seen = stale;
    }
}

pub(crate) async fn read_of_unreached_index_times_out<E: Engine>() {
    let config = NodeConfig::default().request_timeout(Duration::from_secs(2));
    let nodes = in_memory::<E>(&config);
    let (index, _) = nodes[0].propose_indexed(number(1)).await.unwrap();
    let unreached = Index(index.0 + 1000);
    let never = nodes[0]
        .read_at(ReadLevel::AtLeast(unreached), |_| ())
        .await;
    assert!(
        matches!(never, Err(Error::IndexNotReached { index, .. }) if index == unreached),
        "{never:?}"
    );
}

/// A partitioned follower serves stale reads until its state is older than `max_lag`.
pub(crate) async fn partitioned_node_serves_stale_reads_until_max_lag<E: Engine>() {
    let cluster = ledgers::<E>(1..=3).start(Ledger::default);
    let leader = leader(cluster.nodes()).await;
    let lone = cluster.node(leader.id().0 % 3 + 1);
    let (index, _) = lone.propose_indexed(number(1)).await.unwrap();
    assert_eq!(lone.read(|ledger| ledger.0.len()).await, Ok(2));

    cluster.network.isolate(lone.id());
    let cut = Instant::now();
    leader.propose(number(2)).await.unwrap();
    assert_eq!(
        lone.read_at(ReadLevel::AtLeast(index), |ledger| ledger.0.len())
            .await,
        Ok(2)
    );
    assert_eq!(lone.read_at(HOUR, |ledger| ledger.0.len()).await, Ok(2));
    let max_lag = Duration::from_secs(1);
    let refused = loop {
        let asked = cut.elapsed();
        match lone
            .read_at(ReadLevel::Stale { max_lag }, |ledger| ledger.0.len())
            .await
        {
            Ok(seen) => {
                assert_eq!(seen, 2);
                assert!(
                    asked <= max_lag,
                    "an answer {asked:?} after the node was cut off"
                );
            }
            Err(error) => break error,
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!(matches!(refused, Error::NoLeader { .. }), "{refused:?}");
    assert!(
        refused.to_string().contains("no leader could be reached"),
        "{refused}"
    );

    cluster.network.heal();
    let read = async || {
        lone.read_at(ReadLevel::Stale { max_lag }, |ledger| ledger.0.len())
            .await
    };
    let seen = eventually("a stale read", read).await;
    assert_eq!(seen, 3, "a state that is young enough has seen the write");
}

/// Returns an engine configuration with leader leases enabled.
#[allow(unused_variables, reason = "not every engine is compiled in")]
fn with_leases<E: Engine>() -> E::Options {
    let mut options = E::Options::default();
    let any: &mut dyn Any = &mut options;
    #[cfg(feature = "raft")]
    if let Some(raft) = any.downcast_mut::<quorate::config::RaftConfig>() {
        raft.lease_drift_ppm_max = Some(1000);
    }
    #[cfg(feature = "multi-paxos")]
    if let Some(multi_paxos) = any.downcast_mut::<quorate::config::MultiPaxosConfig>() {
        multi_paxos.lease_drift_ppm_max = Some(1000);
    }
    options
}

/// A partitioned leader cannot confirm its leadership with a quorum, so any read that it serves
/// relies on its lease.
pub(crate) async fn partitioned_leader_serves_lease_reads<E: Engine>() {
    let cluster = ledgers::<E>(1..=3)
        .start_with(|setup, id| {
            setup
                .builder(id, Ledger::default())
                .engine_options(with_leases::<E>())
        })
        .unwrap();
    let nodes = cluster.nodes();
    let read_timeout = Duration::from_millis(300);
    // On a loaded machine the lease may expire before the read.
    for _ in 0..20 {
        while nodes[0].propose(number(1)).await.is_err() {}
        let Some(leader) = nodes.iter().find(|node| node.status().role == Role::Leader) else {
            continue;
        };
        cluster.network.isolate(leader.id());
        let leased = timeout(
            read_timeout,
            leader.read_at(ReadLevel::Lease, |ledger| ledger.0.len()),
        )
        .await;
        let confirmed = timeout(read_timeout, leader.read(|ledger| ledger.0.len())).await;
        cluster.network.heal();
        assert!(
            !matches!(confirmed, Ok(Ok(_))),
            "a linearizable read succeeded without a quorum"
        );
        if let Ok(Ok(seen)) = leased {
            return assert!(seen > 0, "the lease read sees the write");
        }
    }
    panic!("no lease read was answered without the others");
}
