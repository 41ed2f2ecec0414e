//! Tests of members that join a cluster, and that are removed from it. `QUORATE_ENGINE` selects
//! the engine.

use std::fs;

use quorate_etcd::wire::{
    MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
};
use quorate_tests::authority::Authority;
use quorate_tests::engines;

use super::processes::EtcdCluster;

/// The phrases that the start script of Bitnami's image waits for.
const REMOVED: &str = "the member has been permanently removed from the cluster";
const CONNECTED: &str = "established TCP streaming connection with remote peer";

async fn remove(cluster: &EtcdCluster, at: u64, id: u64) -> MemberRemoveResponse {
    cluster
        .call(at, "Cluster/MemberRemove", MemberRemoveRequest { id })
        .await
        .unwrap()
}

#[tokio::test]
async fn new_member_without_token_joins_after_failed_attempts() {
    let trusted = Authority::named("ours");
    let foreign = Authority::named("foreign");
    let issued = |authority: &Authority| {
        let [certificate, key] = authority.issue(&["127.0.0.1"]);
        Some([trusted.pem(), certificate, key])
    };
    let mut cluster = EtcdCluster::new(&engines::requested());
    (cluster.name, cluster.certificates) = ("a-token-of-its-own", issued(&trusted));
    (1..=3).for_each(|id| cluster.spawn(id, "new"));
    cluster.put(1, "key".to_owned()).await;

    cluster.name = "etcd-cluster";
    let secret = std::mem::replace(
        &mut cluster.secret,
        "a wrong secret that the other members do not share",
    );
    cluster.spawn_until_logged(4, "existing", "the peer secrets differ");
    cluster.kill(4);
    (cluster.secret, cluster.certificates) = (secret, issued(&foreign));
    cluster.spawn_until_logged(4, "existing", "check --peer-cert-file");
    cluster.terminate(4);
    cluster.certificates = issued(&trusted);
    cluster.spawn_until_logged(4, "existing", "run `etcdctl member add n4");

    let added = cluster.add(2, 4).await;
    assert!(cluster.value(4, "key".to_owned()).await.is_some());
    assert_eq!(
        cluster.identity(4).await,
        (cluster.identity(1).await.0, added)
    );
}

#[tokio::test]
async fn directory_of_failed_join_with_wrong_identity_joins() {
    let mut cluster = EtcdCluster::start(&engines::requested()).await;
    let added = cluster.add(1, 4).await;
    fs::create_dir(cluster.data(4)).unwrap();
    let wrong = r#"{"cluster": "wrong", "id": 7, "joins": true, "members": [[7, "127.0.0.1:1"]]}"#;
    fs::write(cluster.data(4).join("origin.json"), wrong).unwrap();
    cluster.start_member(4, "existing").await;
    assert_eq!(cluster.identity(4).await.1, added);
}

#[tokio::test]
async fn removed_member_exits_and_successor_has_new_id() {
    let mut cluster = EtcdCluster::start(&engines::requested()).await;
    let (_, old) = cluster.identity(3).await;
    assert_eq!(
        remove(&cluster, 3, old).await.members.len(),
        2,
        "a member can remove itself"
    );
    assert_eq!(cluster.exit_code(3).await, Some(0));
    let new = cluster.add(1, 3).await;
    assert_ne!(new, old);
    cluster.spawn_until_logged(3, "existing", REMOVED);
    assert_eq!(cluster.exit_code(3).await, Some(0));

    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.start_member(3, "existing").await;
    assert_eq!(cluster.identity(3).await.1, new);
    cluster.wait_for_voters(1, 3).await;
    cluster.kill(3);
    cluster.spawn_until_logged(3, "existing", CONNECTED);
    cluster.kill(3);
    remove(&cluster, 1, new).await;
    cluster.spawn_until_logged(3, "existing", REMOVED);
    assert_eq!(cluster.exit_code(3).await, Some(0));
}

#[tokio::test]
async fn cluster_id_with_same_flags_differs_and_survives_restart() {
    let mut cluster = EtcdCluster::start(&engines::requested()).await;
    let (first, _) = cluster.identity(1).await;
    cluster.kill(2);
    cluster.start_member(2, "new").await;
    assert_eq!(cluster.identity(2).await.0, first);
    for id in 1..=3 {
        cluster.kill(id);
        fs::remove_dir_all(cluster.data(id)).unwrap();
    }
    (1..=3).for_each(|id| cluster.spawn(id, "new"));
    assert_ne!(cluster.identity(1).await.0, first);
}

#[tokio::test]
async fn moved_member_with_stale_initial_flags_restarts_at_new_url() {
    const READY: &str = "is ready to serve client requests";
    let mut cluster = EtcdCluster::start(&engines::requested()).await;
    let (_, id) = cluster.identity(3).await;
    cluster.kill(3);
    cluster.put(1, "key".to_owned()).await;
    let url = format!("http://{}", cluster.address(3, "moved"));
    let update = MemberUpdateRequest {
        id,
        peer_urls: vec![url.clone()],
    };
    cluster
        .call::<_, MemberUpdateResponse>(1, "Cluster/MemberUpdate", update)
        .await
        .unwrap();
    let listen: &str = format!("--listen-peer-urls={url}").leak();
    let old_url: &str = format!("--initial-advertise-peer-urls={}", cluster.peer_url(3)).leak();
    for flags in [
        vec![listen],
        vec![listen, old_url],
        vec![listen, "--initial-cluster=other=http://127.0.0.1:1"],
        vec![listen, "--discovery-srv=localhost"],
    ] {
        cluster.flags = flags;
        cluster.spawn_until_logged(3, "new", READY);
        let members = cluster.list(3).await.members;
        let moved = members.iter().find(|member| member.id == id).unwrap();
        assert_eq!(moved.peer_urls, [url.as_str()], "{:?}", cluster.flags);
        cluster.kill(3);
    }
    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.spawn_until_logged(3, "new", "--discovery-srv is not supported");
    assert_eq!(cluster.exit_code(3).await, Some(1));
}
