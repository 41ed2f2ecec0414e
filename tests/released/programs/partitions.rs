//! `quorate-partitions`: key ranges that split and move, and partitions by hash. `partitions write DIRECTORY` leaves the directories of
//! four hosts behind, and `partitions read DIRECTORY` opens them.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::host::{GroupId, SharedFileLog};
use quorate::local::{LocalNetwork, SharedMemoryLog};
use quorate::{
    ApplyContext, Host, NodeConfig, NodeId, Queryable, Raft, StateMachine, snapshot_with_serde,
};
use quorate_partitions::{
    Error, Key, KeyRange, Map, Move, Partition, Partitions, PartitionsConfig, Plan, Span,
    stable_hash,
};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Stock(BTreeMap<Key, u64>);

#[derive(Serialize, Deserialize)]
enum Query {
    Count(Key),
    Total,
}

impl StateMachine for Stock {
    /// Adds to the count of each item.
    type Command = Vec<(Key, u64)>;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, delivery: Vec<(Key, u64)>) {
        for (item, count) in delivery {
            *self.0.entry(item).or_default() += count;
        }
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Stock {
    type Query = Query;
    type Answer = u64;

    fn query(&self, query: Query) -> u64 {
        match query {
            Query::Count(item) => self.0.get(&item).copied().unwrap_or(0),
            Query::Total => self.0.values().sum(),
        }
    }
}

impl Partition for Stock {
    fn keys(delivery: &Vec<(Key, u64)>) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        delivery.iter().map(|(item, _)| item)
    }

    fn query_keys(query: &Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        match query {
            Query::Count(item) => Some(item),
            Query::Total => None,
        }
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }
}

const ITEMS: [&str; 4] = ["apples", "kiwis", "pears", "tomatoes"];
const HASHES: [u64; 4] = [
    0x3c9_0836_e2ab_fa82,
    0x8207_a7a4_65ee_d622,
    0x3711_5843_49e1_9655,
    0x9887_1fd8_1d0b_e0c1,
];

fn config() -> PartitionsConfig {
    PartitionsConfig::default()
        .request_deadline(Duration::from_secs(60))
        .change_deadline(Duration::from_secs(120))
        .probe_timeout(Duration::from_secs(2))
        .founding_timeout(Duration::from_secs(30))
        .changes_max(2)
        .piece_bytes_max(16)
        .served_bytes_max(1 << 20)
}

/// Hosts 1 to 3 bootstrap the cluster. Host 4 joins.
fn start(directory: &Path) -> Fallible<Vec<(Host<Raft>, Partitions<Stock>)>> {
    let log = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let (network, mut all) = (LocalNetwork::new(), Vec::new());
    for id in 1..=4_u64 {
        let host = Host::builder("shop", id)
            .storage(SharedFileLog::open_with_config(
                directory.join(id.to_string()),
                log,
            )?)
            .transport(network.transport(id))
            .group_config(NodeConfig::default().snapshot_every_entries(8))
            .engine::<Raft>()
            .start()?;
        let builder = Partitions::<Stock>::open(&host)
            .hosts(1..=3)
            .by_range(["g"])
            .copies(3)
            .config(config());
        let partitions = if id == 4 { builder.join() } else { builder }.start()?;
        all.push((host, partitions));
    }
    Ok(all)
}

async fn stop(all: Vec<(Host<Raft>, Partitions<Stock>)>) {
    for (host, partitions) in all {
        partitions.shutdown().await;
        host.shutdown().await;
    }
}

async fn deliver(partitions: &Partitions<Stock>, times: u64) -> Fallible {
    for _ in 0..times {
        for item in ITEMS {
            partitions.propose(vec![(item.into(), 1)]).await?;
        }
    }
    Ok(())
}

async fn write(directory: &Path) -> Fallible {
    let all = start(directory)?;
    let partitions = &all[0].1;
    partitions.ready().await?;
    deliver(partitions, 10).await?;
    partitions.split("p").await?;
    partitions.add_host(4, "host-4:7000").await?;
    partitions.move_replica(Map::FIRST_GROUP, 3, 4).await?;
    partitions.settled().await?;
    deliver(partitions, 3).await?;
    stop(all).await;
    Ok(())
}

