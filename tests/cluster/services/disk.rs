//! States on disk in a running cluster: transactions, checkpoints, sessions, reads and transfers.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Barrier};
use std::{fs, io};

use futures::future::join_all;
use quorate::disk::OnDisk;
use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::{Error, ReadLevel};
use quorate_tests::jobs::{Command, DiskJobs};
use quorate_tests::nodes::wait_for_warning;
use quorate_tests::stop;
use quorate_tests::wait::eventually;

use super::site::{DiskNode, Site, add_once, numbers, open_session};

/// Adds each number exactly once, in an entry of its own.
pub(crate) async fn add_all(node: &DiskNode, numbers: std::ops::Range<u64>) {
    let session = open_session(node).await;
    for number in numbers {
        add_once(node, session, number, number).await;
    }
}

pub(crate) async fn backlog_of_entries_shares_a_transaction<E: Engine>() {
    let site = Site::new(&[1, 2, 3]);
    let nodes = site.start_all::<E>().await;
    let probe = site.probe(3);
    numbers(&nodes[2]).await;
    probe.blocks.store(true, SeqCst);
    let before = probe.commits.load(SeqCst);
    add_all(&nodes[0], 0..40).await;
    let last = nodes[0]
        .read_barrier(ReadLevel::Linearizable)
        .await
        .unwrap();
    eventually("node 3 learns of the commit", async || {
        nodes[2].status().commit >= last
    })
    .await;
    probe.blocks.store(false, SeqCst);
    assert!(numbers(&nodes[2]).await.into_iter().eq(0..40));
    let commits = probe.commits.load(SeqCst) - before;
    assert!(commits < 20, "40 entries took {commits} transactions");
    stop(nodes).await;
}

pub(crate) async fn checkpoint_copies_nothing_and_restart_restores_nothing<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    let probe = site.probe(1);
    probe.commits_per_write.store(1, SeqCst);
    add_all(&node, 0..10).await;
    assert!(node.take_snapshot().await.unwrap() > Index(10));
    add_all(&node, 10..20).await;
    node.shutdown().await;
    let node = site.start::<E>(1).await;
    assert!(numbers(&node).await.into_iter().eq(0..20));
    assert_eq!(
        (probe.commands.load(SeqCst), probe.exports.load(SeqCst)),
        (20, 0)
    );
    assert_eq!(site.names(1), ["db-1"]);
    node.shutdown().await;
}

pub(crate) async fn session_after_restart_keeps_its_responses<E: Engine>() {
    for writes_commits in [false, true] {
        let site = Site::new(&[1]);
        site.probe(1)
            .commits_per_write
            .store(usize::from(writes_commits), SeqCst);
        let mut node = site.start::<E>(1).await;
        let session = open_session(&node).await;
        for number in 0..6 {
            add_once(&node, session, number, number).await;
            if number == 2 {
                node.take_snapshot().await.unwrap();
            }
            node.shutdown().await;
            node = site.start::<E>(1).await;
            assert_eq!(
                add_once(&node, session, number, number).await,
                number as usize + 1
            );
        }
        assert!(numbers(&node).await.into_iter().eq(0..6));
        node.shutdown().await;
    }
}

pub(crate) async fn session_journal_under_many_commands_stays_small<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    let sessions = join_all((0..100).map(|_| open_session(&node))).await;
    for sequence in 0..60 {
        join_all(
            sessions
                .iter()
                .map(|session| add_once(&node, *session, sequence, 0)),
        )
        .await;
    }
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    let state = site.state(1);
    let record = |key| {
        quorate::disk::DiskStateMachine::record(&*state, key)
            .unwrap()
            .unwrap_or_default()
    };
    let bytes: usize = (0..10_000).map(|key| record(key).len()).sum();
    assert!(
        bytes < 100 << 10,
        "the records of 6,000 commands take {bytes} bytes"
    );
    let node = site.start_with::<E, _>(1, state).await.unwrap();
    join_all(
        sessions
            .iter()
            .map(|session| add_once(&node, *session, 59, 0)),
    )
    .await;
    assert_eq!(numbers(&node).await.len(), 6000);
    node.shutdown().await;
}

