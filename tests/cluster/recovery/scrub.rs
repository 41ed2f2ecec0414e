//! Damaged files of hosts, of states on disk, and of a node in quarantine.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures::future::join_all;
use quorate::config::{FileLogConfig, RecoveryMode};
use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::machine::Payload;
use quorate::{FileLog, Host, NodeConfig};
use quorate_tests::files::{flip_byte, flip_in_segment};
use quorate_tests::jobs::Command;
use quorate_tests::nodes::wait_for_agreed_version;
use quorate_tests::sum::{Sum, read_sum};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, copy_directory, short_segments, stop};

use crate::services::disk::add_all;
use crate::services::site::{Site, numbers};

const IDS: [u64; 3] = [1, 2, 3];

/// Returns the files up to two levels below `directory` that have `extension`, in ascending order.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let list = |path: &Path| {
        fs::read_dir(path)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let paths = list(directory).flat_map(|path| list(&path).chain([path]).collect::<Vec<_>>());
    let mut paths: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect();
    paths.sort();
    paths
}

/// Damages the last block of the first group's newest snapshot in the data directory `directory`.
/// Returns the snapshot's file.
fn damage_snapshot(directory: &Path) -> PathBuf {
    let first = files(&directory.join("snapshots"), "snap").remove(0);
    let file = files(first.parent().unwrap(), "snap").pop().unwrap();
    flip_byte(&file, fs::metadata(&file).unwrap().len() - 25);
    file
}

/// Damages the first batch of the new log in the data directory `directory`. Returns the segment's
/// file.
fn damage_segment(directory: &Path) -> PathBuf {
    // Segment 1 has no batches, and any compaction removes it.
    let file = directory.join("0000000000000002.wal");
    flip_byte(&file, 4096 + 4);
    file
}

pub(crate) async fn damaged_files_of_idle_groups_are_replaced<E: Engine>() {
    let config = NodeConfig::default().heartbeat(Duration::from_millis(20));
    let setup = ClusterSetup::<E>::new("shop", IDS)
        .config(config)
        .for_hosts();
    let directory = |id: u64| setup.directory(id);
    let start = |id, config: FileLogConfig| {
        let logs = SharedFileLog::open_with_config(directory(id), config).unwrap();
        let host = setup.host_builder(id).storage(logs).start().unwrap();
        let groups = [1, 2].map(|group| host.group(group, IDS, Sum(0)).start().unwrap());
        (host, groups)
    };
    let [(host, groups), others @ ..] = IDS.map(|id| {
        start(
            id,
            short_segments().scrub_interval(Duration::from_millis(50)),
        )
    });
    for group in &groups {
        read_sum(group).await;
        group.propose(5).await.unwrap();
        group.take_snapshot().await.unwrap();
    }
    if E::CAPABILITIES.leader {
        eventually("quiescence", async || {
            host.quiescent(1).is_some() && host.quiescent(2).is_some()
        })
        .await;
    }
    let snapshot = damage_snapshot(&directory(1));
    eventually("the damaged snapshot is removed", async || {
        !snapshot.exists()
    })
    .await;
    let segment = damage_segment(&directory(1));
    eventually("the damaged segment is removed", async || !segment.exists()).await;
    host.shutdown().await;
    drop((host, groups));

    let snapshot = damage_snapshot(&directory(1));
    let (host, groups) = start(1, short_segments());
    assert_eq!(join_all(groups.iter().map(read_sum)).await, [5, 5]);
    assert!(!snapshot.exists());
    join_all(
        others
            .iter()
            .map(|(host, _)| host)
            .chain([&host])
            .map(Host::shutdown),
    )
    .await;
}

pub(crate) async fn damaged_checkpoint_at_start_is_replaced_from_database<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    add_all(&node, 0..10).await;
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    let checkpoint = damage_snapshot(&site.setup.directory(1));
    let node = site.start::<E>(1).await;
    assert!(numbers(&node).await.into_iter().eq(0..10));
    eventually("the damaged checkpoint is removed", async || {
        !checkpoint.exists()
    })
    .await;
    node.shutdown().await;
}

pub(crate) async fn damaged_checkpoint_without_database_comes_from_peer<E: Engine>() {
    let site = Site::new(&IDS);
    let mut nodes = site.start_all::<E>().await;
    add_all(&nodes[2], 0..10).await;
    nodes[2].take_snapshot().await.unwrap();
    stop(nodes.pop()).await;
    damage_snapshot(&site.setup.directory(3));
    fs::remove_dir_all(site.state_directory(3)).unwrap();
    nodes.push(site.start::<E>(3).await);
    assert!(numbers(&nodes[2]).await.into_iter().eq(0..10));
    stop(nodes).await;
}

