//! A split on disk that was abandoned, because a key could not be copied.
//! `abandoned_split write DIRECTORY` leaves the directories of 3 hosts behind, and `abandoned_split read DIRECTORY` opens them.

use std::path::Path;

use quorate::config::FileLogConfig;
use quorate::disk::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, OnDisk,
};
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{Host, NodeConfig, Raft};
use quorate_partitions::{DiskPartition, Error, Key, KeyRange, Page, Partitions};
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
    /// Stands for a page that the encoding refuses.
    #[serde(skip)]
    Unencodable,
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
                Command::Unencodable => {}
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

    /// Returns a page with 1 item. The page of the tomatoes cannot be encoded while their count is 1.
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
        let command = match (item.value(), count.value()) {
            (b"tomatoes", 1) => Command::Unencodable,
            (item, count) => Command::Insert(item.into(), count),
        };
        Ok(Some(Page { command, next }))
    }

    fn delete_range(range: KeyRange) -> Command {
        Command::Delete(range)
    }
}

/// Host 3 takes no snapshots of its partitions.
fn start(directory: &Path) -> Fallible<Vec<Running>> {
    let log = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let (network, mut all) = (LocalNetwork::new(), Vec::new());
    for id in 1..=3 {
        let data = directory.join(id.to_string());
        let host = Host::builder("shop", id)
            .storage(SharedFileLog::open_with_config(data.join("log"), log)?)
            .transport(network.transport(id))
            .group_config(NodeConfig::default().snapshot_every_entries(if id == 3 { 0 } else { 4 }))
            .engine::<Raft>()
            .start()?;
        let builder = Partitions::open_on_disk(&host, data.join("state"), Stock::open)?;
        let partitions = builder.hosts(1..=3).by_range(["g"]).start()?;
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

async fn expect_ranges(all: &[Running], expected: &[KeyRange]) -> Fallible {
    for (_, partitions) in all {
        partitions.settled().await?;
        let map = partitions.current_map().await?;
        let ranges: Vec<_> = map
            .partitions()
            .iter()
            .filter_map(|it| it.span.range().cloned())
            .collect();
        assert_eq!(ranges, expected);
    }
    Ok(())
}

async fn write(directory: &Path) -> Fallible {
    let all = start(directory)?;
    let partitions = &all[0].1;
    partitions.ready().await?;
    deliver(partitions).await?;
    let abandoned = partitions.split("p").await;
    assert!(
        matches!(&abandoned, Err(Error::Refused { reason }) if reason.contains("abandoned")),
        "{abandoned:?}"
    );
    expect(&all, 1).await?;
    stop(all).await;
    Ok(())
}

/// The upper half serves in its old partition, and the same split succeeds once its keys can be copied.
async fn read(directory: &Path) -> Fallible {
    let all = start(directory)?;
    expect(&all, 1).await?;
    expect_ranges(&all, &[KeyRange::new("", "g"), KeyRange::starting_at("g")]).await?;
    deliver(&all[2].1).await?;
    all[1].1.split("p").await?;
    expect_ranges(
        &all,
        &[
            KeyRange::new("", "g"),
            KeyRange::new("g", "p"),
            KeyRange::starting_at("p"),
        ],
    )
    .await?;
    expect(&all, 2).await?;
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
