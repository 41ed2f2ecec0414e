//! Partitions on disk, their backup, and the unsafe recovery of the map and of partitions.
//! `recovered_on_disk write DIRECTORY` leaves the directories of 3 hosts and a backup behind, and `recovered_on_disk read DIRECTORY` opens them.

use std::io::Cursor;
use std::path::Path;

use quorate::config::FileLogConfig;
use quorate::disk::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, OnDisk,
};
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{Host, NodeConfig, NodeId, Raft};
use quorate_partitions::{DiskPartition, Key, KeyRange, Page, Partitions};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, DiskError>;
type Running = (Host<Raft>, Partitions<OnDisk<Stock>>);

const COUNTS: TableDefinition<&[u8], u64> = TableDefinition::new("counts");
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("quorate");
const ITEMS: [&str; 4] = ["apples", "kiwis", "pears", "tomatoes"];

#[derive(Serialize, Deserialize)]
enum Command {
    Increment(Key),
    Insert(Key, u64),
    Delete(KeyRange),
}

struct Stock(Database);

impl Stock {
    fn open(directory: &Path) -> Fallible<Self> {
        let database = Database::create(directory.join("stock.redb"))?;
        let transaction = database.begin_write()?;
        transaction.open_table(COUNTS)?;
        transaction.open_table(RECORDS)?;
        transaction.commit()?;
        Ok(Self(database))
    }
}

impl DiskStateMachine for Stock {
    type Command = Command;
    type Response = ();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Fallible {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let records = batch.apply(|_, command| {
            let mut counts = transaction.open_table(COUNTS)?;
            match command {
                Command::Increment(item) => {
                    let count = counts.get(item.as_ref())?.map_or(0, |count| count.value());
                    counts.insert(item.as_ref(), count + 1)?;
                }
                Command::Insert(item, count) => _ = counts.insert(item.as_ref(), count)?,
                Command::Delete(range) => counts.retain_in(range.as_bounds(), |_, _| false)?,
            }
            Ok(())
        })?;
        for (key, value) in records {
            transaction.open_table(RECORDS)?.insert(key, &*value)?;
        }
        Ok(transaction.commit()?)
    }

    fn record(&self, key: u32) -> Fallible<Option<Vec<u8>>> {
        Ok(self
            .0
            .begin_read()?
            .open_table(RECORDS)?
            .get(key)?
            .map(|value| value.value().to_vec()))
    }

    fn flush(&self) -> Fallible {
        Ok(self.0.begin_write()?.commit()?)
    }

    fn export(&self) -> Fallible<Export> {
        let view = self.0.begin_read()?.open_table(COUNTS)?;
        Ok(Export::new(move |directory| {
            let copy = Self::open(directory)?;
            let transaction = copy.0.begin_write()?;
            for row in view.iter()? {
                let (item, count) = row?;
                transaction
                    .open_table(COUNTS)?
                    .insert(item.value(), count.value())?;
            }
            Ok(transaction.commit()?)
        }))
    }

    fn digest_view(&self) -> Fallible<DigestView> {
        let view = self.0.begin_read()?.open_table(COUNTS)?;
        Ok(DigestView::new(move |digest| {
            for row in view.iter()? {
                let (key, value) = row?;
                digest.add([key.value(), &value.value().to_le_bytes()])?;
            }
            Ok(())
        }))
    }
}

impl DiskQueryable for Stock {
    type Query = Key;
    type Answer = Option<u64>;

    fn query(&self, item: Key) -> Option<u64> {
        Some(
            self.0
                .begin_read()
                .ok()?
                .open_table(COUNTS)
                .ok()?
                .get(item.as_ref())
                .ok()??
                .value(),
        )
    }
}

impl DiskPartition for Stock {
    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        if let Command::Increment(item) = command {
            Some(item)
        } else {
            None
        }
    }

    fn query_keys(item: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [item]
    }

    /// Returns a page with 1 item.
    fn copy_range(&self, range: &KeyRange, _: usize) -> Fallible<Option<Page<Command>>> {
        let counts = self.0.begin_read()?.open_table(COUNTS)?;
        let mut rows = counts.range(range.as_bounds())?;
        let Some((item, count)) = rows.next().transpose()? else {
            return Ok(None);
        };
        let next = rows
            .next()
            .transpose()?
            .map(|(item, _)| item.value().into());
        Ok(Some(Page {
            command: Command::Insert(item.value().into(), count.value()),
            next,
        }))
    }

    fn delete_range(range: KeyRange) -> Command {
        Command::Delete(range)
    }
}

