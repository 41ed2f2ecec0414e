//! Tests of [`Archiver`] against clusters in this process.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate::admin::{AdminClient, EngineKind};
use quorate::archive::{Archive, Archiver, ArchiverConfig, ArchiverError, ArchiverEvent};
use quorate::client::{ClientAccess, Permission};
use quorate::config::ClientListenerConfig;
use quorate::engine::Engine;
use quorate::health::ProblemKind;
use quorate::machine::Index;
use quorate::offline::{History, Loss, NewMember, Until, change_member_engine, restore_until};
use quorate::runtime::EngineChoice;
use quorate::transport::{Clock, SystemClock};
use quorate::{ClientListener, MultiPaxos, Node, NodeConfig, NodeId, Paxos, Raft};
use quorate_tests::ClusterSetup;
use quorate_tests::proxy::{Fault, Wire};
use quorate_tests::small_disk::SmallDisk;
use quorate_tests::sum::{Sum, read_sum};
use quorate_tests::wait::eventually;
use tokio::net::TcpListener;

use super::{Running, admin, assert_restores, checked, listen, write};
use crate::files::ANY_PORT;
use crate::quorate;

macro_rules! on_engines {
    ($($test:ident),+) => {
        quorate_tests::each!(raft, super::Raft, async $($test),+);
        quorate_tests::each!(multi_paxos, super::MultiPaxos, async $($test),+);
        quorate_tests::each!(paxos, super::Paxos, async $($test),+);
    };
}

on_engines!(
    archive_across_failover_restores_every_position,
    gap_begins_new_range_only_if_no_member_has_the_entries,
    restored_cluster_is_archived_only_into_new_directory
);

const fn is_gap(event: &ArchiverEvent) -> bool {
    matches!(event, ArchiverEvent::Gap { .. })
}

/// Starts listeners for `nodes` and an archiver, and waits for the first base.
async fn archive(
    nodes: &[Node<Sum>],
    directory: &Path,
) -> (Vec<ClientListener>, Vec<String>, Running) {
    let (listeners, addresses) = listen(nodes).await;
    let archiver = Running::start(directory, &addresses).await;
    archiver.reach(Index(1)).await;
    (listeners, addresses, archiver)
}

async fn archive_across_failover_restores_every_position<E: EngineChoice + 'static>() {
    let setup = ClusterSetup::<E>::new("sums", 1..=3);
    let directory = setup.directory("archive");
    let mut cluster = setup.start(Sum::default);
    let (_listeners, addresses) = listen(cluster.nodes()).await;
    // The cluster has no ID yet.
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(Index(1)).await;
    let mut writes = Vec::new();
    for round in 0..4 {
        if round == 2 {
            archiver.reach(write(cluster.node(2)).await.0).await;
            cluster.stop(1).await;
        }
        writes.push(write(cluster.node(2)).await);
    }
    archiver.reach(writes[3].0).await;
    archiver.stop().await;
    assert_eq!(checked(&directory).ranges.len(), 1);
    assert_restores(&directory, &writes).await;
}

/// Takes snapshots until `node` has compacted the entry `index`.
async fn compact(node: &Node<Sum>, index: Index) {
    let position = quorate::changes::ChangePosition { index, offset: 0 };
    eventually("the compaction", async || {
        write(node).await;
        let _ = node.take_snapshot().await;
        node.changes(position).next().await.is_err()
    })
    .await;
}

