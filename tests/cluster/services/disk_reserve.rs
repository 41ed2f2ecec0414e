//! Copies of a state on a disk that is short of space, and restores that fail.

use std::io::Read;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};
use std::{fs, io};

use quorate::engine::Engine;
use quorate::health::ProblemKind;
use quorate::machine::{Failure, Index, SerdeSnapshot};
use quorate::{ApplyContext, Error, ReadLevel, StateMachine};
use quorate_tests::jobs::{Command, Jobs, Response};
use quorate_tests::nodes::{wait_for_warning, wait_until_stopped};
use quorate_tests::small_disk::SmallDisk;
use quorate_tests::stop;
use quorate_tests::wait::eventually;
use tokio::io::AsyncReadExt;

use super::disk::{add_all, without_node_3};
use super::site::{DiskNode, Site, numbers};

const MIB: u64 = 1 << 20;
/// The size of an export of `DiskJobs`.
const EXPORT_BYTES: u64 = 3 * MIB;

/// Puts the state directory of node `id` on a disk with a reserve of 1 MiB. The log stays on
/// another file system.
fn small_disk(site: &Site, id: u64) -> Option<SmallDisk> {
    SmallDisk::mount(&site.state_directory(id), 10 * MIB)
}

/// Returns the names of the copies in the state directory of node `id`.
fn copies(site: &Site, id: u64) -> Vec<String> {
    let mut names = site.names(id);
    names.retain(|name| name.starts_with("tmp-") || name.starts_with("received-"));
    names
}

pub(super) async fn wait_for_problem(node: &DiskNode, kind: ProblemKind, is_expected: bool) {
    eventually(kind.name(), async || {
        let report = node.health_report().await.unwrap();
        report.problem(kind).is_some() == is_expected
    })
    .await;
}

pub(crate) async fn export_without_room_is_refused_with_backoff_until_room_returns<E: Engine>() {
    let mut site = Site::new(&[1, 2, 3]);
    let Some(disks) = small_disk(&site, 1).zip(small_disk(&site, 2)) else {
        return;
    };
    let disks = <[SmallDisk; 2]>::from(disks);
    let mut nodes = without_node_3::<E>(&mut site).await;
    for (id, disk) in (1..).zip(&disks) {
        // The database becomes as large as its export.
        let padding = site.state_directory(id).join("db-1/padding");
        fs::write(padding, vec![1; EXPORT_BYTES as usize]).unwrap();
        disk.leave_free(EXPORT_BYTES - MIB / 2);
        site.probe(id).commits_per_write.store(1, SeqCst);
    }
    for node in &nodes {
        wait_for_problem(node, ProblemKind::NoRoomForCopy, true).await;
    }

    let started = Instant::now();
    nodes.push(site.start::<E>(3).await);
    eventually("a sender makes its third attempt", async || {
        (1..=2).any(|id| site.probe(id).exports.load(SeqCst) >= 3)
    })
    .await;
    // The first two backoffs last 0.5 s and 1 s.
    assert!(started.elapsed() >= Duration::from_millis(1500));
    add_all(&nodes[0], 20..25).await;
    let refusal = nodes[0].backup(tokio::io::sink()).await.unwrap_err();
    let text = refusal.to_string();
    assert!(
        text.contains("no room") && text.contains("the copy needs 30"),
        "{text}"
    );
    assert_eq!(text.matches("state-1").count(), 1, "{text}");
    assert!(!text.contains("cannot be read"), "{text}");
    assert!((1..=2).all(|id| site.probe(id).copies.load(SeqCst) == 0));

    disks.iter().for_each(SmallDisk::clear);
    assert!(numbers(&nodes[2]).await.into_iter().eq(0..25));
    for node in &nodes {
        wait_for_problem(node, ProblemKind::NoRoomForCopy, false).await;
    }
    stop(nodes).await;
}

pub(crate) async fn receiver_without_room_refuses_copy_and_reports_it<E: Engine>() {
    let mut site = Site::new(&[1, 2, 3]);
    let Some(disk) = small_disk(&site, 3) else {
        return;
    };
    let mut nodes = without_node_3::<E>(&mut site).await;
    // The copy would fit, but only into the reserve.
    disk.leave_free(EXPORT_BYTES + MIB / 2);
    nodes.push(site.start::<E>(3).await);
    wait_for_warning(&nodes[2], "no room for a copy").await;
    wait_for_problem(&nodes[2], ProblemKind::NoRoomForCopy, true).await;
    assert!(copies(&site, 3).is_empty() && !site.has_received_database(3));
    disk.clear();
    eventually("node 3 gets the copy", async || {
        site.has_received_database(3)
    })
    .await;
    assert!(numbers(&nodes[2]).await.into_iter().eq(0..20));
    stop(nodes).await;
}

pub(crate) async fn export_is_abandoned_once_only_reserve_is_left<E: Engine>() {
    let site = Site::new(&[1]);
    let Some(disk) = small_disk(&site, 1) else {
        return;
    };
    let node = site.start::<E>(1).await;
    add_all(&node, 0..5).await;
    let (to, mut from) = tokio::io::duplex(1024);
    let fill_and_read = async {
        from.read_u8().await.unwrap();
        disk.leave_free(MIB / 2);
        from.read_to_end(&mut Vec::new()).await.unwrap();
    };
    let (backup, ()) = tokio::join!(node.backup(to), fill_and_read);
    let refusal = backup.unwrap_err();
    assert!(refusal.to_string().contains("no room"), "{refusal}");
    eventually("the export is removed", async || {
        copies(&site, 1).is_empty()
    })
    .await;
    add_all(&node, 5..10).await;
    disk.leave_free(MIB / 2);
    wait_for_problem(&node, ProblemKind::DiskLow, true).await;
    node.shutdown().await;
}

/// A state machine that frees its state, and then fails to read the snapshot.
#[derive(Default)]
struct Unrestorable(Jobs);

impl StateMachine for Unrestorable {
    type Command = Command;
    type Response = Response;
    type Snapshot = SerdeSnapshot<Jobs>;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Response {
        self.0.apply(at, command)
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.snapshot()
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
        self.0.restore(&mut io::empty())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

pub(crate) async fn failed_restore_stops_node_and_serves_no_freed_state<E: Engine>() {
    let mut site = Site::new(&[1, 2, 3]);
    site.setup.config.keep_bytes_max = 0;
    let start = async |id| site.start_with::<E, _>(id, Unrestorable::default()).await;
    let nodes = [start(1).await.unwrap(), start(2).await.unwrap()];
    let third = start(3).await.unwrap();
    third.propose(Command::Add(0)).await.unwrap();
    third.shutdown().await;
    for number in 1..10 {
        nodes[0].propose(Command::Add(number)).await.unwrap();
    }
    for node in &nodes {
        node.read(|_| ()).await.unwrap();
        node.take_snapshot().await.unwrap();
    }
    let third = start(3).await.unwrap();
    wait_until_stopped(&third).await;
    let read = third.read_at(ReadLevel::AtLeast(Index::ZERO), |_| ()).await;
    assert!(matches!(read, Err(Error::Stopped { .. })), "{read:?}");
    third.shutdown().await;
    let refusal = start(3).await.map(drop).unwrap_err().to_string();
    assert!(refusal.contains("cannot be restored"), "{refusal}");
    stop(nodes).await;
}