/// Starts these hosts. Hosts 1 to 3 bootstrap the cluster. Host 3 takes no snapshots of its partitions.
fn start(directory: &Path, ids: &[u64]) -> Fallible<Vec<Running>> {
    let log = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let (network, mut all) = (LocalNetwork::new(), Vec::new());
    for &id in ids {
        let data = directory.join(id.to_string());
        let host = Host::builder("shop", id)
            .storage(SharedFileLog::open_with_config(data.join("log"), log)?)
            .transport(network.transport(id))
            .group_config(NodeConfig::default().snapshot_every_entries(if id == 3 { 0 } else { 4 }))
            .engine::<Raft>()
            .start()?;
        let builder = Partitions::open_on_disk(&host, data.join("state"), Stock::open)?;
        let partitions = if id > 3 {
            builder.join()
        } else {
            builder.hosts(1..=3).by_range(["g"])
        }
        .start()?;
        all.push((host, partitions));
    }
    Ok(all)
}

async fn stop(all: Vec<Running>) {
    for (host, partitions) in all {
        partitions.shutdown().await;
        host.shutdown().await;
    }
}

async fn deliver(partitions: &Partitions<OnDisk<Stock>>) -> Fallible {
    for item in ITEMS {
        partitions.propose(Command::Increment(item.into())).await?;
    }
    Ok(())
}

/// Waits until each host has all writes, and checks the count of each item in its own replicas.
async fn expect(all: &[Running], count: u64) -> Fallible {
    for (_, partitions) in all {
        partitions.caught_up().await?;
        for item in ITEMS {
            assert_eq!(
                partitions.query_stale(item.into()).await?,
                Some(count),
                "{item}"
            );
        }
    }
    Ok(())
}

async fn write(directory: &Path) -> Fallible {
    let (all, mut backup) = (start(directory, &[1, 2, 3])?, Vec::new());
    let partitions = &all[0].1;
    partitions.ready().await?;
    deliver(partitions).await?;
    partitions.split("p").await?;
    partitions.backup(&mut backup).await?;
    std::fs::write(directory.join("backup"), backup)?;
    deliver(partitions).await?;
    expect(&all, 2).await?;
    stop(all).await;

    ["1", "2"]
        .iter()
        .try_for_each(|lost| std::fs::remove_dir_all(directory.join(lost)))?;
    let all = start(directory, &[3, 4, 5])?;
    let partitions = &all[0].1;
    let plan = partitions.plan_recovery([1, 2]).await?;
    assert!(plan.map.is_some() && plan.partitions.len() == 3, "{plan}");
    partitions.unsafe_recover(&plan).await?;
    partitions.replace_host(1, 4, "host-4:7000").await?;
    partitions.replace_host(2, 5, "host-5:7000").await?;
    partitions.settled().await?;
    deliver(partitions).await?;
    expect(&all, 3).await?;
    stop(all).await;
    Ok(())
}

async fn read(directory: &Path) -> Fallible {
    let all = start(directory, &[3, 4, 5])?;
    expect(&all, 3).await?;
    for (_, partitions) in &all {
        let map = partitions.current_map().await?;
        let ranges: Vec<_> = map
            .partitions()
            .iter()
            .filter_map(|it| it.span.range().cloned())
            .collect();
        assert_eq!(
            ranges,
            [
                KeyRange::new("", "g"),
                KeyRange::new("g", "p"),
                KeyRange::starting_at("p")
            ]
        );
        assert_eq!(map.hosts().collect::<Vec<_>>(), [3, 4, 5].map(NodeId));
        assert!(
            map.epoch() > 1_000_000_000_000 && map.is_settled() && !map.is_recovering(),
            "{map}"
        );
        assert!(
            map.partitions().iter().all(|it| it.group.0 >= 2_000_000),
            "{map}"
        );
    }
    all[1].1.split("t").await?;
    deliver(&all[2].1).await?;
    expect(&all, 4).await?;
    stop(all).await;

    let all = start(&directory.join("restored"), &[1, 2, 3])?;
    all[0].1.ready().await?;
    let summary = all[0]
        .1
        .restore(Cursor::new(std::fs::read(directory.join("backup"))?))
        .await?;
    assert_eq!(summary.spans.len(), 3);
    expect(&all, 1).await?;
    stop(all).await;
    Ok(())
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory] => write(Path::new(directory)).await,
        ["read", directory] => read(Path::new(directory)).await,
        _ => {
            let directory = tempfile::tempdir()?;
            write(directory.path()).await?;
            read(directory.path()).await
        }
    }
}
