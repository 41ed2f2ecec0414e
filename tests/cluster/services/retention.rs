//! The log that a node retains for change streams: by size and by time, and across restarts.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate::changes::{ChangeError, ChangePosition};
use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::local::MemoryLog;
use quorate::{Node, NodeConfig, StateMachine};
use quorate_node::internal::NodeInternals;
use quorate_tests::faulty_log::{DiskFaults, FaultyLog};
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::skewed_clock::SkewedClock;
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, short_segments};

use super::site::{Site, add_once, open_session};

const HOUR: Duration = Duration::from_secs(3600);
/// Two and a half times the size of a [`write_round`].
const KEEP_BYTES: u64 = 5 << 19;

/// Adds `number` with a retry, writes 1 MiB more, and takes a snapshot.
async fn write_round<S: StateMachine>(node: &Node<S>, number: u64) {
    let session = open_session(node).await;
    for _ in 0..2 {
        add_once(node, session, 0, number).await;
    }
    for _ in 0..8 {
        node.propose_noop(vec![0; 128 << 10].into()).await.unwrap();
    }
    node.take_snapshot().await.unwrap();
}

/// Waits until the change stream has the numbers from `first` to `last`, each once, and no others.
/// Fails at once if `first` is compacted.
async fn assert_retains<S: StateMachine<Command = Command>>(node: &Node<S>, first: u64, last: u64) {
    let expected: Vec<_> = (first..=last).map(Command::Add).collect();
    eventually("the compaction", async || {
        let mut changes = node.changes(ChangePosition::START);
        let mut commands = Vec::new();
        while commands.last() != expected.last() {
            match changes.next().await {
                Ok(change) => commands.push(change.command),
                Err(ChangeError::Compacted { first, .. }) => {
                    assert!(first.index <= node.status().applied, "nothing is retained");
                    changes = node.changes(first);
                    commands.clear();
                }
                Err(error) => panic!("{error}"),
            }
        }
        assert!(commands.ends_with(&expected), "{commands:?}");
        commands == expected
    })
    .await;
}

pub(crate) async fn keep_bytes_across_restarts_retains_and_bounds_log<E: Engine>() {
    async fn check<S: StateMachine<Command = Command>>(node: Node<S>, round: u64) {
        write_round(&node, round).await;
        assert_retains(&node, round.saturating_sub(1), round).await;
        node.shutdown().await;
    }
    let [in_memory, on_disk] = [(); 2].map(|()| {
        let mut site = Site::new(&[1]);
        site.setup.config.keep_bytes = KEEP_BYTES;
        site
    });
    for round in 0..4 {
        let node = in_memory.start_with::<E, _>(1, Jobs::<false>::default());
        check(node.await.unwrap(), round).await;
        check(on_disk.start::<E>(1).await, round).await;
    }
}

pub(crate) async fn keep_bytes_on_restarted_host_retains_log_and_quiesces<E: Engine>() {
    let config = NodeConfig::default().keep_bytes(KEEP_BYTES);
    let setup = ClusterSetup::<E>::new("jobs", [1])
        .config(config)
        .for_hosts_on_files();
    for round in 0..3 {
        let host = setup.start_host(1);
        let node = host.group(7, [1], Jobs::<false>::default());
        let node = node.start().unwrap();
        write_round(&node, round).await;
        assert_retains(&node, round.saturating_sub(1), round).await;
        eventually("the group quiesces", async || {
            !E::CAPABILITIES.leader || host.status().quiescent == 1
        })
        .await;
        host.shutdown().await;
    }
}

pub(crate) async fn keep_duration_across_restarts_combines_with_keep_bytes<E: Engine>() {
    let mut setup = ClusterSetup::<E>::new("jobs", [1]).on_files();
    let clock = SkewedClock::default();
    // The hour of each start, its `keep_bytes`, and the first number that it retains.
    let starts = [
        (0, 0, 0),
        (4, 0, 0),
        (8, 0, 0),
        (12, 0, 1),
        (99, KEEP_BYTES, 3),
    ];
    for (round, (hour, keep_bytes, first)) in (0..).zip(starts) {
        setup.config = NodeConfig::default()
            .keep_duration(10 * HOUR)
            .keep_bytes(keep_bytes);
        clock.set_ahead_ms(hour * 3_600_000);
        let builder = setup.builder(1, Jobs::<false>::default());
        let node = builder.clock(clock.clone()).start().unwrap();
        write_round(&node, round).await;
        assert_retains(&node, first, round).await;
        node.shutdown().await;
    }
}

async fn is_start_compacted(node: &Node<Jobs>) -> bool {
    let first = node.changes(ChangePosition::START).next().await;
    matches!(first, Err(ChangeError::Compacted { .. }))
}

pub(crate) async fn keep_duration_without_restart_expires_at_later_snapshot<E: Engine>() {
    let config = NodeConfig::default()
        .keep_duration(Duration::from_millis(200))
        .keep_bytes(0);
    let setup = ClusterSetup::<E>::new("jobs", [1]).config(config);
    let node = setup.start_node(1, Jobs::default());
    eventually("the first command expires", async || {
        node.propose(Command::Add(0)).await.unwrap();
        node.take_snapshot().await.unwrap();
        is_start_compacted(&node).await
    })
    .await;
}

pub(crate) async fn keep_duration_on_low_or_full_disk_retains_only_keep_bytes<E: Engine>() {
    for used_percent in [90, 100] {
        let config = NodeConfig::default()
            .keep_duration(HOUR)
            .keep_bytes(KEEP_BYTES)
            .health_interval(Duration::ZERO);
        let setup = ClusterSetup::<E>::new("jobs", [1]).config(config);
        let faults = Arc::new(DiskFaults::default());
        let log = FaultyLog(MemoryLog::new(), faults.clone());
        let node = setup.builder_on(1, Jobs::<false>::default(), log);
        let node = node.start().unwrap();
        for round in 0..4 {
            write_round(&node, round).await;
        }
        assert_retains(&node, 0, 3).await;
        faults.used_percent.store(used_percent, Relaxed);
        // A full disk needs no health check.
        if used_percent < 100 {
            node.health().await;
        }
        assert_retains(&node, 2, 3).await;
    }
}

pub(crate) async fn keep_duration_holds_when_shared_log_requests_compaction<E: Engine>() {
    let config = NodeConfig::default().keep_duration(HOUR);
    let setup = ClusterSetup::<E>::new("jobs", [1])
        .config(config)
        .logs(|path| {
            SharedFileLog::open_with_config(path, short_segments().shared_segments_max(2)).unwrap()
        });
    let host = setup.start_host(1);
    let node = host.group(7, [1], Jobs::<false>::default());
    let node = node.start().unwrap();
    node.propose(Command::Add(0)).await.unwrap();
    eventually("the shared log requests a snapshot", async || {
        node.propose_noop(vec![0; 256 << 10].into()).await.unwrap();
        node.status().snapshot.0 > 1
    })
    .await;
    assert!(!is_start_compacted(&node).await);
    eventually("the group quiesces", async || {
        !E::CAPABILITIES.leader || host.status().quiescent == 1
    })
    .await;
    host.shutdown().await;
}