async fn gap_begins_new_range_only_if_no_member_has_the_entries<E: EngineChoice + 'static>() {
    let config = NodeConfig::default().keep_bytes(0).keep_bytes_max(0);
    let setup = ClusterSetup::<E>::new("sums", 1..=3).config(config);
    let directory = setup.directory("archive");
    let cluster = setup.start(Sum::default);
    let (_listeners, addresses) = listen(cluster.nodes()).await;
    let mut writes = Vec::new();
    for compacting in [0, 2, 3] {
        let missed = write(cluster.node(1)).await;
        for node in &cluster.nodes()[..compacting] {
            compact(node, missed.0).await;
        }
        let archiver = Running::start(&directory, &addresses).await;
        archiver.reach(missed.0).await;
        let last = write(cluster.node(1)).await;
        archiver.reach(last.0).await;
        writes.push(last);
        assert_eq!(archiver.count(is_gap), usize::from(compacting == 3));
        if compacting == 3 {
            let has_gap = async || {
                let problems = cluster.node(2).health().await.problems;
                problems.iter().any(|it| it.kind == ProblemKind::ArchiveGap)
            };
            eventually("the problem", &has_gap).await;
            assert_eq!(quorate(&addresses[1], "archive --forget").await.0, 0);
            eventually("the archive", async || {
                archive_health(cluster.node(2)).await[1] == 1
            })
            .await;
            assert!(!has_gap().await, "the operator has seen the gap");
        }
        archiver.stop().await;
    }
    let ranges = checked(&directory).ranges;
    assert_eq!(ranges.len(), 2);
    assert_restores(&directory, &writes).await;
    let within_gap = Until::Time(ranges[1].first_time);
    let mut archive = Archive::open(&directory).unwrap();
    let error = Loss::of(&mut archive, within_gap).unwrap_err();
    assert!(error.to_string().contains("it has a gap there"), "{error}");
}

async fn restored_cluster_is_archived_only_into_new_directory<E>()
where
    E: Engine + EngineChoice + 'static,
{
    let old = ClusterSetup::<E>::new("old", [1]);
    let directory = old.directory("archive");
    let nodes = [old.start_node(1, Sum::default())];
    let (_listeners, addresses) = listen(&nodes).await;
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(write(&nodes[0]).await.0).await;
    archiver.stop().await;

    let new = ClusterSetup::<E>::new("new", [1]).on_files();
    let member = NewMember::new("new", NodeId(1), [], new.directory(1));
    let archive = Archive::open(&directory).unwrap();
    let engine = EngineKind::of::<E>();
    let restoring = restore_until(archive, Until::End, engine, &member, Sum::default());
    restoring.await.unwrap();
    let nodes = [new.start_node(1, Sum::default())];
    let (_listeners, addresses) = listen(&nodes).await;
    let error = Running::start(&directory, &addresses).await.error().await;
    assert!(matches!(error, ArchiverError::OtherHistory(_)), "{error}");

    let directory = new.directory("archive");
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(Index(1)).await;
    let last = write(&nodes[0]).await;
    archiver.reach(last.0).await;
    assert_restores(&directory, &[last]).await;
}

#[tokio::test]
async fn cluster_rolled_back_to_copy_of_its_disk_is_refused() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]).on_files();
    let [log, copy, directory] = ["1", "copy", "archive"].map(|name| setup.directory(name));
    let mut cluster = setup.start(Sum::default);
    write(cluster.node(1)).await;
    cluster.stop(1).await;
    let copied = Command::new("cp").arg("-R").args([&log, &copy]).status();
    assert!(copied.unwrap().success());
    cluster.start(1);
    let (_listeners, addresses) = listen(cluster.nodes()).await;
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(Index(1)).await;
    let (last, _) = write(cluster.node(1)).await;
    archiver.reach(last).await;
    archiver.stop().await;
    cluster.stop(1).await;

    fs::remove_dir_all(&log).unwrap();
    fs::rename(&copy, &log).unwrap();
    let (code, output) = quorate("", &format!("log accept-moved {}", log.display())).await;
    assert_eq!(code, 0, "{output}");
    cluster.start(1);
    while write(cluster.node(1)).await.0 <= last {}
    let (_listeners, addresses) = listen(cluster.nodes()).await;
    let error = Running::start(&directory, &addresses).await.error().await;
    assert!(
        error.to_string().contains("restored from a copy"),
        "{error}"
    );
}

