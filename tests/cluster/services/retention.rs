//! The log that a node retains for change streams: by size and by time, and across restarts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::try_join_all;
use quorate::changes::{ChangeError, ChangePosition};
use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::local::MemoryLog;
use quorate::runtime::IdempotencyKey;
use quorate::{Node, NodeConfig, StateMachine};
use quorate_node::internal::NodeInternals;
use quorate_tests::faulty_log::{DiskFaults, FaultyLog};
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::skewed_clock::SkewedClock;
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, short_segments};

use super::site::{Site, add_once, open_session};
use super::undo::count_snapshots;

const HOUR: Duration = Duration::from_secs(3600);
/// Two and a half times the size of a [`write_round`].
const KEEP_BYTES: u64 = 5 << 19;
/// The first number that a state in memory retains after each round: its log reaches back to a
/// snapshot before [`KEEP_BYTES`].
const FIRST_IN_MEMORY: [u64; 4] = [0, 0, 0, 1];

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

pub(crate) async fn many_retries_leave_change_stream_its_history<E: Engine>() {
    async fn retry<S: StateMachine<Command = Command>>(node: Node<S>) {
        // Each retry follows a new command, so that no two retries are adjacent.
        for chunk in 0..34 {
            let numbers = (chunk * 500..(chunk + 1) * 500).flat_map(|number| [number; 2]);
            let attempts = numbers.map(|number| {
                let key = IdempotencyKey::new(number.to_string()).unwrap();
                node.propose_with_key(key, Command::Delivered(number))
            });
            try_join_all(attempts).await.unwrap();
        }
        node.backup(tokio::io::sink()).await.unwrap();
        check(node).await;
    }
    async fn check<S: StateMachine<Command = Command>>(node: Node<S>) {
        let mut changes = node.changes(ChangePosition::START);
        let mut numbers = BTreeSet::new();
        while numbers.len() < 17_000 {
            if let Command::Delivered(number) = changes.next().await.unwrap().command {
                assert!(numbers.insert(number), "{number} twice");
            }
        }
        node.shutdown().await;
    }
    let [in_memory, on_disk] = [(); 2].map(|()| {
        let mut site = Site::new(&[1]);
        site.setup.config.keep_bytes = 16 << 20;
        site
    });
    let start = async || in_memory.start_with::<E, _>(1, <Jobs>::default()).await;
    retry(start().await.unwrap()).await;
    check(start().await.unwrap()).await;
    retry(on_disk.start::<E>(1).await).await;
    check(on_disk.start::<E>(1).await).await;
}

pub(crate) async fn keep_bytes_across_restarts_retains_and_bounds_log<E: Engine>() {
    async fn check<S: StateMachine<Command = Command>>(node: Node<S>, first: u64, round: u64) {
        write_round(&node, round).await;
        assert_retains(&node, first, round).await;
        node.shutdown().await;
    }
    let [in_memory, on_disk] = [(); 2].map(|()| {
        let mut site = Site::new(&[1]);
        site.setup.config.keep_bytes = KEEP_BYTES;
        site
    });
    for (round, first) in (0..).zip(FIRST_IN_MEMORY) {
        let node = in_memory.start_with::<E, _>(1, Jobs::<false>::default());
        check(node.await.unwrap(), first, round).await;
        check(on_disk.start::<E>(1).await, round.saturating_sub(1), round).await;
    }
}

pub(crate) async fn keep_bytes_on_restarted_host_retains_log_and_quiesces<E: Engine>() {
    let config = NodeConfig::default().keep_bytes(KEEP_BYTES);
    let setup = ClusterSetup::<E>::new("jobs", [1])
        .config(config)
        .for_hosts_on_files();
    for (round, first) in (0..).zip(FIRST_IN_MEMORY) {
        let host = setup.start_host(1);
        let node = host.group(7, [1], Jobs::<false>::default());
        let node = node.start().unwrap();
        write_round(&node, round).await;
        assert_retains(&node, first, round).await;
        eventually("the group quiesces", async || {
            !E::CAPABILITIES.leader || host.status().quiescent == 1
        })
        .await;
        host.shutdown().await;
    }
}

pub(crate) async fn keep_duration_across_restarts_combines_with_keep_bytes<E: Engine>() {
    // A state on disk has no base, so its log retains no more than the options say.
    let mut site = Site::new(&[1]);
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
        site.setup.config = NodeConfig::default()
            .keep_duration(10 * HOUR)
            .keep_bytes(keep_bytes);
        clock.set_ahead_ms(hour * 3_600_000);
        let builder = site.setup.builder(1, site.state(1)).engine::<E>();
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

pub(crate) async fn base_on_low_or_full_disk_is_released_with_its_log<E: Engine>() {
    for used_percent in [90, 100] {
        let config = NodeConfig::default()
            .keep_bytes(KEEP_BYTES)
            .health_interval(Duration::ZERO);
        let setup = ClusterSetup::<E>::new("jobs", [1]).config(config);
        let setup = setup.on_files();
        let faults = Arc::new(DiskFaults::default());
        let log = FaultyLog(setup.log(1), faults.clone());
        let node = setup.builder_on(1, Jobs::<false>::default(), log);
        let node = node.start().unwrap();
        for round in 0..3 {
            write_round(&node, round).await;
        }
        assert_retains(&node, 0, 2).await;
        faults.used_percent.store(used_percent, Relaxed);
        if used_percent < 100 {
            node.health().await;
        }
        assert_retains(&node, 1, 2).await;
        node.shutdown().await;
        assert_eq!(count_snapshots(&setup.directory(1)), 1);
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
