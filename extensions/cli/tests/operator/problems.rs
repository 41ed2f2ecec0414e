//! Causes each problem of the health model, sees it on the page, in the metrics and in
//! `quorate status`, and sees it clear.
//!
//! The tests of kv cause the problems that need real disks, certificates or discovery.

mod faults;

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::health::{Condition, ProblemKind};
use quorate::local::MemoryLog;
use quorate::{ClientListener, Node, NodeConfig, Raft};
use quorate_status_page::StatusPage;
use quorate_tests::faulty_log::FaultyLog;
use quorate_tests::links::Links;
use quorate_tests::process::RERUN;
use quorate_tests::wait::eventually;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::net::TcpStream;

use crate::{SECRET, quorate, run_until};
use faults::{Faults, Machine};

/// A member with its listeners and its injected faults.
struct Member {
    node: Node<Machine>,
    listener: ClientListener,
    page: StatusPage,
    faults: Faults,
}

impl Member {
    /// Starts a member of the cluster of the nodes 1 to 3. Node 1 becomes the leader.
    async fn start(id: u64, links: &Links, config: NodeConfig, faults: Faults) -> Self {
        let config = config
            .leader_priority((id == 1).into())
            .version_skew_max(Duration::ZERO);
        let builder = Node::builder("faults", id, [1, 2, 3], Machine::new(&faults))
            .engine::<Raft>()
            .config(config);
        let builder = builder
            .storage(FaultyLog(MemoryLog::new(), faults.disk.clone()))
            .transport(links.transport(id));
        let node = builder.clock(faults.clock.clone()).start().unwrap();
        let access =
            ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
        let listener = ClientListenerConfig::default().serve(
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            node.clone(),
            access,
        );
        let page = StatusPage::open("127.0.0.1:0", node.clone());
        Self {
            listener: listener.unwrap(),
            page: page.await.unwrap(),
            node,
            faults,
        }
    }

    fn endpoint(&self) -> String {
        self.listener.local_addr().to_string()
    }

    /// Returns the response to a request of the page, with its status line and headers.
    async fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.page.local_addr()).await.unwrap();
        let mut response = String::new();
        stream
            .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
            .await
            .unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Waits until the page and the metrics agree on whether there is a problem of this kind.
    /// Returns the page's data.
    async fn wait_until_shown(&self, kind: ProblemKind, is_expected: bool) -> Value {
        RERUN
            .until(
                &format!("{kind:?} to be shown: {is_expected}"),
                async || {
                    let page: Value = serde_json::from_str(
                        self.get("/status.json")
                            .await
                            .split_once("\r\n\r\n")
                            .unwrap()
                            .1,
                    )
                    .unwrap();
                    let is_on_page = page["problems"]
                        .as_array()
                        .unwrap()
                        .iter()
                        .any(|problem| problem["kind"] == kind.name());
                    let metrics = self.get("/metrics").await;
                    let label = format!("kind=\"{}\"", kind.name());
                    let mut series = metrics.lines().filter(|line| {
                        line.starts_with("quorate_problems{") && line.contains(&label)
                    });
                    let is_in_metrics = series.any(|line| !line.ends_with(" 0"));
                    if is_on_page == is_expected && is_in_metrics == is_expected {
                        Ok(page)
                    } else {
                        Err(page.to_string())
                    }
                },
            )
            .await
    }

    /// Asserts that the page, the metrics and `quorate status` show the problem. Returns the page's
    /// data and the program's output.
    async fn assert_shows(&self, kind: ProblemKind, text: &str) -> (Value, String) {
        let page = self.wait_until_shown(kind, true).await;
        let (code, output) = run_until(&self.endpoint(), "status --check", text).await;
        assert_ne!(code, 0, "{output}");
        (page, output)
    }

    async fn assert_clears(&self, kind: ProblemKind) {
        self.wait_until_shown(kind, false).await;
        assert_eq!(
            run_until(&self.endpoint(), "status --check", "No problems.")
                .await
                .0,
            0
        );
    }
}

