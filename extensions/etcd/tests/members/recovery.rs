//! Tests of members that start after a lost majority, on a copied data directory, or on a damaged
//! log. `QUORATE_ENGINE` selects the engine.

use std::fs;
use std::process::Command;

use quorate_tests::engines;

use super::processes::EtcdCluster;

/// Replaces a member's data directory by a copy.
fn replace_by_copy(cluster: &EtcdCluster, id: u64) {
    let data = cluster.data(id);
    let copy = cluster.data(id).with_extension("copy");
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&data, &copy])
            .status()
            .unwrap()
            .success()
    );
    fs::remove_dir_all(&data).unwrap();
    fs::rename(copy, data).unwrap();
}

/// Loses members 2 and 3, and forces a new cluster on member 1.
async fn force_new_cluster() -> EtcdCluster {
    let mut cluster = EtcdCluster::start(&engines::requested()).await;
    let revision = cluster.put(1, "key".to_owned()).await;
    let (_, member_id) = cluster.identity(1).await;
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.flags = vec!["--force-new-cluster"];
    cluster.start_member(1, "new").await;
    assert_eq!(
        cluster
            .value(1, "key".to_owned())
            .await
            .unwrap()
            .mod_revision,
        revision
    );
    let members = cluster.list(1).await.members;
    assert_eq!(
        members
            .iter()
            .map(|member| (member.id, &*member.name))
            .collect::<Vec<_>>(),
        [(member_id, "n1")]
    );
    assert!(cluster.put(1, "later".to_owned()).await > revision + 1000);
    cluster.flags.clear();
    cluster
}

#[tokio::test]
async fn forced_cluster_refuses_old_member_grows_and_ignores_kept_flag() {
    let mut cluster = force_new_cluster().await;
    cluster.spawn_until_logged(2, "new", "belongs to the cluster");
    cluster.kill(2);
    fs::remove_dir_all(cluster.data(2)).unwrap();
    cluster.add(1, 2).await;
    cluster.start_member(2, "existing").await;
    cluster.wait_for_voters(1, 2).await;

    cluster.kill(1);
    cluster.flags = vec!["--force-new-cluster"];
    cluster.spawn_until_logged(1, "new", "--force-new-cluster is ignored");
    cluster.wait_for_voters(1, 2).await;
    assert!(cluster.value(2, "later".to_owned()).await.is_some());

    // A copy of the directory is a backup, whatever flags the member had.
    (1..=2).for_each(|id| cluster.kill(id));
    replace_by_copy(&cluster, 1);
    cluster.start_member(1, "new").await;
    cluster.wait_for_voters(1, 1).await;
    assert!(cluster.value(1, "later".to_owned()).await.is_some());
}

#[tokio::test]
async fn copied_directory_starts_only_with_flag() {
    let mut cluster = EtcdCluster::start(&engines::requested()).await;
    cluster.put(1, "key".to_owned()).await;
    cluster.kill(3);
    replace_by_copy(&cluster, 3);
    let flag = flag_of_refusal(&mut cluster).await;
    for flags in [vec![flag, "--rejoin-if-damaged"], vec![flag], vec![]] {
        cluster.flags = flags;
        cluster.start_member(3, "new").await;
        assert!(cluster.value(3, "key".to_owned()).await.is_some());
        cluster.kill(3);
    }
    replace_by_copy(&cluster, 3);
    cluster.flags = vec![flag];
    assert_ne!(flag_of_refusal(&mut cluster).await, flag);
}

/// Starts member 3, which must refuse its directory. Returns the flag that the refusal names.
async fn flag_of_refusal(cluster: &mut EtcdCluster) -> &'static str {
    const FLAG: &str = "--accept-moved-data=";
    let line = cluster.spawn_until_logged(3, "new", FLAG);
    assert_eq!(cluster.exit_code(3).await, Some(1));
    let (_, copy) = line.split_once(FLAG).unwrap();
    format!("{FLAG}{}", &copy[..8]).leak()
}

#[tokio::test]
async fn damaged_member_of_changed_cluster_rejoins_only_with_flag() {
    let mut cluster = EtcdCluster::start(&engines::requested()).await;
    cluster.put(1, "key".to_owned()).await;
    cluster.add(1, 4).await;
    cluster.start_member(4, "existing").await;
    // An initial member, and an added member.
    for id in [1, 4] {
        cluster.wait_for_voters(id, 4).await;
        let identity = cluster.identity(id).await;
        cluster.kill(id);
        let files = fs::read_dir(cluster.data(id).join("log"))
            .unwrap()
            .map(|file| file.unwrap().path());
        for segment in
            files.filter(|file| file.extension().is_some_and(|extension| extension == "wal"))
        {
            fs::write(segment, [7; 8192]).unwrap();
        }
        cluster.flags.clear();
        cluster.spawn_until_logged(id, "new", "--rejoin-if-damaged");
        assert_eq!(cluster.exit_code(id).await, Some(1));
        cluster.flags = vec!["--rejoin-if-damaged"];
        cluster.start_member(id, "new").await;
        assert!(cluster.value(id, "key".to_owned()).await.is_some());
        assert_eq!(cluster.identity(id).await, identity);
    }
    cluster.wait_for_voters(2, 4).await;
}

#[tokio::test]
async fn forced_cluster_with_wal_directory_keeps_data_there() {
    let disk = tempfile::tempdir().unwrap();
    let mut cluster = EtcdCluster::start(&engines::requested()).await;
    cluster.put(1, "key".to_owned()).await;
    (1..=3).for_each(|id| cluster.kill(id));
    assert!(
        Command::new("mv")
            .arg(cluster.data(1).join("log"))
            .arg(disk.path())
            .status()
            .unwrap()
            .success()
    );
    cluster.flags = vec![
        "--force-new-cluster",
        format!("--wal-dir={}", disk.path().display()).leak(),
    ];
    cluster.start_member(1, "new").await;
    assert!(cluster.value(1, "key".to_owned()).await.is_some());
    assert!(disk.path().join("log.old").exists() && !cluster.data(1).join("log").exists());
}