pub(crate) async fn reads_run_beside_apply_and_each_other<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    let probe = site.probe(1);
    add_all(&node, 0..1).await;
    // Two reads and this test meet twice, and a write completes in between.
    let barrier = Arc::new(Barrier::new(3));
    let meet = |times| {
        let barrier = barrier.clone();
        move || (0..times).for_each(|_| _ = barrier.wait())
    };
    let reads = [meet(2), meet(2)].map(|meet| node.read(move |_| meet()));
    tokio::task::spawn_blocking(meet(1)).await.unwrap();
    add_all(&node, 1..2).await;
    tokio::task::spawn_blocking(meet(1)).await.unwrap();
    assert_eq!(join_all(reads).await, [Ok(()), Ok(())]);

    probe.blocks.store(true, SeqCst);
    let write = node.propose(Command::Add(2));
    eventually("the command blocks", async || probe.is_blocked.load(SeqCst)).await;
    assert_eq!(
        node.query(ReadLevel::AtLeast(Index::ZERO), ()).await,
        Ok(vec![0, 1])
    );
    probe.blocks.store(false, SeqCst);
    assert_eq!(write.await.unwrap().0, 3);
    node.shutdown().await;
}

pub(crate) async fn database_error_stops_node_and_keeps_its_type<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    site.probe(1).fails_commands.store(true, SeqCst);
    assert!(
        node.propose(Command::Add(1))
            .await
            .unwrap_err()
            .may_have_happened()
    );
    let Err(Error::Stopped { cause }) = node.run_until(std::future::pending::<()>()).await else {
        panic!()
    };
    assert!(
        cause
            .to_string()
            .contains("could not be applied: no storage space"),
        "{cause}"
    );
    let error = node.database_error().unwrap();
    assert_eq!(
        error.downcast_ref().map(io::Error::kind),
        Some(io::ErrorKind::StorageFull)
    );
    node.shutdown().await;
    site.probe(1).fails_commands.store(false, SeqCst);
    let node = site.start::<E>(1).await;
    assert_eq!(numbers(&node).await, [1]);
    node.shutdown().await;
}

/// Starts three nodes, and compacts the logs of nodes 1 and 2 while node 3 is stopped. Returns the
/// two running nodes.
pub(crate) async fn without_node_3<E: Engine>(site: &mut Site) -> Vec<DiskNode> {
    site.setup.config.keep_bytes_max = 0;
    let mut nodes = site.start_all::<E>().await;
    add_all(&nodes[2], 0..5).await;
    stop(nodes.pop()).await;
    add_all(&nodes[0], 5..20).await;
    // Both nodes catch up first. Node 2 would otherwise need a copy after node 1's compaction.
    for node in &nodes {
        numbers(node).await;
    }
    for node in &nodes {
        node.take_snapshot().await.unwrap();
    }
    nodes
}

pub(crate) async fn lagging_member_gets_files_and_keeps_no_copy<E: Engine>() {
    let mut site = Site::new(&[1, 2, 3]);
    let mut nodes = without_node_3::<E>(&mut site).await;
    let session = open_session(&nodes[0]).await;
    add_once(&nodes[0], session, 0, 20).await;
    nodes.push(site.start::<E>(3).await);
    numbers(&nodes[2]).await;
    assert_eq!(add_once(&nodes[2], session, 0, 20).await, 21);
    assert!(numbers(&nodes[2]).await.into_iter().eq(0..21));
    assert!(
        site.has_received_database(3),
        "the files were not moved into place"
    );
    eventually("the copies are removed", async || {
        (1..=3).all(|id| site.names(id).len() <= 1)
    })
    .await;
    let snapshots = fs::read_dir(site.setup.directory(3).join("snapshots")).unwrap();
    assert!(
        snapshots
            .map(|file| file.unwrap().metadata().unwrap().len())
            .sum::<u64>()
            < 64 << 10
    );
    stop(nodes).await;
}