#[tokio::test]
async fn archiver_leaves_frozen_member_and_isolated_member() {
    let setup = ClusterSetup::<Raft>::new("sums", 1..=3);
    let directory = setup.directory("archive");
    let cluster = setup.start(Sum::default);
    let (listeners, mut addresses) = listen(cluster.nodes()).await;
    let wire = Wire::to(listeners[0].local_addr());
    addresses[0] = wire.address().to_string();
    write(cluster.node(1)).await;
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(Index(1)).await;
    cluster.network.isolate(2);
    wire.set(Fault::Silent);
    let last = write(cluster.node(3)).await;
    archiver.reach(last.0).await;
    assert_restores(&directory, &[last]).await;
}

#[tokio::test]
async fn weight_and_age_bring_new_bases_and_old_bases_are_pruned() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]);
    let nodes = [setup.start_node(1, Sum::default())];
    let (_listeners, addresses) = listen(&nodes).await;
    let by_weight = ArchiverConfig::default().base_every_bytes(2 * 4096);
    let by_age = ArchiverConfig::default().keep(Duration::from_secs(1));
    for (name, config) in [("weight", by_weight), ("age", by_age)] {
        let directory = setup.directory(name);
        let archiver = Running::with(&directory, admin(&addresses), config).await;
        let is_base = |event: &_| matches!(event, ArchiverEvent::BaseTaken { .. });
        archiver.reach(Index(1)).await;
        let first = write(&nodes[0]).await;
        eventually("a second base", async || {
            archiver.reach(write(&nodes[0]).await.0).await;
            archiver.count(is_base) > 1
        })
        .await;
        if name == "age" {
            let is_pruned = |event: &_| matches!(event, ArchiverEvent::Pruned { .. });
            archiver.wait_for("the pruning", is_pruned).await;
        }
        let last = write(&nodes[0]).await;
        archiver.reach(last.0).await;
        archiver.stop().await;
        let ranges = checked(&directory).ranges;
        assert_eq!(ranges.len(), 1);
        assert_eq!(ranges[0].first.index > first.0, name == "age");
        assert_restores(&directory, &[last]).await;
    }
}

/// Returns the number of archive problems and of monitored archives that `node` sees, and the lag.
async fn archive_health(node: &Node<Sum>) -> [i64; 3] {
    let health = node.health().await;
    let gauges = health.gauges();
    let gauge = |name| gauges.iter().find(|it| it.name == name).unwrap().samples[0].1;
    let problems = health.problems.iter();
    let lagging = problems.filter(|problem| problem.kind == ProblemKind::ArchiveLag);
    [
        lagging.map(|_| 1).sum(),
        gauge("quorate_archives"),
        gauge("quorate_archive_lag_seconds"),
    ]
}

#[tokio::test]
async fn dead_archiver_is_problem_on_every_member_until_forgotten() {
    let setup = ClusterSetup::<Raft>::new("sums", 1..=3);
    let directory = setup.directory("archive");
    let cluster = setup.start(Sum::default);
    let (_listeners, addresses) = listen(cluster.nodes()).await;
    let all_see = async |what, is_wanted: fn([i64; 3]) -> bool| {
        for node in cluster.nodes() {
            eventually(what, async || is_wanted(archive_health(node).await)).await;
        }
    };
    let config = ArchiverConfig::default().lag_max(Duration::from_secs(2));
    let archiver = Running::with(&directory, admin(&addresses[..1]), config.clone()).await;
    archiver.reach(Index(1)).await;
    all_see("the archive", |seen| seen == [0, 1, 0]).await;
    archiver.stop().await;
    all_see("the lag", |seen| seen[..2] == [1, 1] && seen[2] >= 2).await;
    let (code, status) = quorate(&addresses[2], "status --check").await;
    let is_shown = status.contains("may lack the writes") && status.contains("archive --forget");
    assert!(code == 3 && is_shown, "{status}");

    let archiver = Running::with(&directory, admin(&addresses[1..2]), config).await;
    all_see("the end of the lag", |seen| seen == [0, 1, 0]).await;
    archiver.stop().await;
    assert_eq!(quorate(&addresses[2], "archive --forget").await.0, 0);
    all_see("no archive", |seen| seen == [0, 0, 0]).await;
}

