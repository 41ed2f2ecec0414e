//! Tests that save a snapshot and restore new clusters from it.

use std::fs;

use quorate_etcd::wire::{
    CompactionRequest, CompactionResponse, LeaseGrantRequest, LeaseGrantResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use tempfile::TempDir;
use tonic::Code;

use super::processes::EtcdCluster;

const LEASE: i64 = 7;
const OWNER_ONLY_MODES: [u32; 4] = [0o700, 0o600, 0o700, 0o600];

/// Writes history after a compaction, a large value with a lease, and a user. Returns the oldest
/// and the newest revision.
async fn fill(cluster: &EtcdCluster) -> (i64, i64) {
    let mut compacted = 0;
    for key in ["a", "b", "a"] {
        compacted = cluster.put(1, key.to_owned()).await;
    }
    let compact = CompactionRequest {
        revision: compacted,
        physical: false,
    };
    cluster
        .call::<_, CompactionResponse>(1, "KV/Compact", compact)
        .await
        .unwrap();
    let grant = LeaseGrantRequest {
        ttl: 600,
        id: LEASE,
    };
    cluster
        .call::<_, LeaseGrantResponse>(1, "Lease/LeaseGrant", grant)
        .await
        .unwrap();
    let value = vec![1; 700_000].into();
    let put = PutRequest {
        key: "leased".into(),
        value,
        lease: LEASE,
        ..PutRequest::default()
    };
    cluster
        .call::<_, PutResponse>(1, "KV/Put", put)
        .await
        .unwrap();
    let newest = cluster.put(1, "b".to_owned()).await;
    cluster.enable_auth([1; 3]).await;
    (compacted, newest)
}

fn everything_at(revision: i64) -> RangeRequest {
    RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        ..RangeRequest::default()
    }
}

#[tokio::test]
async fn restore_on_any_engine_keeps_history_leases_and_users() {
    let mut old = EtcdCluster::start("raft").await;
    let (compacted, newest) = fill(&old).await;
    assert!(
        old.snapshot(2).await.is_err(),
        "only an administrator gets a snapshot"
    );
    old.log_in().await;
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("backup.db");
    fs::write(&file, old.snapshot(2).await.unwrap()).unwrap();

    assert_eq!(old.modes(1), OWNER_ONLY_MODES);
    let mut token_of_last_copy = old.token.clone();
    for engine in ["raft", "multi-paxos", "paxos"] {
        let mut new = EtcdCluster::new(engine);
        if engine != "raft" {
            new.name = "restored";
        }
        for id in 1..=3 {
            new.restore(id, &file).unwrap();
            new.spawn(id, "new");
        }
        let refused = new
            .call::<_, RangeResponse>(1, "KV/Range", everything_at(0))
            .await
            .unwrap_err();
        assert_eq!(refused.message(), "etcdserver: user name is empty");
        assert_eq!(new.modes(1), OWNER_ONLY_MODES);
        new.token = token_of_last_copy;
        let refused = new
            .call::<_, RangeResponse>(1, "KV/Range", everything_at(0))
            .await
            .unwrap_err();
        assert_eq!(refused.code(), Code::Unauthenticated, "{engine}");
        // All members accept the token from member 1, so they have the same signing key.
        new.log_in().await;
        token_of_last_copy = new.token.clone();
        for (id, revision) in (1..=3).zip(compacted..=newest) {
            let original: RangeResponse = old
                .call(1, "KV/Range", everything_at(revision))
                .await
                .unwrap();
            let restored: RangeResponse = new
                .call(id, "KV/Range", everything_at(revision))
                .await
                .unwrap();
            assert!(
                restored.kvs == original.kvs,
                "{engine}: revision {revision}"
            );
        }
        let gone = new
            .call::<_, RangeResponse>(1, "KV/Range", everything_at(compacted - 1))
            .await;
        assert_eq!(gone.unwrap_err().code(), Code::OutOfRange);
        assert!(new.put(2, "c".to_owned()).await > newest);
        let revoke = LeaseRevokeRequest { id: LEASE };
        new.call::<_, LeaseRevokeResponse>(3, "Lease/LeaseRevoke", revoke)
            .await
            .unwrap();
        assert_eq!(new.value(1, "leased".to_owned()).await, None);
    }
}

