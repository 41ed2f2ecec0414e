//! The metrics that etcd's alert rules and dashboard use, and etcd's health endpoints.

use quorate_etcd::wire::alarm_request::AlarmAction;
use quorate_etcd::wire::{
    AlarmRequest, AlarmResponse, AlarmType, MemberAddRequest, MemberAddResponse, PutRequest,
    PutResponse,
};
use quorate_tests::wait::eventually;

use super::processes::EtcdCluster;

/// The series that rise when a member serves large puts, with their types. A series is a name and
/// the start of its labels.
const RISE_WITH_PUTS: [(&str, &str); 14] = [
    (
        r#"grpc_server_started_total{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary""#,
        "counter",
    ),
    (
        r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put""#,
        "counter",
    ),
    (
        r#"grpc_server_handling_seconds_bucket{grpc_method="Put""#,
        "histogram",
    ),
    (
        r#"etcd_disk_wal_fsync_duration_seconds_bucket{le="8.192""#,
        "histogram",
    ),
    (
        r#"etcd_disk_backend_commit_duration_seconds_bucket{le="8.192""#,
        "histogram",
    ),
    ("etcd_mvcc_db_total_size_in_bytes", "gauge"),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge"),
    ("etcd_network_client_grpc_received_bytes_total", "counter"),
    ("etcd_network_client_grpc_sent_bytes_total", "counter"),
    ("etcd_network_peer_received_bytes_total{From=", "counter"),
    ("etcd_network_peer_sent_bytes_total{To=", "counter"),
    (
        "etcd_network_peer_round_trip_time_seconds_bucket{To=",
        "histogram",
    ),
    ("process_resident_memory_bytes", "gauge"),
    ("process_cpu_seconds_total", "counter"),
];

/// Returns the sum of the samples that start with `series`, or `None` if there is no such sample.
pub(crate) fn value(page: &str, series: &str) -> Option<f64> {
    let samples = page.lines().filter(|line| line.starts_with(series));
    samples
        .map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap())
        .reduce(|sum, value| sum + value)
}

/// Waits until `series` on member `id` is above its value on the page `before`.
async fn assert_rises(cluster: &EtcdCluster, id: u64, series: &str, before: &str) {
    let before = value(before, series).or(Some(0.0));
    eventually(series, async || {
        value(&cluster.metrics(id).await, series) > before
    })
    .await;
}

