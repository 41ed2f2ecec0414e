//! Tests with three member processes, which are killed, stopped, restarted, joined by a fourth
//! member, and restored.

mod deployments;
mod joining;
mod limits;
mod logs;
#[cfg(target_os = "linux")]
mod memory;
mod monitoring;
mod processes;
mod recovery;
mod snapshots;
mod start;
mod tls_move;
mod undo;

use quorate_etcd::wire::watch_request::RequestUnion;
use quorate_etcd::wire::{
    MemberAddRequest, MemberAddResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, PutRequest, PutResponse, WatchCreateRequest,
    WatchRequest,
};
use quorate_tests::wait::eventually;
use tonic::Code;

use processes::EtcdCluster;
use quorate_tests::authority::Authority;

/// Returns a request to watch all keys from the next revision on.
fn everything() -> WatchRequest {
    let key = b"\0"[..].into();
    let range_end = b"\0"[..].into();
    let create = WatchCreateRequest {
        key,
        range_end,
        ..WatchCreateRequest::default()
    };
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}

/// `tests/nemesis` checks watches while members fail.
#[tokio::test]
async fn watch_at_terminated_member_ends_with_server_stopped() {
    let cluster = EtcdCluster::start("raft").await;
    let mut watch = cluster.watch(1, everything()).await;
    assert!(watch.message().await.unwrap().unwrap().created);
    let revision = cluster.put(2, "key".to_owned()).await;
    let event = watch.message().await.unwrap().unwrap().events.remove(0);
    assert_eq!(event.kv.unwrap().mod_revision, revision);
    cluster.process(1).signal("-TERM");
    let end = watch.message().await.unwrap_err();
    assert_eq!(
        (end.code(), end.message()),
        (Code::Unavailable, "etcdserver: server stopped")
    );
}

#[tokio::test]
async fn member_with_wrong_secret_is_rejected() {
    let mut cluster = EtcdCluster::start("raft").await;
    cluster.kill(3);
    cluster.secret = "a wrong secret that the other members do not share";
    assert_member_3_is_rejected(&mut cluster).await;
}

async fn assert_member_3_is_rejected(cluster: &mut EtcdCluster) {
    cluster.spawn(3, "new");
    cluster.value(1, "none".to_owned()).await;
    for _ in 0..20 {
        assert!(
            cluster
                .metrics(3)
                .await
                .contains("\netcd_server_has_leader 0\n")
        );
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    cluster.kill(3);
}

#[tokio::test]
async fn peer_tls_with_wrong_authority_or_host_is_rejected() {
    let trusted = Authority::named("ours");
    let foreign = Authority::named("foreign");
    let issued = |authority: &Authority, host: &str| {
        let [certificate, key] = authority.issue(&[host]);
        Some([trusted.pem(), certificate, key])
    };
    let mut cluster = EtcdCluster::new("raft");
    cluster.certificates = issued(&trusted, "127.0.0.1");
    (1..=3).for_each(|id| cluster.spawn(id, "new"));
    cluster.put(3, "key".to_owned()).await;
    cluster.kill(3);
    for invalid in [
        issued(&foreign, "127.0.0.1"),
        issued(&trusted, "elsewhere.example"),
    ] {
        cluster.certificates = invalid;
        assert_member_3_is_rejected(&mut cluster).await;
    }
    cluster.certificates = issued(&trusted, "127.0.0.1");
    cluster.spawn(3, "new");
    assert!(cluster.value(3, "key".to_owned()).await.is_some());
}

#[tokio::test]
async fn metrics_without_majority_are_served() {
    let mut cluster = EtcdCluster::new("raft");
    cluster.spawn(1, "new");
    let shown = cluster.metrics(1).await;
    assert!(shown.contains("\netcd_server_has_leader 0\n"), "{shown}");
}

#[tokio::test]
async fn ipv4_wildcard_serves_both_ip_versions_on_every_port() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        println!("skipped: this machine has no IPv6");
        return;
    }
    let mut cluster = EtcdCluster::new("raft");
    let flags = "--listen-client-urls=http://0.0.0.0:{client} --listen-peer-urls=http://0.0.0.0:{peer} \
        --listen-metrics-urls=http://0.0.0.0:{metrics} --initial-cluster=n1=http://{host}:{peer} \
        --initial-advertise-peer-urls=http://{host}:{peer} --insecure";
    let flags: &str = cluster.expand(1, flags).leak();
    cluster.flags = flags.split(' ').collect();
    cluster.start_member(1, "new").await;
    for name in ["client", "peer", "metrics"] {
        for host in ["127.0.0.1", "::1"] {
            std::net::TcpStream::connect((host, cluster.port(1, name))).unwrap();
        }
    }
}