#[test]
fn restore_invalid_file_fails_and_leaves_no_directory() {
    let cluster = EtcdCluster::new("raft");
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("notes.txt");
    fs::write(&file, "not a snapshot").unwrap();
    for _ in 0..2 {
        let error = cluster.restore(1, &file).unwrap_err();
        assert!(
            error.contains("notes.txt: it is not a snapshot of etcd or quorate-etcd; give"),
            "{error}"
        );
        assert!(!cluster.data(1).exists());
    }
}

#[tokio::test]
async fn snapshot_without_majority_restores_with_same_token_and_bump() {
    let mut cluster = EtcdCluster::start("raft").await;
    let earlier = cluster.put(1, "a".to_owned()).await;
    let revision = cluster.put(1, "a".to_owned()).await;
    let (old_cluster, _) = cluster.identity(1).await;
    // After its restart, member 1 does not know that the last writes are committed.
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.spawn(1, "new");
    cluster.metrics(1).await;
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("backup.db");
    let mut snapshot = cluster.snapshot(1).await.unwrap();
    *snapshot.last_mut().unwrap() ^= 1;
    fs::write(&file, snapshot).unwrap();
    cluster.kill(1);

    assert!(
        cluster
            .restore(1, &file)
            .unwrap_err()
            .contains("choose an empty or a new directory")
    );
    for id in 1..=2 {
        fs::remove_dir_all(cluster.data(id)).unwrap();
        fs::create_dir_all(cluster.data(id).join("lost+found")).unwrap();
    }
    assert!(cluster.restore(1, &file).unwrap_err().contains("SHA-256"));
    assert_eq!(
        fs::read_dir(cluster.data(1)).unwrap().count(),
        1,
        "only lost+found is left"
    );
    cluster.flags = vec![
        "--skip-hash-check",
        "--bump-revision=1000",
        "--mark-compacted",
    ];
    let refused = cluster.restore(1, &file).unwrap_err();
    assert!(refused.contains("without a majority"), "{refused}");
    cluster.flags.push("--accept-missing-writes");
    (1..=2).for_each(|id| cluster.restore(id, &file).unwrap());
    let restore_flags = std::mem::take(&mut cluster.flags);
    (1..=2).for_each(|id| cluster.spawn(id, "new"));
    // Member 3 still has the old data, the same token and the same address.
    cluster.spawn_until_logged(3, "new", "belongs to the cluster");
    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.flags = restore_flags;
    cluster.restore(3, &file).unwrap();
    cluster.flags.clear();
    cluster.start_member(3, "new").await;

    assert_eq!(
        cluster.value(3, "a".to_owned()).await.unwrap().mod_revision,
        revision
    );
    let past = cluster.call::<_, RangeResponse>(2, "KV/Range", everything_at(earlier));
    assert_eq!(past.await.unwrap().kvs[0].mod_revision, earlier);
    for gone in [revision + 1, revision + 999] {
        let refused = cluster
            .call::<_, RangeResponse>(2, "KV/Range", everything_at(gone))
            .await
            .unwrap_err();
        assert!(refused.message().contains("compacted"), "{refused}");
    }
    assert!(cluster.put(2, "b".to_owned()).await > revision + 1000);
    let added = cluster.add(1, 4).await;
    cluster.start_member(4, "existing").await;
    let (new_cluster, _) = cluster.identity(1).await;
    assert_ne!(new_cluster, old_cluster);
    assert_eq!(cluster.identity(4).await, (new_cluster, added));
}

#[tokio::test]
async fn restore_from_any_source_prints_size_and_warns_beyond_quota() {
    let mut old = EtcdCluster::start("raft").await;
    fill(&old).await;
    old.log_in().await;
    let file = old.write_file("backup.db", old.snapshot(1).await.unwrap());
    (1..=3).for_each(|id| old.kill(id));
    for source in [file, old.data(1)] {
        let mut new = EtcdCluster::new("raft");
        for (id, quota, is_exceeded) in [
            (1, "--quota-backend-bytes=600000", true),
            (2, "--quota-backend-bytes=6000000", false),
        ] {
            new.flags = vec![quota, "--accept-missing-writes"];
            let [out, warnings] = new.restore_output(id, &source);
            // The large value alone has 684 KiB.
            let kibibytes = out
                .split_once("The state takes ")
                .and_then(|(_, rest)| rest.split_once(" KiB")?.0.parse::<f64>().ok());
            assert!(
                kibibytes.is_some_and(|size| (684.0..750.0).contains(&size)),
                "{out}"
            );
            assert_eq!(
                warnings.contains("exceeds the quota"),
                is_exceeded,
                "{warnings}"
            );
        }
    }
}
