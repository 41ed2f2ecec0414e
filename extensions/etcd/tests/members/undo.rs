//! Tests that undo a delete, as the manual's runbook does.

use std::path::Path;
use std::process::Command;

use quorate_etcd::wire::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, PutRequest, PutResponse,
};
use quorate_tests::process::output_of;
use quorate_tests::programs::operator_tool;
use quorate_tests::wait::eventually;

use super::processes::{EtcdCluster, PROGRAM};

const LEASE: i64 = 7;
/// The number under which the archiver's process is kept.
const ARCHIVER: u64 = 9;

/// Writes keys, and deletes them as `etcdctl del --prefix app/` does. Returns the revision of the
/// key `app/a`, and the revision of a later write.
async fn make_mistake(cluster: &EtcdCluster) -> (i64, i64) {
    let revision = cluster.put(1, "app/a".to_owned()).await;
    let grant = LeaseGrantRequest {
        ttl: 600,
        id: LEASE,
    };
    let granted = cluster.call::<_, LeaseGrantResponse>(1, "Lease/LeaseGrant", grant);
    granted.await.unwrap();
    let put = PutRequest {
        key: "app/leased".into(),
        lease: LEASE,
        ..PutRequest::default()
    };
    let put = cluster.call::<_, PutResponse>(1, "KV/Put", put);
    put.await.unwrap();
    let delete = DeleteRangeRequest {
        key: "app/".into(),
        range_end: "app0".into(),
        prev_kv: false,
    };
    let deleted = cluster.call::<_, DeleteRangeResponse>(1, "KV/DeleteRange", delete);
    deleted.await.unwrap();
    (revision, cluster.put(1, "later".to_owned()).await)
}

/// Returns the flag `--until` for the position of the delete, once `source` has it.
async fn find_mistake(source: &Path) -> &'static str {
    let line = eventually("the delete", async || {
        let listed = output_of(Command::new(PROGRAM).arg("replay").arg(source))?;
        let line = listed.lines().find(|line| line.contains("Delete"));
        line.map(str::to_owned).ok_or(listed.clone())
    })
    .await;
    assert!(line.contains("app/"), "{line}");
    format!("--until={}", line.split(' ').next().unwrap()).leak()
}

/// Restores three members with these flags, and checks that only the delete and later writes are
/// gone.
async fn restore(
    old: &EtcdCluster,
    source: &Path,
    flags: Vec<&'static str>,
    revision: i64,
) -> EtcdCluster {
    let mut new = EtcdCluster::new("raft");
    for id in 1..=3 {
        new.flags.clone_from(&flags);
        new.restore(id, source).unwrap();
        new.flags.clear();
        new.spawn(id, "new");
    }
    new.token.clone_from(&old.token);
    if old.token.is_some() {
        let put = new.call::<_, PutResponse>(
            1,
            "KV/Put",
            PutRequest {
                key: "a".into(),
                ..PutRequest::default()
            },
        );
        assert_eq!(put.await.unwrap_err().code(), tonic::Code::Unauthenticated);
        new.log_in().await;
    }
    let kept = new.value(2, "app/a".to_owned()).await.unwrap();
    assert_eq!(kept.mod_revision, revision);
    assert_eq!(new.value(2, "later".to_owned()).await, None);
    assert!(new.value(3, "app/leased".to_owned()).await.is_some());
    let revoke = LeaseRevokeRequest { id: LEASE };
    let revoked = new.call::<_, LeaseRevokeResponse>(3, "Lease/LeaseRevoke", revoke);
    revoked.await.unwrap();
    assert_eq!(new.value(1, "app/leased".to_owned()).await, None);
    new
}

#[tokio::test]
async fn delete_of_prefix_is_undone_from_archive() {
    let mut old = EtcdCluster::new("raft");
    (2..=3).for_each(|id| old.spawn(id, "new"));
    let address = old.address(1, "operator");
    old.flags = vec![&*format!("--listen-operator-address={address}").leak()];
    old.spawn_until_logged(1, "new", "give --operator-secret-file");
    let secret = old.write_file("operator.secret", "the secret of the operators");
    old.flags
        .push(format!("--operator-secret-file={}", secret.display()).leak());
    old.start_member(1, "new").await;
    let arguments = "--secret-file operator.secret --endpoint {host}:{operator} archive archive";
    let mut archiver = old.command_for(1, operator_tool(), arguments);
    old.launch(ARCHIVER, &mut archiver);
    let archive = old.path("archive");
    eventually("the first base", async || {
        output_of(Command::new(PROGRAM).arg("replay").arg(&archive))
    })
    .await;
    let (revision, newest) = make_mistake(&old).await;
    let until = find_mistake(&archive).await;
    let mut since_yesterday = Command::new(PROGRAM);
    since_yesterday.arg("replay").arg(&archive);
    let listed = output_of(since_yesterday.arg("--from=1d ago")).unwrap();
    assert!(listed.contains("Delete"), "{listed}");
    let arguments = "--secret-file operator.secret --endpoint {host}:{operator} backup backup";
    output_of(&mut old.command_for(1, operator_tool(), arguments)).unwrap();
    old.kill_all();
    EtcdCluster::new("raft")
        .restore(1, &old.path("backup"))
        .unwrap();

    let flags = vec![until, "--bump-revision=1000000000", "--mark-compacted"];
    let new = restore(&old, &archive, flags, revision).await;
    assert!(new.put(1, "next".to_owned()).await > newest + 1000);
}

