//! States on disk across backups, recoveries, migrations and operators' mistakes.

use std::fs;
use std::io::Cursor;
use std::path::Path;

use quorate::admin::{NewCluster, UnsafeRecovery};
use quorate::backup::restore_backup;
use quorate::config::FileLogConfig;
use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskStateMachine, Export, OnDisk};
use quorate::engine::Engine;
use quorate::{FileLog, NodeId};
use quorate_consensus_api::{Index, Membership};
use quorate_node::OpenBackup;
use quorate_node::internal::{NewLog, OpenBackupInternals, RecoveryInternals, Restore, Until};
use quorate_node::low_level::Applier;
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::nodes::wait_for_warning;
use quorate_tests::wait::eventually;
use quorate_tests::{copy_directory, stop};

use super::disk::add_all;
use super::site::{Site, add_once, numbers, open_session};

/// Returns the site and the description of a new cluster of three nodes.
fn new_cluster() -> (Site, NewCluster) {
    let mut site = Site::new(&[1, 2, 3]);
    site.setup.name = "new";
    (
        site,
        NewCluster {
            name: "new".to_owned(),
            members: [1, 2, 3].map(NodeId).to_vec(),
        },
    )
}

/// Asserts that the cluster at `site` has the numbers below 10, and keeps further numbers across a
/// restart.
async fn assert_continues<E: Engine>(site: &Site) {
    for round in 10..12 {
        let nodes = site.start_all::<E>().await;
        add_all(&nodes[0], round..round + 1).await;
        for node in &nodes {
            assert!(numbers(node).await.into_iter().eq(0..=round));
        }
        stop(nodes).await;
    }
}

pub(crate) async fn backup_restores_data_and_sessions<E: Engine>() {
    let old = Site::new(&[1]);
    let node = old.start::<E>(1).await;
    let mut backup = Vec::new();
    add_all(&node, 0..9).await;
    let session = open_session(&node).await;
    add_once(&node, session, 0, 9).await;
    node.backup(&mut backup).await.unwrap();
    node.shutdown().await;
    let (site, new) = new_cluster();
    for id in 1..=3 {
        let to = (NodeId(id), site.setup.log(id));
        restore_backup::<E, _>(
            "jobs",
            Cursor::new(backup.clone()),
            &new,
            to,
            site.state(id),
        )
        .await
        .unwrap();
    }
    let again = restore_backup::<E, _>(
        "jobs",
        Cursor::new(backup),
        &new,
        (NodeId(1), site.setup.log(4)),
        site.state(1),
    );
    assert!(
        again
            .await
            .unwrap_err()
            .to_string()
            .contains("a state of its own")
    );
    let nodes = site.start_all::<E>().await;
    assert_eq!(add_once(&nodes[1], session, 0, 9).await, 10);
    stop(nodes).await;
    assert_continues::<E>(&site).await;
}

pub(crate) async fn restore_beside_damaged_database_replaces_database<E: Engine>() {
    let old = Site::new(&[1]);
    let node = old.start::<E>(1).await;
    let mut backup = Vec::new();
    add_all(&node, 0..10).await;
    node.backup(&mut backup).await.unwrap();
    node.shutdown().await;
    let (site, new) = new_cluster();
    for id in 1..=3 {
        copy_directory(&old.state_directory(1), &site.state_directory(id));
        let name = site
            .names(id)
            .into_iter()
            .find(|name| name.starts_with("db-"))
            .unwrap();
        let file = site.state_directory(id).join(name).join("jobs.json");
        fs::write(
            &file,
            fs::read_to_string(&file)
                .unwrap()
                .replacen("[0,1,", "[0,99,", 1),
        )
        .unwrap();
        let opened = OpenBackup::open(Cursor::new(backup.clone())).await.unwrap();
        let new_log = NewLog::new(&new, NodeId(id), E::NAME).unwrap();
        let restore = Restore::new(opened.history(), Until::End, new_log).unwrap();
        let log = site.setup.log(id);
        let restoring = tokio::task::spawn_blocking(|| restore.defer(log));
        restoring.await.unwrap().unwrap();
    }
    assert_continues::<E>(&site).await;
}