async fn cluster_with(config: impl Fn(u64) -> NodeConfig) -> ([Member; 3], Links) {
    let links = Links::new(3);
    let start = |id| Member::start(id, &links, config(id), Faults::default());
    let members = [start(1).await, start(2).await, start(3).await];
    run_until(&members[0].endpoint(), "status", "Node 1 leads").await;
    (members, links)
}

async fn cluster() -> ([Member; 3], Links) {
    let (members, links) = cluster_with(|_| NodeConfig::default()).await;
    members[0].assert_clears(ProblemKind::NoLeader).await;
    (members, links)
}

/// Replaces node 3 by a node with an empty log, as the manual describes.
async fn replace_third(
    [first, _, third]: &mut [Member; 3],
    links: &Links,
    config: NodeConfig,
    faults: Faults,
) {
    third.node.shutdown().await;
    run_until(&first.endpoint(), "remove 3 --yes", "no longer a member").await;
    *third = Member::start(3, links, config, faults).await;
    run_until(&first.endpoint(), "add 3 127.0.0.1:7003", "is a voter").await;
}

#[tokio::test]
async fn full_disk_of_follower_is_shown_everywhere_and_blocks_wait() {
    let ([first, second, third], _links) = cluster().await;
    third.faults.disk.used_percent.store(90, Relaxed);
    first
        .assert_shows(
            ProblemKind::DiskLow,
            "Node 3: its disk has only 100.0 MiB of 1000.0 MiB free",
        )
        .await;
    assert_eq!(
        quorate(&first.endpoint(), "status").await.0,
        0,
        "without --check a problem is no failure"
    );

    third.faults.disk.used_percent.store(100, Relaxed);
    let (page, _) = second
        .assert_shows(ProblemKind::DiskFull, "Node 3: its disk is full")
        .await;
    assert_eq!(page["failures_tolerated"], 0);
    assert!(third.get("/ready").await.starts_with("HTTP/1.0 503"));
    let (code, output) = quorate(&first.endpoint(), "wait 2 --timeout 1").await;
    assert!(
        code == 1
            && output.contains("without node 2, no quorum")
            && output.contains("disk is full"),
        "{output}"
    );
    run_until(&first.endpoint(), "wait 3", "Node 3 can be stopped.").await;

    third.faults.disk.used_percent.store(0, Relaxed);
    run_until(&first.endpoint(), "wait 2", "Node 2 can be stopped.").await;
    second.assert_clears(ProblemKind::DiskFull).await;
    let (code, output) = quorate(&first.endpoint(), "wait 9").await;
    assert!(
        code == 1 && output.contains("node 9 is not a member"),
        "{output}"
    );
}

#[tokio::test]
async fn voter_that_lacks_entries_does_not_count_as_reserve() {
    let ([first, second, _third], links) = cluster().await;
    links.filter(3, 2000);
    first.node.propose(vec![0; 4000]).await.unwrap();
    let (page, _) = second
        .assert_shows(
            ProblemKind::ReplicationLag,
            "Node 3 lacks 1 of the committed entries",
        )
        .await;
    assert_eq!(page["failures_tolerated"], 0);
    assert_eq!(quorate(&first.endpoint(), "wait 2 --timeout 1").await.0, 1);
    links.heal();
    second.assert_clears(ProblemKind::ReplicationLag).await;
}

#[tokio::test]
async fn blocked_state_machine_is_reported_as_apply_lag() {
    let ([first, _second, third], _links) = cluster().await;
    third.faults.is_apply_blocked.store(true, Relaxed);
    first.node.propose(Vec::new()).await.unwrap();
    first
        .assert_shows(ProblemKind::ApplyLag, "The state machine of node 3 is")
        .await;
    third.faults.is_apply_blocked.store(false, Relaxed);
    first.assert_clears(ProblemKind::ApplyLag).await;
}

