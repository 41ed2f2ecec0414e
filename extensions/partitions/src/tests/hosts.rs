//! Partitions on real hosts in one process: with threads and real time.

use std::time::Duration;

use ::quorate_tests::ClusterSetup;
use ::quorate_tests::wait::Wait;
use quorate::config::RaftConfig;
use quorate::engine::AutoEngine;
use quorate::{Host, Raft};
use quorate_consensus_api::GroupId;
use quorate_node::NodeConfig;

use super::actors::all_keys;
use super::table::{Append, Lookup, Rows, Table};
use crate::{
    Error, GroupHealth, Key, KeyRange, Map, Partitions, PartitionsBuilder, PartitionsConfig,
    PlannerConfig, Report, Span,
};

/// A timeout that does not expire even on a slow machine.
const LONG: Duration = Duration::from_secs(300);

fn open(host: &Host<Raft>) -> PartitionsBuilder<Table, AutoEngine, Raft> {
    Partitions::open(host).config(
        PartitionsConfig::default()
            .request_deadline(LONG)
            .founding_timeout(LONG),
    )
}

fn in_memory(count: u64) -> Vec<Host<Raft>> {
    let config = NodeConfig::default()
        .request_timeout(LONG)
        .command_bytes_max(4 << 10);
    let setup = ClusterSetup::new("table", 1..=count)
        .config(config)
        .for_hosts();
    (1..=count).map(|id| setup.start_host(id)).collect()
}

/// Appends a value. Returns false if the outcome is unknown, because a slow machine may hold an
/// election at any time.
async fn append(partitions: &Partitions<Table>, key: &Key, value: u64) -> bool {
    match partitions.propose(Append(vec![key.clone()], value)).await {
        Ok(_) => true,
        Err(Error::OutcomeUnknown { .. }) => false,
        Err(error) => panic!("{error}"),
    }
}