#[tokio::test]
async fn series_of_traffic_rise_with_requests() {
    let cluster = EtcdCluster::start("raft").await;
    let before = cluster.metrics(1).await;
    assert!(
        value(&before, "etcd_server_quota_backend_bytes")
            > value(&before, "etcd_mvcc_db_total_size_in_bytes")
    );
    for _ in 0..10 {
        let put = PutRequest {
            key: "key".into(),
            value: vec![1; 1 << 20].into(),
            ..PutRequest::default()
        };
        cluster
            .call::<_, PutResponse>(1, "KV/Put", put)
            .await
            .unwrap();
    }
    for (series, kind) in RISE_WITH_PUTS {
        let name = series
            .split('{')
            .next()
            .unwrap()
            .trim_end_matches("_bucket");
        if cfg!(target_os = "linux") || !name.starts_with("process") {
            assert_rises(&cluster, 1, series, &before).await;
            let after = cluster.metrics(1).await;
            assert!(
                after.contains(&format!("\n# TYPE {name} {kind}\n")),
                "{name}"
            );
        }
    }
    // The dashboard shows the difference as the number of open streams.
    let labels = r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;
    let ended = format!(r#"grpc_server_handled_total{{grpc_code="Canceled",{labels}"#);
    let watch = cluster.watch(1, super::everything()).await;
    let open = cluster.metrics(1).await;
    let started = value(&open, &format!("grpc_server_started_total{{{labels}"));
    assert_eq!((started, value(&open, &ended)), (Some(1.0), Some(0.0)));
    drop(watch);
    assert_rises(&cluster, 1, &ended, &open).await;
}

#[tokio::test]
async fn series_and_probes_show_lost_leader_and_majority() {
    let mut cluster = EtcdCluster::start("raft").await;
    let mut leader = 0;
    eventually("a leader", async || {
        leader = 1 + leader % 3;
        value(&cluster.metrics(leader).await, "etcd_server_is_leader") == Some(1.0)
    })
    .await;
    let survivor = 1 + leader % 3;
    let other = 1 + (leader + 1) % 3;
    let before = cluster.metrics(survivor).await;
    cluster.kill(leader);
    assert_rises(
        &cluster,
        survivor,
        "etcd_server_leader_changes_seen_total",
        &before,
    )
    .await;
    let before = cluster.metrics(survivor).await;
    assert_rises(
        &cluster,
        survivor,
        "etcd_network_peer_sent_failures_total{To=",
        &before,
    )
    .await;

    cluster.kill(other);
    let failures = async {
        assert_rises(
            &cluster,
            survivor,
            "etcd_server_proposals_failed_total",
            &before,
        )
        .await;
        let unavailable = r#"grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Put""#;
        assert_rises(&cluster, survivor, unavailable, &before).await;
    };
    tokio::select! {
        _ = cluster.put(survivor, "key".to_owned()) => panic!("a put succeeded without a majority"),
        () = failures => {}
    }
    eventually("no leader", async || {
        value(&cluster.metrics(survivor).await, "etcd_server_has_leader") == Some(0.0)
    })
    .await;
    for (path, status, text) in [
        (
            "/health",
            503,
            r#"{"health":"false","reason":"RAFT NO LEADER"}"#,
        ),
        (
            "/health?serializable=true",
            200,
            r#"{"health":"true","reason":""}"#,
        ),
        (
            "/livez/serializable_read?verbose",
            200,
            "[+]serializable_read ok\nok\n",
        ),
        (
            "/readyz?exclude=linearizable_read&exclude=unknown",
            200,
            "\r\nok\n",
        ),
        ("/livez/linearizable_read", 404, "not found\n"),
    ] {
        assert_response(&cluster, survivor, path, status, text).await;
    }
}

#[tokio::test]
async fn readyz_of_learner_or_with_corrupt_alarm_fails() {
    let mut cluster = EtcdCluster::start("raft").await;
    let add = MemberAddRequest {
        peer_urls: vec![cluster.peer_url(4)],
        is_learner: true,
    };
    cluster
        .call::<_, MemberAddResponse>(1, "Cluster/MemberAdd", add)
        .await
        .unwrap();
    cluster.start_member(4, "existing").await;
    assert_response(
        &cluster,
        4,
        "/readyz/non_learner",
        503,
        "[-]non_learner failed: not supported for learner\n",
    )
    .await;
    assert_response(&cluster, 1, "/readyz/non_learner", 200, "ok\n").await;
    let raise = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 0,
        alarm: AlarmType::Corrupt.into(),
    };
    cluster
        .call::<_, AlarmResponse>(1, "Maintenance/Alarm", raise)
        .await
        .unwrap();
    assert_response(
        &cluster,
        1,
        "/readyz/data_corruption",
        503,
        "failed: alarm activated: CORRUPT\n",
    )
    .await;
    assert_response(
        &cluster,
        1,
        "/health?exclude=NOSPACE",
        503,
        r#""ALARM CORRUPT"}"#,
    )
    .await;
    assert_response(&cluster, 1, "/livez", 200, "ok\n").await;
}

async fn assert_response(cluster: &EtcdCluster, id: u64, path: &str, status: u16, end: &str) {
    let response = cluster.get(id, path).await;
    assert!(
        response.starts_with(&format!("HTTP/1.1 {status}")) && response.ends_with(end),
        "{path}: {response}"
    );
}