pub(crate) async fn unsafe_recovery_from_copy_of_database_keeps_data<E: Engine>() {
    let old = Site::new(&[1]);
    let node = old.start::<E>(1).await;
    add_all(&node, 0..5).await;
    node.take_snapshot().await.unwrap();
    add_all(&node, 5..10).await;
    node.shutdown().await;
    let ((site, new), survivor) = (
        new_cluster(),
        UnsafeRecovery::<E, _>::open("jobs", 1, old.setup.log(1))
            .await
            .unwrap(),
    );
    for id in 1..=3 {
        copy_directory(&old.state_directory(1), &site.state_directory(id));
        survivor
            .unsafe_bootstrap(
                &new,
                (NodeId(id), site.setup.log(id)),
                survivor.store(),
                site.state(id),
            )
            .await
            .unwrap();
    }
    drop(survivor);
    let refused = old
        .start_with::<E, _>(1, site.state(1))
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("for a new cluster"), "{refused}");
    assert_continues::<E>(&site).await;
}

/// A state machine that stores the version of each batch would migrate again after a batch with an
/// older version.
pub(crate) async fn installed_copy_gets_version_of_its_content<E: Engine>() {
    let old = Site::new(&[1]).with_version(1);
    let node = old.start::<E>(1).await;
    let mut backup = Vec::new();
    eventually("the version is agreed", async || {
        node.propose(Command::Pop).await.is_ok()
    })
    .await;
    node.backup(&mut backup).await.unwrap();
    node.shutdown().await;
    let (site, new) = new_cluster();
    let site = site.with_version(1);
    let to = (NodeId(1), site.setup.log(1));
    let state = site.state(1);
    site.probe(1).batch_versions.lock().unwrap().clear();
    restore_backup::<E, _>("jobs", Cursor::new(backup), &new, to, state)
        .await
        .unwrap();
    assert_eq!(*site.probe(1).batch_versions.lock().unwrap(), [1]);
}

pub(crate) async fn unsafe_recovery_keeps_entries_that_only_database_has<E: Engine>() {
    let old = Site::new(&[1]);
    let node = old.start::<E>(1).await;
    add_all(&node, 0..5).await;
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    copy_directory(&old.setup.directory(1), &old.setup.directory("short"));
    let node = old.start::<E>(1).await;
    add_all(&node, 5..10).await;
    let applied = node.take_snapshot().await.unwrap();
    node.shutdown().await;
    for is_deferred in [false, true] {
        let config = FileLogConfig::default().files_renumbered(true);
        let log = FileLog::open_with_config(old.setup.directory("short"), config).unwrap();
        let ((site, new), survivor) = (
            new_cluster(),
            UnsafeRecovery::<E, _>::open("jobs", 1, log).await.unwrap(),
        );
        assert!(survivor.last() < applied);
        for id in 1..=3 {
            copy_directory(&old.state_directory(1), &site.state_directory(id));
            let to = (NodeId(id), site.setup.log(id));
            if is_deferred {
                survivor
                    .unsafe_bootstrap_deferred(&new, to, survivor.store())
                    .await
                    .unwrap();
            } else {
                survivor
                    .unsafe_bootstrap(&new, to, survivor.store(), site.state(id))
                    .await
                    .unwrap();
            }
        }
        // A stop before the bootstrap must not lose the position of the database.
        site.start::<E>(1).await.shutdown().await;
        assert_continues::<E>(&site).await;
    }
}

pub(crate) async fn database_lost_or_older_than_checkpoint_comes_from_peer<E: Engine>() {
    let site = Site::new(&[1, 2, 3]);
    let mut nodes = site.start_all::<E>().await;
    let older = site.setup.directory("older");
    add_all(&nodes[2], 0..5).await;
    nodes[2].take_snapshot().await.unwrap();
    copy_directory(&site.state_directory(3), &older);
    for (count, replacement) in [(10, Some(&older)), (15, None)] {
        add_all(&nodes[2], count - 5..count).await;
        nodes[2].take_snapshot().await.unwrap();
        stop(nodes.pop()).await;
        fs::remove_dir_all(site.state_directory(3)).unwrap();
        replacement.inspect(|older| copy_directory(older, &site.state_directory(3)));
        nodes.push(site.start::<E>(3).await);
        wait_for_warning(&nodes[2], "before its checkpoint").await;
        assert!(numbers(&nodes[2]).await.into_iter().eq(0..count));
    }
    stop(nodes).await;
}