async fn rows(partitions: &Partitions<Table>, range: KeyRange) -> Vec<Rows> {
    let lookup = |span: &Span| Lookup::Rows(span.range().unwrap_or(&range).clone());
    partitions.scan(range.clone(), lookup).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hash_partitions_are_reachable_from_every_host() {
    let hosts = in_memory(3);
    let all: Vec<_> = hosts
        .iter()
        .map(|host| {
            open(host)
                .hosts(1..=3)
                .by_hash(6)
                .copies(1)
                .start()
                .unwrap()
        })
        .collect();
    for (value, key) in (0..).zip(all_keys()) {
        while !append(&all[value as usize % 3], &key, value).await {}
        for partitions in &all {
            let lookup = Lookup::Last(key.clone());
            assert_eq!(
                partitions.query(lookup.clone()).await.unwrap()[&key],
                [value]
            );
            assert_eq!(
                partitions.query_stale(lookup).await.unwrap()[&key],
                [value],
                "there is one copy"
            );
        }
    }
    all[0].ready().await.unwrap();
    assert_eq!((hosts[0].groups().len(), all[0].led().len()), (3, 2));
    let parts = rows(&all[1], KeyRange::new("c", "f")).await;
    assert_eq!((parts.len(), parts.iter().map(Rows::len).sum()), (6, 3));

    let together = all[0]
        .group_by_partition(all_keys(), Key::as_ref)
        .await
        .unwrap();
    assert_eq!(
        (together[0][0].as_ref(), together.concat().len()),
        (&b"a"[..], 16)
    );
    for keys in &together {
        assert_ne!(
            all[2].propose(Append(keys.clone(), 99)).await,
            Err(Error::Apart)
        );
    }
    let apart = Append(vec![together[0][0].clone(), together[1][0].clone()], 99);
    assert_eq!(all[2].propose(apart).await, Err(Error::Apart));
    for partitions in &all {
        for (keys, words) in [
            (vec![], "names no key"),
            (vec![vec![0; 5000].into()], "over the limit of 4096"),
        ] {
            let refused = partitions.propose(Append(keys, 0)).await.unwrap_err();
            assert!(
                refused.to_string().contains(words) && !refused.may_have_happened(),
                "{refused}"
            );
        }
    }
}

#[tokio::test]
async fn reopen_after_shutdown_keeps_data_and_other_groups() {
    let host = in_memory(1).remove(0);
    let other_group = host.group(7, [1], Table::default()).start().unwrap();
    let partitions = open(&host).hosts([1]).by_range(["g", "p"]).start().unwrap();
    assert!(append(&partitions, &"h".into(), 1).await);
    partitions.ready().await.unwrap();
    partitions.shutdown().await;
    assert_eq!(
        partitions.query(Lookup::Last("h".into())).await,
        Err(Error::Stopped)
    );

    let partitions = open(&host).hosts([1]).by_hash(2).start().unwrap();
    assert_eq!(
        rows(&partitions, KeyRange::new("h", "q")).await,
        [[("h".into(), vec![1])].into(), Rows::new()]
    );
    assert_eq!(
        host.groups()[..3],
        [GroupId::ZERO, GroupId(7), Map::FIRST_GROUP]
    );
    assert_eq!(other_group.propose(Append(Vec::new(), 0)).await, Ok(0));
}

#[tokio::test]
async fn start_invalid_options_fails_with_remedy() {
    let host = in_memory(1).remove(0);
    let cases = [
        (
            open(&host).by_hash(4),
            "a host that is added later starts with `join()`",
        ),
        (open(&host).hosts([1]), "by_hash or by_range must be given"),
        (open(&host).hosts([1, 1]).by_hash(4), "each once"),
        (
            open(&host).hosts([1]).by_hash(0),
            "by_hash is 0; it may be 1 to 16384",
        ),
        (
            open(&host).hosts([1]).by_range([vec![0; 1025]]),
            "keys of 1 to 1024 bytes",
        ),
        (
            open(&host).hosts([1, 2]).by_hash(4).copies(3),
            "copies is 3",
        ),
        (
            open(&host).hosts([1, 2]).zones([(1, "a")]).by_hash(4),
            "zones must name the same hosts",
        ),
        (
            open(&host).hosts([1]).zones([(1, "")]).by_hash(4),
            "names of 1 to 255 bytes",
        ),
        (
            open(&host)
                .join()
                .config(PartitionsConfig::default().planner(PlannerConfig::default().moves_max(0))),
            "moves_max is 0",
        ),
        (
            open(&host)
                .join()
                .config(PartitionsConfig::default().changes_max(0)),
            "changes_max is 0",
        ),
    ];
    for (builder, words) in cases {
        let error = builder.start().unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(host.groups(), [], "nothing was written");
    let config = PartitionsConfig::default().request_deadline(Duration::from_millis(2));
    let waiting = open(&host).join().config(config).start().unwrap();
    let error = waiting
        .query(Lookup::Last("a".into()))
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("waits to be added"), "{error}");
}

#[tokio::test]
async fn report_ranks_hosts_by_engine_priority() {
    let hosts = in_memory(2);
    let start = |(host, priority)| {
        let options = RaftConfig::default().priority(priority);
        open(host)
            .hosts([1, 2])
            .by_hash(1)
            .engine_options(options)
            .start()
            .unwrap()
    };
    let all: Vec<_> = hosts.iter().zip([0, 1]).map(start).collect();
    let ranks = complete_report(&all[0])
        .await
        .hosts
        .into_iter()
        .map(|host| host.leader_rank.unwrap());
    assert!(ranks.is_sorted_by(|low, high| low < high));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn report_of_several_pages_has_every_replica() {
    let hosts = in_memory(2);
    let all: Vec<_> = hosts
        .iter()
        .map(|host| {
            open(host)
                .hosts([1, 2])
                .by_hash(4200)
                .copies(1)
                .start()
                .unwrap()
        })
        .collect();
    let report = complete_report(&all[0]).await;
    assert!(
        report.hosts.iter().all(|host| host.leaders == 2100),
        "a page has 2,048 replicas"
    );
}

/// Returns the first report in which all groups are healthy, because a slow machine may miss any
/// timeout.
async fn complete_report(partitions: &Partitions<Table>) -> Report {
    partitions.ready().await.unwrap();
    let is_healthy = |report: &Report| {
        report
            .groups()
            .all(|group| group.health == GroupHealth::Healthy)
    };
    let wait = Wait {
        timeout: LONG,
        interval: Duration::from_secs(1),
    };
    wait.until("healthy groups", async || {
        Some(partitions.report().await.unwrap()).filter(is_healthy)
    })
    .await
}