#[tokio::test]
async fn hung_disk_is_reported_as_slow_sync() {
    let ([first, _second, third], _links) = cluster().await;
    third.faults.disk.is_hung.store(true, Relaxed);
    first.node.propose(Vec::new()).await.unwrap();
    let (page, _) = first
        .assert_shows(
            ProblemKind::SlowSync,
            "Node 3: its disk has not completed a sync",
        )
        .await;
    assert_eq!(page["failures_tolerated"], 0);
    third.faults.disk.is_hung.store(false, Relaxed);
    first.assert_clears(ProblemKind::SlowSync).await;
}

#[tokio::test]
async fn failed_snapshot_is_a_problem_until_a_snapshot_succeeds() {
    let ([first, _second, third], _links) = cluster().await;
    third.node.propose(Vec::new()).await.unwrap();
    third.faults.snapshot.0.store(true, Relaxed);
    third.node.take_snapshot().await.unwrap_err();
    first
        .assert_shows(
            ProblemKind::SnapshotFailed,
            "Node 3 cannot take a snapshot, so its log keeps growing: ",
        )
        .await;
    third.faults.snapshot.0.store(false, Relaxed);
    third.node.propose(Vec::new()).await.unwrap();
    third.node.take_snapshot().await.unwrap();
    first.assert_clears(ProblemKind::SnapshotFailed).await;
}

#[tokio::test]
async fn wrong_clock_is_attributed_to_its_member_by_every_observer() {
    let ([first, _second, third], _links) = cluster().await;
    third.faults.clock.set_ahead_ms(-3 * 3_600_000 - 60_000);
    for observer in [&first, &third] {
        observer
            .assert_shows(
                ProblemKind::ClockSkew,
                "The wall clock of node 3 is 3 h behind",
            )
            .await;
    }
    third.faults.clock.set_ahead_ms(0);
    first.assert_clears(ProblemKind::ClockSkew).await;
}

#[tokio::test]
async fn service_condition_has_start_time_and_ends_with_its_guard() {
    let ([first, _second, third], _links) = cluster().await;
    let guard = third.node.add_health_check(|findings| {
        findings.conditions.push(Condition::warning(
            ProblemKind::Other,
            "mail\x1b[2J is down",
            "start the mail server",
        ));
    });
    let (page, _) = first
        .assert_shows(
            ProblemKind::Other,
            "Node 3: mail\\u001b[2J is down. Start the mail server.",
        )
        .await;
    run_until(&first.endpoint(), "status", "  Kind:   other\n  Since:").await;
    let since = |page: &Value| {
        page["problems"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["kind"] == "other")
            .unwrap()["since_ms"]
            .clone()
    };
    assert_eq!(
        since(&third.wait_until_shown(ProblemKind::Other, true).await),
        since(&page)
    );
    drop(guard);
    first.assert_clears(ProblemKind::Other).await;
}

#[tokio::test]
async fn status_from_one_endpoint_never_advises_removing_running_node() {
    let ([first, second, _third], links) = cluster().await;
    links.cut(2, 3);
    let (_, output) = second
        .assert_shows(
            ProblemKind::BrokenLink,
            "Nodes 2 and 3 both run, but do not reach each other",
        )
        .await;
    assert!(
        !output.contains("quorate remove") && output.contains("firewalls"),
        "{output}"
    );

    // The members cannot tell an isolated node from a dead node. The program can, at the node's
    // client port.
    links.cut(1, 3);
    let (_, output) = first
        .assert_shows(
            ProblemKind::MemberUnreachable,
            "Node 3 runs, but has no working connection to nodes 1 and 2",
        )
        .await;
    assert!(!output.contains("quorate remove"), "{output}");
    links.heal();
    second.assert_clears(ProblemKind::BrokenLink).await;

    links.filter(3, 0);
    let page = first
        .wait_until_shown(ProblemKind::MemberUnresponsive, true)
        .await;
    assert!(!page.to_string().contains("remove("), "{page:#}");
    first
        .assert_shows(
            ProblemKind::MemberUnresponsive,
            "Node 3 has no leader, although other members do",
        )
        .await;
    links.heal();
    first.assert_clears(ProblemKind::MemberUnresponsive).await;
}