#[tokio::test]
async fn delete_of_prefix_is_undone_from_stopped_member() {
    let mut old = EtcdCluster::start("paxos").await;
    old.enable_auth([1; 3]).await;
    old.log_in().await;
    let (revision, newest) = make_mistake(&old).await;
    (1..=3).for_each(|id| old.terminate(id));
    let until = find_mistake(&old.data(1)).await;
    let new = restore(&old, &old.data(1), vec![until], revision).await;
    assert!(new.put(1, "next".to_owned()).await > newest + 1000);
}

#[tokio::test]
async fn slips_of_restore_are_refused_and_lose_nothing() {
    let mut old = EtcdCluster::start("raft").await;
    old.put(1, "kept".to_owned()).await;
    (1..=3).for_each(|id| old.terminate(id));
    let source = old.data(1);
    let mut new = EtcdCluster::new("raft");

    let refused = new.restore(1, &source).unwrap_err();
    assert!(refused.contains("accept its end with --until"), "{refused}");

    // The restore of each member lacks the flags that its start has.
    let mut alone = Command::new(PROGRAM);
    alone
        .args(["restore", "--accept-missing-writes"])
        .arg(&source);
    output_of(alone.arg("--data-dir").arg(new.data(1))).unwrap();
    new.spawn_until_logged(1, "new", "was restored for a cluster of 1");
    new.kill_all();

    // A restore was interrupted just before its end, and is repeated with the old member's log.
    std::fs::write(new.data(1).join("log/RESTORING"), "").unwrap();
    new.spawn_until_logged(1, "new", "run the same command again");
    new.kill_all();
    new.flags = vec![format!("--wal-dir={}", source.display()).leak()];
    let refused = new.restore(1, &source).unwrap_err();
    assert!(refused.contains("is not empty"), "{refused}");
    for id in 1..=3 {
        new.flags = vec!["--accept-missing-writes"];
        new.restore(id, &source).unwrap();
        new.flags.clear();
        new.spawn(id, "new");
    }
    assert!(new.value(1, "kept".to_owned()).await.is_some());
}

#[tokio::test]
async fn members_restored_alone_that_join_are_refused_or_reported() {
    let mut old = EtcdCluster::start("raft").await;
    old.put(1, "kept".to_owned()).await;
    (1..=3).for_each(|id| old.terminate(id));
    let mut new = EtcdCluster::new("raft");
    for id in [1, 2] {
        let mut alone = Command::new(PROGRAM);
        alone
            .args(["restore", "--accept-missing-writes"])
            .arg(old.data(1));
        output_of(alone.arg("--data-dir").arg(new.data(id))).unwrap();
    }
    new.start_member(1, "existing").await;
    assert!(new.value(1, "kept".to_owned()).await.is_some());
    new.spawn_until_logged(2, "existing", "already runs a cluster of that name");
    new.kill_all();

    // Member 2 cannot know of a cluster that is stopped.
    new.start_member(2, "existing").await;
    new.spawn_until_logged(1, "existing", "belongs to another cluster of this name");
}

#[tokio::test]
async fn commands_find_log_of_wal_directory() {
    let disk = tempfile::tempdir().unwrap();
    let mut old = EtcdCluster::start("raft").await;
    old.put(1, "kept".to_owned()).await;
    (1..=3).for_each(|id| old.terminate(id));
    let new = EtcdCluster::new("raft");
    let data = new.data(1);
    let restore = |source: &Path, data: &Path, wal: &Path| {
        let mut command = Command::new(PROGRAM);
        command
            .args(["restore", "--accept-missing-writes"])
            .arg(source)
            .arg("--data-dir")
            .arg(data);
        output_of(command.arg("--wal-dir").arg(wal))
    };
    restore(&old.data(1), &data, disk.path()).unwrap();
    // The repetition of a restore that was interrupted just before its end.
    std::fs::write(disk.path().join("log/RESTORING"), "").unwrap();
    restore(&old.data(1), &data, disk.path()).unwrap();

    let shown = output_of(Command::new(operator_tool()).arg("recover").arg(&data)).unwrap();
    assert!(shown.contains("--force-new-cluster"), "{shown}");
    output_of(Command::new(PROGRAM).arg("replay").arg(&data)).unwrap();
    restore(&data, &new.data(2), &new.data(2).join("wal")).unwrap();
    output_of(Command::new(PROGRAM).arg("replay").arg(new.data(2))).unwrap();
}