async fn read(directory: &Path) -> Fallible {
    let all = start(directory)?;
    for (_, partitions) in &all {
        for item in ITEMS {
            assert_eq!(
                partitions.query(Query::Count(item.into())).await?,
                13,
                "{item}"
            );
        }
    }
    let partitions = &all[3].1;
    let map = partitions.current_map().await?;
    let ranges: Vec<_> = map
        .partitions()
        .iter()
        .filter_map(|entry| entry.span.range().cloned())
        .collect();
    assert_eq!(
        ranges,
        [
            KeyRange::new("", "g"),
            KeyRange::new("g", "p"),
            KeyRange::starting_at("p")
        ]
    );
    let placement = map.placement(GroupId(1_000_000)).ok_or("no placement")?;
    assert_eq!(placement.hosts(), [1, 2, 4].map(NodeId));
    assert!(
        map.is_ready()
            && map.is_settled()
            && placement.joining().is_empty()
            && placement.leaving().is_empty()
    );

    partitions.split("t").await?;
    deliver(partitions, 1).await?;
    assert_eq!(
        partitions.scan(KeyRange::all(), |_| Query::Total).await?,
        [14; 4]
    );

    partitions.drain(3).await?;
    let plan: Plan = partitions.plan().await?;
    assert_eq!(
        plan.moves().len(),
        4,
        "3 partitions and a vote on the map: {plan}"
    );
    for Move { group, from, to } in plan.moves() {
        assert_eq!((*from, *to), (NodeId(3), NodeId(4)), "group {group}");
    }
    partitions.run(&plan).await?;
    partitions.remove_host(3).await?;
    assert_eq!(
        partitions.current_map().await?.hosts().collect::<Vec<_>>(),
        [1, 2, 4].map(NodeId)
    );
    assert_eq!(
        partitions
            .scan(
                KeyRange {
                    start: "g".into(),
                    end: None
                },
                |_| Query::Total
            )
            .await?,
        [14; 3]
    );
    stop(all).await;
    Ok(())
}

async fn by_hash() -> Fallible {
    let host = Host::builder("shop", 1)
        .storage(SharedMemoryLog::new())
        .transport(LocalNetwork::new().transport(1));
    let host = host.engine::<Raft>().start()?;
    let partitions = Partitions::open_with(&host, Stock::default)
        .hosts([1])
        .copies(1)
        .by_hash(16)
        .start()?;
    deliver(&partitions, 2).await?;
    assert_eq!(
        (
            partitions.id(),
            partitions.query_stale(Query::Count("kiwis".into())).await?
        ),
        (NodeId(1), 2)
    );

    // Stored data depends on the hash.
    assert_eq!(ITEMS.map(|item| stable_hash(item.as_bytes())), HASHES);
    let map = partitions.map();
    let span = &map.partition_of(b"apples").ok_or("no partition")?.span;
    assert_eq!(
        *span,
        Span::Slot {
            index: (HASHES[0] % 16) as u32,
            count: 16
        }
    );
    assert!(span.contains(b"apples") && map.group_of(b"apples") != map.group_of(b"pears"));
    assert_eq!(
        partitions
            .query_in(span, Query::Count("apples".into()))
            .await?,
        2
    );

    let refused = partitions
        .propose(vec![("apples".into(), 1), ("pears".into(), 1)])
        .await
        .expect_err("2 partitions");
    assert!(matches!(refused, Error::Apart) && !refused.may_have_happened());
    let grouped = partitions
        .group_by_partition(["apples", "pears", "apples"], |item| item.as_bytes())
        .await?;
    assert_eq!(grouped.len(), 2);
    assert!(matches!(
        partitions.split("m").await,
        Err(Error::Refused { .. })
    ));
    Ok(())
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory] => write(Path::new(directory)).await,
        ["read", directory] => read(Path::new(directory)).await,
        _ => by_hash().await,
    }
}
