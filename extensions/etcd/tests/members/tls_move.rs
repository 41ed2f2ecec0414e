//! The move of a running cluster from `http://` to `https://` peer URLs.

use quorate_etcd::wire::{MemberUpdateRequest, MemberUpdateResponse};
use quorate_tests::authority::Authority;
use quorate_tests::wait::eventually;

use super::monitoring::value;
use super::processes::EtcdCluster;

/// Restarts a member with the cluster's current settings, and writes through each member at once.
async fn restart_under_writes(cluster: &mut EtcdCluster, restarted: u64) {
    cluster.spawn(restarted, "new");
    for id in 1..=3 {
        let revision = cluster.put(id, format!("key{id}")).await;
        let read = cluster.value(restarted, format!("key{id}")).await.unwrap();
        assert!(read.mod_revision >= revision);
    }
}

async fn wait_until_optional_is_reported(cluster: &EtcdCluster, expected: bool) {
    for id in 1..=3 {
        eventually("the problem of optional TLS", async || {
            let page = cluster.metrics(id).await;
            value(&page, r#"quorate_problems{kind="tls_optional""#)
                .is_some_and(|count| (count > 0.0) == expected)
        })
        .await;
    }
}

/// Follows the steps of docs/etcd.md.
#[tokio::test]
async fn members_move_to_https_by_member_update_and_restart() {
    let authority = Authority::default();
    let [certificate, key] = authority.issue(&["127.0.0.1"]);
    let mut cluster = EtcdCluster::start("raft").await;
    cluster.certificates = Some([authority.pem(), certificate, key]);
    cluster.keeps_http = true;
    for id in 1..=3 {
        restart_under_writes(&mut cluster, id).await;
    }
    wait_until_optional_is_reported(&cluster, true).await;

    cluster.keeps_http = false;
    for id in 1..=3 {
        let update = MemberUpdateRequest {
            id: cluster.identity(id).await.1,
            peer_urls: vec![cluster.peer_url(id)],
        };
        cluster
            .call::<_, MemberUpdateResponse>(id, "Cluster/MemberUpdate", update)
            .await
            .unwrap();
        restart_under_writes(&mut cluster, id).await;
    }
    wait_until_optional_is_reported(&cluster, false).await;
}

#[tokio::test]
async fn unusable_certificates_with_http_urls_are_ignored() {
    let mut cluster = EtcdCluster::new("raft");
    cluster.certificates = Some([(); 3].map(|()| b"no certificate".to_vec()));
    cluster.keeps_http = true;
    (1..=3).for_each(|id| cluster.spawn(id, "new"));
    cluster.put(1, "key".to_owned()).await;
    assert!(cluster.value(2, "key".to_owned()).await.is_some());
}
