//! Partitions in memory with remote clients, the planner, the report, and a backup.
//! `remote_partitions write DIRECTORY` leaves the directories of three hosts and a backup behind,
//! and `remote_partitions read DIRECTORY` opens them.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate::client::{ClientAccess, ClientCredentials, Permission, Secret};
use quorate::config::{ClientListenerConfig, FileLogConfig};
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{
    ApplyContext, ClientListener, Host, NodeConfig, NodeId, Queryable, Raft, StateMachine,
    snapshot_with_serde,
};
use quorate_partitions::backup::Summary;
use quorate_partitions::{
    ClientPolicy, Error, GroupHealth, HostState, Key, KeyRange, Partition, Partitions,
    PartitionsAdmin, PartitionsConfig, PlannerConfig, RemoteConfig, RemotePartitions, ReplicaRole,
};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const ITEMS: [&str; 4] = ["apples", "kiwis", "pears", "tomatoes"];
const SERVICE: &str = "known to the service of this check";
const OPERATOR: &str = "known to the operators of this check";
const TIMEOUT: Duration = Duration::from_secs(60);
const ITEM_BYTES: u64 = 1000;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Stock(BTreeMap<Key, u64>);

impl StateMachine for Stock {
    /// An item, and the amount to add.
    type Command = (Key, u64);
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, (item, amount): (Key, u64)) -> u64 {
        let count = self.0.entry(item).or_default();
        *count += amount;
        *count
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Stock {
    /// An item, or `None` for the total.
    type Query = Option<Key>;
    type Answer = u64;

    fn query(&self, item: Option<Key>) -> u64 {
        match item {
            Some(item) => self.0.get(&item).copied().unwrap_or(0),
            None => self.0.values().sum(),
        }
    }
}

impl Partition for Stock {
    fn keys((item, _): &(Key, u64)) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [item]
    }

    fn query_keys(item: &Option<Key>) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        item
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }

    fn size_bytes(&self) -> Option<u64> {
        Some(self.0.len() as u64 * ITEM_BYTES)
    }

    fn split_key(&self) -> Option<Key> {
        self.0.keys().nth(self.0.len() / 2).cloned()
    }
}

/// Only operators may add nothing, and nobody may add more than 1.
struct Policy;

impl ClientPolicy<Stock> for Policy {
    fn permission(&self, (_, amount): &(Key, u64)) -> Permission {
        if *amount == 0 {
            Permission::Administer
        } else {
            Permission::Write
        }
    }

    fn rewrite(&self, (item, amount): (Key, u64), _granted: Permission) -> (Key, u64) {
        (item, amount.min(1))
    }

    fn settings(&self) -> Bytes {
        Bytes::from_static(b"one at a time")
    }
}

struct Running {
    host: Host<Raft>,
    partitions: Partitions<Stock>,
    listener: ClientListener,
}

/// Starts three hosts, whose planner splits a range with more than three items. Host 3 takes no snapshots.
async fn start(directory: &Path) -> Fallible<Vec<Running>> {
    let log = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let planner = PlannerConfig::default()
        .balance_leaders(false)
        .split_ranges(true)
        .range_bytes_max(3 * ITEM_BYTES + 1)
        .interval(Duration::from_millis(200));
    let access = ClientAccess::default()
        .secret(Permission::Write, Secret::new(SERVICE)?)
        .secret(Permission::Administer, Secret::new(OPERATOR)?);
    let network = LocalNetwork::new();
    let mut all = Vec::new();
    for id in 1..=3_u64 {
        let host = Host::builder("shop", id)
            .storage(SharedFileLog::open_with_config(
                directory.join(id.to_string()),
                log,
            )?)
            .transport(network.transport(id))
            .group_config(NodeConfig::default().snapshot_every_entries(if id == 3 { 0 } else { 4 }))
            .engine::<Raft>()
            .start()?;
        let partitions = Partitions::<Stock>::open(&host)
            .hosts(1..=3)
            .zones([(1, "a"), (2, "b"), (3, "c")])
            .by_range([""])
            .config(
                PartitionsConfig::default()
                    .request_deadline(TIMEOUT)
                    .planner(planner.clone()),
            )
            .start()?;
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let listener = ClientListenerConfig::default().serve_host(socket, &host, access.clone())?;
        partitions.serve_with(&listener, Policy)?;
        all.push(Running {
            host,
            partitions,
            listener,
        });
    }
    for running in &all {
        running.partitions.caught_up().await?;
    }
    Ok(all)
}

async fn stop(all: Vec<Running>) {
    for Running {
        host, partitions, ..
    } in all
    {
        partitions.shutdown().await;
        host.shutdown().await;
    }
}