pub(crate) async fn database_whose_files_are_lost_is_set_aside_and_fetched<E: Engine>() {
    let site = Site::new(&[1, 2, 3]);
    let mut nodes = site.start_all::<E>().await;
    add_all(&nodes[2], 0..5).await;
    nodes[2].take_snapshot().await.unwrap();
    stop(nodes.pop()).await;
    let database = site.state_directory(3).join(&site.names(3)[0]);
    fs::rename(database.join("jobs.json"), database.join("renamed")).unwrap();
    nodes.push(site.start::<E>(3).await);
    assert!(numbers(&nodes[2]).await.into_iter().eq(0..5));
    assert!(site.state_directory(3).join("set-aside-1/renamed").exists());
    stop(nodes).await;
}

pub(crate) async fn service_in_memory_moves_to_disk_by_import<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site
        .start_with::<E, Jobs>(1, Jobs::default())
        .await
        .unwrap();
    let session = open_session(&node).await;
    for number in 0..10 {
        add_once(&node, session, number, number).await;
        if number == 8 {
            node.take_snapshot().await.unwrap();
        }
    }
    node.shutdown().await;
    let node = site.start::<E>(1).await;
    assert_eq!(add_once(&node, session, 8, 8).await, 9);
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    let refused = site
        .start_with::<E, Jobs>(1, Jobs::default())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("the snapshot holds a database"),
        "{refused}"
    );
    assert_continues::<E>(&site).await;
}

#[test]
fn snapshot_in_memory_at_index_zero_is_imported() {
    let initial: Jobs = Jobs {
        numbers: vec![7, 8],
        ..Jobs::default()
    };
    let point = Applier::new(initial, Membership::default())
        .snapshot()
        .unwrap();
    let mark = point.mark.clone();
    assert_eq!(mark.index, Index::ZERO);
    let mut bytes = Vec::new();
    point.write_to(&mut bytes).unwrap();

    let site = Site::new(&[1]);
    let mut applier = Applier::open(site.state(1), Membership::default()).unwrap();
    applier.restore(mark, &mut bytes.as_slice()).unwrap();
    assert_eq!(applier.machine().jobs().numbers, [7, 8]);
}

pub(crate) async fn database_lost_or_foreign_is_refused_with_remedy<E: Engine>() {
    let [site, other] = [Site::new(&[1]), Site::new(&[1])];
    for site in [&site, &other] {
        let node = site.start::<E>(1).await;
        add_all(&node, 0..3).await;
        node.take_snapshot().await.unwrap();
        node.shutdown().await;
    }
    for (state, problem) in [
        (other.state(1), "belongs to cluster ID"),
        (site.state(2), "lacks entries"),
    ] {
        let refused = site
            .start_with::<E, _>(1, state)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains(problem) && refused.contains("add it again"),
            "{refused}"
        );
    }
    fs::remove_dir_all(site.setup.directory(1)).unwrap();
    let refused = site
        .start_with::<E, _>(1, site.state(1))
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("the log ends at 0"), "{refused}");
}

#[test]
fn open_directory_in_use_or_with_foreign_files_fails() {
    let site = Site::new(&[1]);
    let error = |directory: &Path| {
        OnDisk::open(directory, site.opener(1))
            .unwrap_err()
            .to_string()
    };
    let _state = site.state(1);
    assert!(error(&site.state_directory(1)).contains("in use"));
    assert!(error(site.setup.root()).contains("open_with_initial"));
}

#[test]
fn open_database_that_drops_records_fails() {
    struct Forgetful;

    impl DiskStateMachine for Forgetful {
        type Command = ();
        type Response = ();

        fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
            batch.apply(|_, ()| Ok(())).map(drop)
        }

        fn record(&self, _: u32) -> Result<Option<Vec<u8>>, DiskError> {
            Ok(None)
        }

        fn flush(&self) -> Result<(), DiskError> {
            Ok(())
        }

        fn export(&self) -> Result<Export, DiskError> {
            Err("no export".into())
        }

        fn digest_view(&self) -> Result<DigestView, DiskError> {
            Ok(DigestView::new(|_| Ok(())))
        }
    }

    let error = OnDisk::open(tempfile::tempdir().unwrap(), |_| Ok(Forgetful))
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("must store and commit each record"),
        "{error}"
    );
}