pub(crate) async fn install_interrupted_completes_at_next_start<E: Engine>() {
    let mut site = Site::new(&[1, 2, 3]);
    let nodes = without_node_3::<E>(&mut site).await;
    let state = site.state(3);
    site.probe(3).fails_opens.store(true, SeqCst);
    let node = site.start_with::<E, _>(3, state).await.unwrap();
    let stopped = node
        .run_until(std::future::pending::<()>())
        .await
        .unwrap_err();
    assert!(
        stopped.to_string().contains("cannot be opened"),
        "{stopped}"
    );
    node.shutdown().await;
    stop(nodes).await;
    site.probe(3).fails_opens.store(false, SeqCst);
    let node = site.start::<E>(3).await;
    assert!(
        node.query(ReadLevel::AtLeast(Index::ZERO), ())
            .await
            .unwrap()
            .into_iter()
            .eq(0..20)
    );
    node.shutdown().await;
}

/// Starts node `id` with an initial database that has these numbers.
async fn start_from<E: Engine>(site: &Site, id: u64, numbers: &[u64]) -> DiskNode {
    let initial = site.setup.directory(format!("initial-{id}"));
    <DiskJobs>::create(&initial, numbers).unwrap();
    let state =
        OnDisk::open_with_initial(site.state_directory(id), initial, site.opener(id)).unwrap();
    site.start_with::<E, _>(id, state).await.unwrap()
}

pub(crate) async fn initial_database_reaches_a_new_member<E: Engine>() {
    let site = Site::new(&[1]);
    start_from::<E>(&site, 1, &[0, 1]).await.shutdown().await;
    let nodes = [site.start::<E>(1).await, site.start::<E>(2).await];
    add_all(&nodes[0], 2..3).await;
    nodes[0].add_learner(2, "").await.unwrap();
    nodes[0].promote(2).await.unwrap();
    assert_eq!(numbers(&nodes[1]).await, [0, 1, 2]);
    stop(nodes).await;
}

pub(crate) async fn initial_files_changed_after_first_command_are_ignored<E: Engine>() {
    let site = Site::new(&[1]);
    let node = start_from::<E>(&site, 1, &[0]).await;
    add_all(&node, 1..2).await;
    node.shutdown().await;
    let node = start_from::<E>(&site, 1, &[9]).await;
    assert_eq!(numbers(&node).await, [0, 1]);
    node.shutdown().await;
}

#[test]
fn initial_files_deleted_before_first_command_keep_database() {
    let site = Site::new(&[1]);
    let initial = site.setup.directory("initial");
    let open = || OnDisk::open_with_initial(site.state_directory(1), &initial, site.opener(1));
    assert!(
        open()
            .unwrap_err()
            .to_string()
            .contains("cannot be the initial database")
    );
    <DiskJobs>::create(&initial, &[7]).unwrap();
    drop(open().unwrap());
    fs::remove_file(initial.join("jobs.json")).unwrap();
    assert_eq!(open().unwrap().jobs().numbers, [7]);
}

pub(crate) async fn initial_databases_that_differ_prevent_the_bootstrap<E: Engine>() {
    let site = Site::new(&[1, 2, 3]);
    let mut nodes = vec![
        start_from::<E>(&site, 1, &[7]).await,
        start_from::<E>(&site, 2, &[7]).await,
    ];
    for wrong in [None, Some(8)] {
        let node = match wrong {
            Some(number) => start_from::<E>(&site, 3, &[number]).await,
            None => site.start::<E>(3).await,
        };
        wait_for_warning(&node, "another state").await;
        node.shutdown().await;
    }
    nodes.push(start_from::<E>(&site, 3, &[7]).await);
    assert_eq!(numbers(&nodes[2]).await, [7]);
    stop(nodes).await;
}