async fn connect(all: &[Running]) -> Fallible<(RemotePartitions<Stock>, PartitionsAdmin)> {
    let address = all[0].listener.local_addr().to_string();
    let config = RemoteConfig::default()
        .request_timeout(TIMEOUT)
        .attempt_timeout(Duration::from_secs(10))
        .refresh_interval(Duration::from_millis(100));
    let builder = RemotePartitions::builder("shop", [&address]).credentials(Secret::new(SERVICE)?);
    let operator = ClientCredentials::default().secret(Secret::new(OPERATOR)?);
    Ok((
        builder.config(config).connect().await?,
        PartitionsAdmin::remote("shop", [address], operator),
    ))
}

async fn deliver(remote: &RemotePartitions<Stock>, expected: u64) -> Fallible {
    for item in ITEMS {
        assert_eq!(remote.propose((item.into(), 5)).await?, expected, "{item}");
    }
    Ok(())
}

/// Waits until the report shows two healthy partitions, and checks its other parts.
async fn check_report(admin: &PartitionsAdmin) -> Fallible {
    let report = loop {
        let report = admin.report().await?;
        let is_healthy = report
            .groups()
            .all(|group| group.health == GroupHealth::Healthy);
        let has_sizes = report
            .partitions
            .iter()
            .all(|it| it.bytes == Some(2 * ITEM_BYTES));
        if report.partitions.len() == 2 && is_healthy && has_sizes && report.problems().is_empty() {
            break report;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let host = report.host(NodeId(2)).ok_or("host 2 is missing")?;
    assert_eq!(
        (host.state, host.zone.as_deref(), host.is_draining),
        (HostState::Up, Some("b"), false)
    );
    let upper = &report.partitions[1];
    assert_eq!(
        (upper.span.range(), upper.stuck_locks),
        (Some(&KeyRange::starting_at("pears")), 0)
    );
    assert!(
        upper
            .group
            .replicas
            .iter()
            .any(|it| it.role == ReplicaRole::Leader && it.is_voter)
    );
    assert_eq!((report.reporter, upper.group.copies), (NodeId(1), 3));
    Ok(())
}

async fn write(directory: &Path) -> Fallible {
    let all = start(directory).await?;
    let (remote, admin) = connect(&all).await?;
    assert_eq!(
        (remote.permission(), &remote.settings()[..]),
        (Permission::Write, &b"one at a time"[..])
    );
    assert!(admin.is_partitioned().await? && !admin.is_table().await?);
    deliver(&remote, 1).await?;
    check_report(&admin).await?;
    all[0].partitions.settled().await?;
    assert!(matches!(
        remote.propose(("kiwis".into(), 0)).await,
        Err(Error::Refused { .. })
    ));

    let mut backup = Vec::new();
    assert_eq!(admin.backup(&mut backup).await?.spans.len(), 2);
    std::fs::write(directory.join("backup"), backup)?;
    deliver(&remote, 2).await?;

    let group = admin
        .current_map()
        .await?
        .group_of(b"kiwis")
        .ok_or("no group")?;
    all[0].partitions.transfer_leader(group, 3).await?;
    let report = all[2].partitions.report().await?;
    assert_eq!(report.partitions[0].group.id, group);
    while remote.reachable_hosts().len() < 3 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(remote.propose_at_most_once(("kiwis".into(), 1)).await?, 3);
    stop(all).await;
    Ok(())
}

async fn read(directory: &Path) -> Fallible {
    let all = start(directory).await?;
    let (remote, admin) = connect(&all).await?;
    check_report(&admin).await?;
    assert_eq!(remote.scan(KeyRange::all(), |_| None).await?, [5, 4]);
    assert_eq!(remote.propose(("pears".into(), 1)).await?, 3);
    for running in &all {
        running.partitions.caught_up().await?;
        assert_eq!(
            running.partitions.query_stale(Some("kiwis".into())).await?,
            3
        );
    }
    stop(all).await;

    let backup = std::fs::read(directory.join("backup"))?;
    let summary = Summary::verify(&backup[..]).await?;
    assert_eq!(
        (
            summary.cluster.as_str(),
            summary.is_table(),
            summary.spans.len()
        ),
        ("shop", false, 2)
    );
    assert!(Summary::verify(&backup[..backup.len() - 1]).await.is_err());
    let all = start(&directory.join("restored")).await?;
    all[0].partitions.restore(Cursor::new(backup)).await?;
    let (remote, _) = connect(&all).await?;
    assert_eq!(remote.query(Some("tomatoes".into())).await?, 1);
    deliver(&remote, 2).await?;
    stop(all).await;
    Ok(())
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory] => write(Path::new(directory)).await,
        ["read", directory] => read(Path::new(directory)).await,
        _ => write(tempfile::tempdir()?.path()).await,
    }
}