#[tokio::test]
async fn added_member_catches_up_and_becomes_voter() {
    let mut cluster = EtcdCluster::start("raft").await;
    cluster.put(1, "key".to_owned()).await;
    let peer_urls = vec![cluster.peer_url(4)];
    let add = MemberAddRequest {
        peer_urls: peer_urls.clone(),
        is_learner: false,
    };
    let added: MemberAddResponse = cluster
        .call(1, "Cluster/MemberAdd", add.clone())
        .await
        .unwrap();
    let member = added.member.unwrap();
    assert_eq!(
        (member.peer_urls, &*member.name, added.members.len()),
        (peer_urls, "", 4)
    );
    let again = cluster
        .call::<_, MemberAddResponse>(2, "Cluster/MemberAdd", add)
        .await
        .unwrap_err();
    assert_eq!(again.message(), "etcdserver: Peer URLs already exists");

    cluster.start_member(4, "existing").await;
    assert!(cluster.value(4, "key".to_owned()).await.is_some());
    // The member serves only as a voter.
    let list = cluster.list(4).await.members;
    let fourth = list.iter().find(|listed| listed.id == member.id).unwrap();
    assert_eq!(
        (&*fourth.name, &fourth.client_urls, fourth.is_learner),
        ("n4", &vec![cluster.client_url(4)], false)
    );
}

#[tokio::test]
async fn learner_serves_writes_and_reads() {
    let mut cluster = EtcdCluster::start("raft").await;
    let add = MemberAddRequest {
        peer_urls: vec![cluster.peer_url(4)],
        is_learner: true,
    };
    let added = cluster.call::<_, MemberAddResponse>(1, "Cluster/MemberAdd", add);
    assert!(added.await.unwrap().member.unwrap().is_learner);
    cluster.start_member(4, "existing").await;
    cluster.put(4, "key".to_owned()).await;
    assert!(cluster.value(4, "key".to_owned()).await.is_some());
}

#[tokio::test]
async fn member_update_with_taken_or_invalid_url_is_refused() {
    let cluster = EtcdCluster::start("raft").await;
    let (_, id) = cluster.identity(1).await;
    let update = async |peer_urls| {
        let request = MemberUpdateRequest { id, peer_urls };
        cluster
            .call::<_, MemberUpdateResponse>(1, "Cluster/MemberUpdate", request)
            .await
    };
    let own = cluster.peer_url(1);
    for (second, message) in [
        (cluster.peer_url(2), "etcdserver: Peer URLs already exists"),
        (
            "no URL".to_owned(),
            "etcdserver: given member URLs are invalid",
        ),
    ] {
        let refused = update(vec![own.clone(), second]).await.unwrap_err();
        assert_eq!(refused.message(), message);
    }
    update(vec![own]).await.unwrap();
}

#[tokio::test]
async fn removal_that_leaves_no_quorum_fails_with_unhealthy_cluster() {
    let mut cluster = EtcdCluster::start("raft").await;
    let (_, id) = cluster.identity(2).await;
    cluster.kill(3);
    eventually("the refusal", async || {
        let request = MemberRemoveRequest { id };
        let removed =
            cluster.call_once::<_, MemberRemoveResponse>(1, "Cluster/MemberRemove", request);
        let refused = removed.await.unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable, "{refused}");
        refused.message() == "etcdserver: unhealthy cluster"
    })
    .await;
}

#[tokio::test]
async fn token_is_valid_at_every_member_across_restarts() {
    let mut cluster = EtcdCluster::start("raft").await;
    cluster.enable_auth([1, 2, 3]).await;
    for id in 1..=3 {
        let put = PutRequest {
            key: "key".into(),
            ..PutRequest::default()
        };
        let refused = cluster
            .call::<_, PutResponse>(id, "KV/Put", put)
            .await
            .unwrap_err();
        assert_eq!(refused.message(), "etcdserver: user name is empty", "{id}");
    }

    cluster.log_in().await;
    for id in [2, 3, 1] {
        cluster.put(id, "key".to_owned()).await;
    }
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| cluster.spawn(id, "existing"));
    for id in [2, 3, 1] {
        cluster.put(id, "key".to_owned()).await;
    }
}