pub(crate) async fn quarantined_node_with_database_rejoins<E: Engine>() {
    for (has_checkpoint, has_database) in [(true, true), (false, true), (true, false)] {
        let mut site = Site::new(&IDS);
        site.setup = site.setup.logs(|directory| {
            let config = FileLogConfig::default().confirmed(RecoveryMode::Quarantine);
            FileLog::open_with_config(directory, config).unwrap()
        });
        site.probe(3).commits_per_write.store(1, SeqCst);
        let mut nodes = site.start_all::<E>().await;
        add_all(&nodes[2], 0..5).await;
        if has_checkpoint {
            nodes[2].take_snapshot().await.unwrap();
        }
        nodes[2].propose(Command::Emit(u64::MAX)).await.unwrap();
        add_all(&nodes[2], 5..10).await;
        wait_for_agreed_version(&nodes).await;
        stop(nodes.pop()).await;
        flip_in_segment(
            &site.setup.directory(3),
            &Command::Emit(u64::MAX).into_bytes().unwrap(),
        );
        if !has_database {
            fs::remove_dir_all(site.state_directory(3)).unwrap();
        }
        nodes.push(site.start::<E>(3).await);
        assert!(
            !files(&site.setup.directory(3), "aside").is_empty(),
            "the log is in quarantine"
        );
        let rejoined = async || nodes[2].read(|state| state.jobs()).await.ok();
        assert_eq!(
            eventually("node 3 serves", rejoined).await,
            nodes[0].read(|state| state.jobs()).await.unwrap()
        );
        stop(nodes).await;
    }
}

pub(crate) async fn readmitted_voter_with_log_behind_database_is_refused<E: Engine>() {
    let site = Site::new(&IDS);
    let start = async |name: &str, config: FileLogConfig| {
        let log = FileLog::open_with_config(site.setup.directory(name), config);
        site.setup
            .builder_on(3, site.state(3), log.unwrap())
            .engine::<E>()
            .start_async()
            .await
    };
    let mut nodes = site.start_all::<E>().await;
    add_all(&nodes[2], 0..1).await;
    nodes[2].propose(Command::Emit(u64::MAX)).await.unwrap();
    add_all(&nodes[2], 1..5).await;
    wait_for_agreed_version(&nodes).await;
    let damaged = nodes[2].status().membership.store(nodes[2].id());
    stop(nodes.pop()).await;
    flip_in_segment(
        &site.setup.directory(3),
        &Command::Emit(u64::MAX).into_bytes().unwrap(),
    );
    let node = start(
        "3",
        FileLogConfig::default().confirmed(RecoveryMode::Quarantine),
    )
    .await
    .unwrap();
    eventually("node 3 votes again", async || {
        let membership = node.status().membership;
        membership.is_voter(node.id())
            && membership
                .store(node.id())
                .is_some_and(|store| Some(store) != damaged)
    })
    .await;
    numbers(&node).await;
    node.take_snapshot().await.unwrap();
    node.shutdown().await;

    copy_directory(&site.setup.directory(3), &site.setup.directory("older"));
    let node = site.start::<E>(3).await;
    add_all(&node, 5..10).await;
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    let refused = start("older", FileLogConfig::default().files_renumbered(true))
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("but the log ends at"), "{refused}");
    stop(nodes).await;
}

pub(crate) async fn node_with_damaged_log_and_snapshot_rejoins<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS);
    let start = |id: u64| {
        let config = short_segments().confirmed(RecoveryMode::Quarantine);
        let log = FileLog::open_with_config(setup.directory(id), config).unwrap();
        setup.builder_on(id, Sum(0), log).start().unwrap()
    };
    let [damaged, others @ ..] = IDS.map(start);
    read_sum(&damaged).await;
    wait_for_agreed_version(&others).await;
    damaged.propose(5).await.unwrap();
    damaged.take_snapshot().await.unwrap();
    damaged.shutdown().await;
    let directory = setup.directory(1);
    damage_snapshot(&directory);
    damage_segment(&directory);
    let node = start(1);
    assert!(
        !files(&directory, "aside").is_empty(),
        "the log is in quarantine"
    );
    assert_eq!(read_sum(&node).await, 5);
    stop(others.into_iter().chain([node])).await;
}