#[tokio::test]
async fn group_of_host_is_archived_and_still_quiesces() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]).for_hosts();
    let directory = setup.directory("archive");
    let host = setup.start_host(1);
    let access = ClientAccess::default().anonymous(Permission::Administer);
    let listener = ClientListenerConfig::default().serve_host(
        TcpListener::bind(ANY_PORT).await.unwrap(),
        &host,
        access,
    );
    let listener = listener.unwrap();
    let node = host.group(7, [1], Sum::default()).start().unwrap();
    listener.add_group(node.clone()).unwrap();
    let admin = AdminClient::remote("", [listener.local_addr().to_string()], None).in_group(7);
    let archiver = Running::with(&directory, admin, ArchiverConfig::default()).await;
    archiver.reach(Index(1)).await;
    let last = write(&node).await;
    archiver.reach(last.0).await;
    eventually("quiescence", async || host.status().quiescent == 1).await;
    assert_restores(&directory, &[last]).await;
}

#[tokio::test]
async fn full_disk_keeps_its_reserve_and_archive_continues_later() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]);
    let Some(disk) = SmallDisk::mount(&setup.directory("disk"), 1 << 20) else {
        return;
    };
    let directory = setup.directory("disk/archive");
    let nodes = [setup.start_node(1, Sum::default())];
    let (_listeners, _, archiver) = archive(&nodes, &directory).await;
    disk.leave_free(64 << 10);
    let last = write(&nodes[0]).await;
    let is_refused = |event: &ArchiverEvent| event.to_string().contains("must stay free");
    archiver.wait_for("the refusal", is_refused).await;
    assert_eq!(read_sum(&nodes[0]).await, last.1);
    disk.clear();
    archiver.reach(last.0).await;
    archiver.stop().await;
    assert_restores(&directory, &[last]).await;
}

#[tokio::test]
async fn stalled_archiver_misses_no_entry() {
    let config = NodeConfig::default().keep_bytes(0);
    let setup = ClusterSetup::<Raft>::new("sums", [1]).config(config);
    let directory = setup.directory("archive");
    let nodes = [setup.start_node(1, Sum::default())];
    let (listeners, _) = listen(&nodes).await;
    let wire = Wire::to(listeners[0].local_addr());
    let archiver = Running::start(&directory, &[wire.address().to_string()]).await;
    archiver.reach(Index(1)).await;
    // The second report follows the base, and so names the archiver's position.
    archiver.reach(write(&nodes[0]).await.0).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    eventually("a report", async || {
        archive_health(&nodes[0]).await == [0, 1, 0]
    })
    .await;
    wire.set(Fault::Silent);
    let mut writes = Vec::new();
    for _ in 0..5 {
        writes.push(write(&nodes[0]).await);
        nodes[0].take_snapshot().await.unwrap();
    }
    archiver.stop().await;

    let archiver = Running::start(&directory, &[listeners[0].local_addr().to_string()]).await;
    archiver.reach(writes[4].0).await;
    assert_eq!(archiver.count(is_gap), 0);
    assert_restores(&directory, &writes).await;
}

#[tokio::test]
async fn idle_archive_is_complete_only_while_its_member_has_a_leader() {
    let setup = ClusterSetup::<Raft>::new("sums", 1..=3);
    let directory = setup.directory("archive");
    let cluster = setup.start(Sum::default);
    let (_listeners, addresses) = listen(&cluster.nodes()[..1]).await;
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(Index(1)).await;
    archiver.reach(write(cluster.node(1)).await.0).await;
    let reaches = |time| Loss::of(&mut Archive::open(&directory).unwrap(), Until::Time(time));
    let idle = SystemClock::new().wall();
    eventually("the idle time", async || reaches(idle)).await;

    cluster.network.isolate(1);
    write(cluster.node(2)).await;
    let missed = SystemClock::new().wall();
    // In this time, the archiver tries a barrier and writes its head.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let error = reaches(missed).unwrap_err().to_string();
    assert!(error.contains("may lack writes"), "{error}");

    // The late delivery of the missed write is no fault of the clocks.
    cluster.network.heal();
    eventually("the missed write", async || reaches(missed)).await;
}