#[tokio::test]
async fn lost_majority_is_one_error_with_both_remedies() {
    let ([first, second, third], links) = cluster().await;
    drop((second.listener, third.listener));
    [2, 3].into_iter().for_each(|peer| links.cut(1, peer));
    let (page, output) = first
        .assert_shows(ProblemKind::NoLeader, "2 of the 3 voters cannot be reached")
        .await;
    assert!(
        output.contains("`quorate recover`") && !output.contains("quorate remove"),
        "{output}"
    );
    assert_eq!(
        page["problems"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["severity"] == "error")
            .count(),
        1
    );
    links.heal();
    first.assert_clears(ProblemKind::NoLeader).await;
}

#[tokio::test]
async fn stopped_wiped_and_removed_member_is_a_problem_until_it_is_added() {
    let (mut members, links) = cluster().await;
    members[2].node.fail("the disk is on fire".to_owned());
    members[2]
        .assert_shows(
            ProblemKind::Stopped,
            "Node 3 has stopped: the disk is on fire",
        )
        .await;
    members[2].node.shutdown().await;
    members[0]
        .wait_until_shown(ProblemKind::MemberUnreachable, true)
        .await;

    members[2] = Member::start(3, &links, NodeConfig::default(), Faults::default()).await;
    members[0]
        .assert_shows(ProblemKind::StoreRefused, "is known by another disk")
        .await;
    eventually("the leader shows that node 3 has no entry", async || {
        let metrics = members[0].get("/metrics").await;
        metrics.lines().any(|line| {
            line.starts_with("quorate_peer_matched_index")
                && line.contains("peer=\"3\"")
                && line.ends_with(" 0")
        })
    })
    .await;
    replace_third(
        &mut members,
        &links,
        NodeConfig::default(),
        Faults::default(),
    )
    .await;
    members[0].assert_clears(ProblemKind::StoreRefused).await;

    let [first, _, third] = &members;
    run_until(&first.endpoint(), "remove 3 --yes", "no longer a member").await;
    third
        .assert_shows(ProblemKind::Removed, "was removed from the cluster")
        .await;
    run_until(&first.endpoint(), "add 3 127.0.0.1:7003", "is a voter").await;
    third.assert_clears(ProblemKind::Removed).await;
}

#[tokio::test]
async fn version_skew_and_zone_majority_end_when_member_is_replaced() {
    let zoned = |zone: &str| NodeConfig::default().zone(zone);
    let (mut members, links) = cluster_with(|id| zoned(if id == 1 { "a" } else { "b" })).await;
    members[0]
        .assert_shows(
            ProblemKind::ZoneMajority,
            "Zone \"b\" has a majority of the voters, nodes 2 and 3",
        )
        .await;
    let newer = Faults::default();
    newer.machine_version.store(1, Relaxed);
    replace_third(&mut members, &links, zoned("c"), newer).await;
    members[0]
        .assert_shows(
            ProblemKind::VersionSkew,
            "with version 1 of the state machine on node 3",
        )
        .await;
    members[0]
        .wait_until_shown(ProblemKind::ZoneMajority, false)
        .await;
    replace_third(&mut members, &links, zoned("c"), Faults::default()).await;
    members[0].assert_clears(ProblemKind::VersionSkew).await;
}

#[tokio::test]
async fn endpoints_of_two_clusters_of_one_name_are_an_error() {
    let (([ours, ..], _), ([theirs, ..], _)) = &tokio::join!(cluster(), cluster());
    let endpoints = format!("{},{}", ours.endpoint(), theirs.endpoint());
    let (code, output) = run_until(
        &endpoints,
        "status --check",
        "The endpoints belong to different clusters",
    )
    .await;
    assert_eq!(code, 3, "{output}");
    for member in [ours, theirs] {
        assert!(
            output.contains(&format!(
                "cluster ID {} has",
                member.node.cluster_id().unwrap()
            )),
            "{output}"
        );
    }
    assert!(
        quorate(&endpoints, "status --json")
            .await
            .1
            .contains(r#""kind":"cluster_mismatch""#)
    );
    assert_eq!(quorate(&endpoints, "wait 2 --timeout 1").await.0, 1);
}
