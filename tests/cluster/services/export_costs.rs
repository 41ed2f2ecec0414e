//! Exports of a service that does not state their cost, on a disk that is more than half full.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use quorate::engine::Engine;
use quorate::health::ProblemKind;
use quorate_tests::jobs::Command;
use quorate_tests::small_disk::SmallDisk;
use quorate_tests::wait::{eventually, eventually_blocking};
use tokio::io::sink;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::disk::add_all;
use super::disk_reserve::wait_for_problem;
use super::site::{DiskNode, Site, numbers};

const MIB: usize = 1 << 20;

/// Starts a node whose database takes 6 MiB of a disk of 10 MiB, with a reserve of 1 MiB. Its
/// export calls `pad` with the large file of the database, and the directory of the copy.
async fn start<E: Engine>(
    site: &Site,
    pad: impl Fn(&Path, &Path) -> io::Result<()> + Send + Sync + 'static,
) -> Option<(DiskNode, SmallDisk)> {
    let disk = SmallDisk::mount(&site.state_directory(1), 10 << 20)?;
    let large = site.state_directory(1).join("db-1/padding");
    let node = site.start::<E>(1).await;
    fs::write(&large, vec![1; 6 * MIB]).unwrap();
    let probe = site.probe(1);
    probe.commits_per_write.store(1, SeqCst);
    probe
        .uncancellable_padding
        .get_or_init(|| Box::new(move |directory| pad(&large, directory)));
    add_all(&node, 0..5).await;
    Some((node, disk))
}

async fn assert_backup_is_refused(node: &DiskNode) {
    let refusal = node.backup(sink()).await.unwrap_err().to_string();
    assert!(refusal.contains("no room"), "{refusal}");
}

pub(crate) async fn linking_export_succeeds_and_ends_the_warning<E: Engine>() {
    let site = Site::new(&[1]);
    let link = |large: &Path, copy: &Path| fs::hard_link(large, copy.join("padding"));
    let Some((node, _disk)) = start::<E>(&site, link).await else {
        return;
    };
    wait_for_problem(&node, ProblemKind::NoRoomForCopy, true).await;
    for _ in 0..2 {
        assert!(node.backup(sink()).await.unwrap().state_bytes > 6 << 20);
    }
    wait_for_problem(&node, ProblemKind::NoRoomForCopy, false).await;
    node.shutdown().await;
}

pub(crate) async fn copying_export_is_removed_at_reserve_and_not_repeated<E: Engine>() {
    let site = Site::new(&[1]);
    let link_and_copy = |large: &Path, copy: &Path| {
        fs::hard_link(large, copy.join("link"))?;
        fs::write(copy.join("first"), vec![1; 7 * MIB / 2])?;
        eventually_blocking("the copy is removed", || !copy.exists());
        fs::write(copy.join("second"), vec![1; 3 * MIB])
    };
    let Some((node, _disk)) = start::<E>(&site, link_and_copy).await else {
        return;
    };
    assert_backup_is_refused(&node).await;
    assert_backup_is_refused(&node).await;
    node.shutdown().await;
    let node = site.start::<E>(1).await;
    assert_backup_is_refused(&node).await;
    assert_eq!(site.probe(1).copies.load(SeqCst), 1);
    let large = fs::read(site.state_directory(1).join("db-1/padding")).unwrap();
    assert!(large == vec![1; 6 * MIB], "the linked file has changed");
    node.shutdown().await;
}

pub(crate) async fn export_that_fills_disk_delays_commits_and_stops_no_node<E: Engine>() {
    let site = Site::new(&[1]);
    let steps = Arc::new(Barrier::new(2));
    let export_steps = steps.clone();
    let fill = move |_: &Path, copy: &Path| {
        let mut file = File::create(copy.join("padding"))?;
        let written = file.write_all(&vec![1; 6 * MIB]);
        export_steps.wait();
        export_steps.wait();
        written
    };
    let Some((node, _disk)) = start::<E>(&site, fill).await else {
        return;
    };
    let step = async || {
        let steps = steps.clone();
        spawn_blocking(move || steps.wait()).await.unwrap();
    };
    let write_while_full = async {
        step().await;
        let commits = site.probe(1).commands.load(SeqCst);
        let mut write = Box::pin(node.propose(Command::Add(5)));
        let early = timeout(Duration::from_millis(300), &mut write).await;
        let has_waited = early.is_err() && site.probe(1).commands.load(SeqCst) == commits;
        step().await;
        assert!(has_waited, "{early:?}");
        write.await.unwrap();
    };
    tokio::join!(assert_backup_is_refused(&node), write_while_full);
    assert!(numbers(&node).await.into_iter().eq(0..6));
    node.shutdown().await;
}

pub(crate) async fn shutdown_ends_uncancellable_export_at_its_next_file<E: Engine>() {
    let site = Site::new(&[1]);
    let endless = |_: &Path, copy: &Path| {
        let is_removed = || fs::write(copy.join("padding"), []).is_err();
        eventually_blocking("the copy is removed", is_removed);
        Ok(())
    };
    let Some((node, _disk)) = start::<E>(&site, endless).await else {
        return;
    };
    let stop = async {
        let has_begun = async || site.probe(1).copies.load(SeqCst) == 1;
        eventually("the export begins", has_begun).await;
        timeout(Duration::from_secs(15), node.shutdown()).await
    };
    let (backup, stopped) = tokio::join!(node.backup(sink()), stop);
    assert!(backup.is_err() && stopped.is_ok());
}