#[tokio::test]
async fn archive_names_engine_of_cluster_after_change_of_engine() {
    let old = ClusterSetup::<Raft>::new("sums", [1]).on_files();
    let directory = old.directory("archive");
    let nodes = [old.start_node(1, Sum::default())];
    let (_listeners, _, archiver) = archive(&nodes, &directory).await;
    archiver.reach(write(&nodes[0]).await.0).await;
    nodes[0].shutdown().await;
    archiver.stop().await;
    let engine = EngineKind::of::<MultiPaxos>();
    let log = old.directory(1);
    change_member_engine(&log, &[], engine).await.unwrap();

    let new = ClusterSetup::<MultiPaxos>::new("sums", [1]).on_files();
    fs::rename(&log, new.directory(1)).unwrap();
    let nodes = [new.start_node(1, Sum::default())];
    let (_listeners, addresses) = listen(&nodes).await;
    let _archiver = Running::start(&directory, &addresses).await;
    let archived = || Archive::open(&directory).unwrap().info().engine.clone();
    eventually("the new engine", async || archived() == engine.name.0).await;
}

#[tokio::test]
async fn full_disk_with_one_expired_base_recovers_by_pruning() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]);
    let Some(disk) = SmallDisk::mount(&setup.directory("disk"), 1 << 20) else {
        return;
    };
    let directory = setup.directory("disk/archive");
    let nodes = [setup.start_node(1, Sum::default())];
    let (_listeners, addresses, archiver) = archive(&nodes, &directory).await;
    let client = admin(&addresses);
    client.noop_write(vec![0; 256 << 10].into()).await.unwrap();
    archiver.reach(write(&nodes[0]).await.0).await;
    archiver.stop().await;
    disk.leave_free(64 << 10);
    write(&nodes[0]).await;

    let config = ArchiverConfig::default().keep(Duration::from_secs(1));
    let archiver = Running::with(&directory, client, config).await;
    let is_pruned = |event: &_| matches!(event, ArchiverEvent::Pruned { .. });
    archiver.wait_for("the pruning", is_pruned).await;
    let last = write(&nodes[0]).await;
    archiver.reach(last.0).await;
    archiver.stop().await;
    checked(&directory);
    assert_restores(&directory, &[last]).await;
}

#[tokio::test]
async fn backlog_larger_than_queue_is_archived_without_gap() {
    let config = NodeConfig::default().keep_bytes(128 << 20);
    let setup = ClusterSetup::<Raft>::new("sums", [1]).config(config);
    let directory = setup.directory("archive");
    let nodes = [setup.start_node(1, Sum::default())];
    let (_listeners, addresses, archiver) = archive(&nodes, &directory).await;
    archiver.stop().await;
    let client = admin(&addresses);
    for _ in 0..160 {
        client.noop_write(vec![0; 256 << 10].into()).await.unwrap();
    }
    let last = write(&nodes[0]).await;
    let archiver = Running::start(&directory, &addresses).await;
    archiver.reach(last.0).await;
    archiver.stop().await;
    assert_eq!(checked(&directory).ranges.len(), 1);
    assert_restores(&directory, &[last]).await;
}

#[tokio::test]
async fn refusals_name_permission_and_lock() {
    let setup = ClusterSetup::<Raft>::new("sums", [1]);
    let directory = setup.directory("archive");
    let nodes = [setup.start_node(1, Sum::default())];
    let (_listeners, addresses) = listen(&nodes).await;
    let config = ArchiverConfig::default;
    let writer = AdminClient::remote("", &addresses, None);
    let refused = Running::with(&directory, writer, config()).await;
    let error = refused.error().await;
    assert!(error.to_string().contains("administer"), "{error}");

    let _first = Running::start(&directory, &addresses).await;
    let second = Archiver::open(&directory, admin(&addresses), config()).await;
    assert!(second.unwrap_err().to_string().contains("another archiver"));
}
