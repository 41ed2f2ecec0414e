//! The quota, and the lifetimes of leases and tokens.

use std::time::Duration;

use futures::future::join_all;
use quorate_etcd::wire::{
    AlarmRequest, AlarmResponse, AlarmType, CompactionRequest, CompactionResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseLeasesRequest, LeaseLeasesResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, StatusRequest, StatusResponse,
};
use quorate_tests::wait::eventually;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::monitoring::value;
use super::processes::EtcdCluster;

const QUOTA_BYTES: i64 = 2 << 20;

async fn status(cluster: &EtcdCluster, id: u64) -> StatusResponse {
    cluster
        .call(id, "Maintenance/Status", StatusRequest {})
        .await
        .unwrap()
}

/// Overwrites a key until member `id` refuses the write.
async fn fill(cluster: &EtcdCluster, id: u64) -> Status {
    let put = PutRequest {
        key: "key".into(),
        value: vec![0; 50_000].into(),
        ..PutRequest::default()
    };
    for _ in 0..100 {
        if let Err(status) = cluster
            .call::<_, PutResponse>(id, "KV/Put", put.clone())
            .await
        {
            return status;
        }
    }
    panic!("member {id} accepts writes beyond the quota");
}

#[tokio::test]
async fn lowest_quota_stops_writes_at_all_members_until_compaction() {
    let mut cluster = EtcdCluster::new("raft");
    (1..=2).for_each(|id| cluster.spawn(id, "new"));
    cluster.flags.push("--quota-backend-bytes=2Mi");
    cluster.spawn(3, "new");
    eventually("the quota", async || {
        status(&cluster, 1).await.db_size_quota == QUOTA_BYTES
    })
    .await;
    assert!(status(&cluster, 1).await.db_size > 0);

    for refused in join_all((0..12).map(|writer| fill(&cluster, 1 + writer % 3))).await {
        let expected = (
            Code::ResourceExhausted,
            "etcdserver: mvcc: database space exceeded",
        );
        assert_eq!((refused.code(), refused.message()), expected);
    }
    let smallest = status(&cluster, 3).await.header.unwrap().member_id;
    let listed: AlarmResponse = cluster
        .call(1, "Maintenance/Alarm", AlarmRequest::default())
        .await
        .unwrap();
    let listed: Vec<_> = listed
        .alarms
        .iter()
        .map(|alarm| (alarm.member_id, alarm.alarm()))
        .collect();
    assert_eq!(listed, [(smallest, AlarmType::Nospace)]);
    let full = status(&cluster, 1).await;
    assert!(
        (QUOTA_BYTES - 60_000..=QUOTA_BYTES).contains(&full.db_size),
        "{full:?}"
    );
    assert!(
        full.errors
            .iter()
            .any(|error| error.contains("alarm:NOSPACE")),
        "{full:?}"
    );
    assert!(
        cluster
            .get(1, "/health")
            .await
            .contains(r#""reason":"ALARM NOSPACE""#)
    );
    for path in [
        "/health?exclude=NOSPACE&serializable=true",
        "/readyz?exclude=linearizable_read",
    ] {
        assert!(
            cluster.get(1, path).await.starts_with("HTTP/1.1 200"),
            "{path}"
        );
    }
    assert!(
        value(
            &cluster.metrics(1).await,
            r#"quorate_problems{kind="other""#
        ) > Some(0.0)
    );

    let compact = CompactionRequest {
        revision: full.header.unwrap().revision,
        physical: false,
    };
    cluster
        .call::<_, CompactionResponse>(1, "KV/Compact", compact)
        .await
        .unwrap();
    cluster.put(2, "key".to_owned()).await;
}

#[tokio::test]
async fn lease_across_leader_change_does_not_end_early() {
    let mut cluster = EtcdCluster::start("raft").await;
    let first = status(&cluster, 1).await;
    let sent_at = Instant::now();
    let grant = LeaseGrantRequest { ttl: 3, id: 0 };
    cluster
        .call::<_, LeaseGrantResponse>(1, "Lease/LeaseGrant", grant)
        .await
        .unwrap();
    let mut survivor = 1;
    for id in 1..=3 {
        if status(&cluster, id).await.header.unwrap().member_id == first.leader {
            cluster.kill(id);
            survivor = 1 + id % 3;
        }
    }
    let has_ended = async || {
        let listed = cluster.call::<_, LeaseLeasesResponse>(
            survivor,
            "Lease/LeaseLeases",
            LeaseLeasesRequest {},
        );
        listed.await.unwrap().leases.is_empty()
    };
    eventually("the end of the lease", has_ended).await;
    assert!(sent_at.elapsed() >= Duration::from_secs(3));
}

#[tokio::test]
async fn token_in_use_outlives_its_ttl_and_idle_token_expires() {
    const TTL: Duration = Duration::from_secs(4);
    let mut cluster = EtcdCluster::new("raft");
    cluster.flags = vec!["--auth-token-ttl=4", "--bcrypt-cost=4"];
    (1..=3).for_each(|id| cluster.spawn(id, "new"));
    cluster.enable_auth([1, 1, 1]).await;
    let read = async |cluster: &EtcdCluster, id| {
        let range = RangeRequest {
            key: "key".into(),
            serializable: true,
            ..RangeRequest::default()
        };
        cluster
            .call::<_, RangeResponse>(id, "KV/Range", range)
            .await
            .map_err(|status| status.code())
    };
    cluster.log_in().await;
    let idle = cluster.token.take();
    cluster.log_in().await;
    let mut logged_in_at = Instant::now();
    let mut used_at = Instant::now();
    while logged_in_at.elapsed() < 2 * TTL {
        let sent_at = Instant::now();
        if read(&cluster, 2).await.is_err() {
            // On a loaded machine, the pause between two uses may approach the TTL.
            assert!(
                used_at.elapsed() > TTL / 2,
                "the token expired while in use"
            );
            cluster.log_in().await;
            logged_in_at = Instant::now();
        }
        used_at = sent_at;
        sleep(Duration::from_millis(100)).await;
    }
    assert!(
        read(&cluster, 3).await.is_ok() || used_at.elapsed() > TTL / 2,
        "the extension holds at every member"
    );
    cluster.token = idle;
    assert_eq!(read(&cluster, 2).await, Err(Code::Unauthenticated));
}
