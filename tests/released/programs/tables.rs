//! Version 1 of a table: bulk loads, range reads, history holds, the queues of contended keys, and backups.
//! `tables write DIRECTORY` leaves the directories of 3 hosts and a backup behind, and `tables read DIRECTORY` opens them.

use std::cell::Cell;
use std::io::Cursor;
use std::path::Path;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{Host, NodeConfig, Raft};
use quorate_partitions::{KeyRange, Partitions, Span};
use quorate_transactions::{Error, HybridTime, Scan, Table, TableConfig, Tablet, Transaction};

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const HOUR: Duration = Duration::from_secs(3600);
/// The effects of round 0 are in the snapshots, and those of round 1 are only in the logs.
const ROUNDS: [u64; 2] = [0, 1];

struct Cluster {
    hosts: Vec<Host<Raft>>,
    tables: Vec<Table>,
}

/// Starts 3 hosts. The history is short, so only a hold keeps an old version. A ticket stays in its queue for `lock_timeout`.
async fn start(
    directory: &Path,
    snapshot_every_entries: u64,
    lock_timeout: Duration,
) -> Fallible<Cluster> {
    let log = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let config = TableConfig::default()
        .request_deadline(HOUR)
        .lock_timeout(lock_timeout)
        .history_retention(Duration::from_secs(1))
        .outcome_retention(2 * HOUR);
    let (network, mut hosts, mut all) = (LocalNetwork::new(), Vec::new(), Vec::new());
    for id in 1..=3_u64 {
        let host = Host::builder("shop", id)
            .storage(SharedFileLog::open_with_config(
                directory.join(id.to_string()),
                log,
            )?)
            .transport(network.transport(id))
            .group_config(NodeConfig::default().snapshot_every_entries(snapshot_every_entries))
            .engine::<Raft>()
            .start()?;
        all.push(
            Partitions::<Tablet>::open(&host)
                .hosts([1, 2, 3])
                .by_range(["item/m"])
                .start()?,
        );
        hosts.push(host);
    }
    let mut tables = Vec::new();
    for partitions in all {
        partitions.caught_up().await?;
        tables.push(Table::with_config(partitions, config.clone())?);
    }
    Ok(Cluster { hosts, tables })
}

async fn stop(hosts: &[Host<Raft>]) {
    for host in hosts {
        host.shutdown().await;
    }
}

/// Returns the range of the 2 items, which are in different partitions.
fn items() -> KeyRange {
    KeyRange::new("item/", "item0")
}

async fn counts(mut scan: Scan) -> Fallible<Vec<u8>> {
    let mut counts = Vec::new();
    while let Some(page) = scan.next_page().await? {
        for entry in page {
            counts.push(entry.value()?);
        }
    }
    Ok(counts)
}

/// Adds 1 to each item that a range read finds.
async fn restock(transaction: &mut Transaction) -> Result<(), Error> {
    for entry in transaction.scan(items(), 10).await? {
        transaction.put(entry.key(), entry.value::<u8>()? + 1)?;
    }
    Ok(())
}

/// Stops the hosts while a hold keeps the items, and while a transaction has its turn on a contended key.
async fn write_round(Cluster { hosts, tables }: Cluster, round: u64) -> Fallible {
    let hold = tables[0].hold(items()).await?;
    tables[0]
        .transact(async |t| t.put(format!("held/{round}"), hold.timestamp()))
        .await?;
    tables[1].transact(restock).await?;

    let (key, runs, has_turn) = (
        format!("contended/{round}"),
        Cell::new(0_u64),
        tokio::sync::Notify::new(),
    );
    let contend = async |transaction: &mut Transaction| {
        transaction.get::<u64>(&key).await?;
        runs.set(runs.get() + 1);
        if runs.get() > 2 {
            has_turn.notify_one();
            std::future::pending::<()>().await;
        }
        tables[2]
            .transact(async |t| t.put(&key, runs.get()))
            .await?;
        transaction.put(&key, 0_u64)
    };
    let finish = async {
        has_turn.notified().await;
        for count in 0..8_u8 {
            tokio::time::sleep(Duration::from_millis(200)).await;
            for key in ["a", "z"] {
                tables[0].transact(async |t| t.put(key, count)).await?;
            }
        }
        stop(&hosts).await;
        Ok(())
    };
    tokio::select! {
        ended = tables[1].transact(contend) => panic!("the transaction has ended with {ended:?}"),
        finished = finish => finished,
    }
}

async fn write(directory: &Path) -> Fallible {
    let cluster = start(directory, 4, HOUR / 2).await?;
    let load = cluster.tables[0].bulk_load(7);
    load.begin(cluster.tables[0].now()).await?;
    // The encoding of a `u8` is that byte.
    load.write([
        ("item/apples".into(), vec![10].into()),
        ("item/pears".into(), vec![20].into()),
    ])
    .await?;
    load.finish().await?;
    write_round(cluster, ROUNDS[0]).await?;

    let (cluster, mut backup) = (start(directory, 0, HOUR / 2).await?, Vec::new());
    cluster.tables[0].backup(&mut backup).await?;
    std::fs::write(directory.join("backup"), backup)?;
    write_round(cluster, ROUNDS[1]).await
}

async fn read(directory: &Path) -> Fallible {
    let Cluster { hosts, tables } = start(directory, 0, HOUR / 2).await?;
    for table in &tables {
        assert_eq!(counts(table.scan(items()).await?).await?, [12, 22]);
    }
    for (round, expected) in ROUNDS.into_iter().zip([[10, 20], [11, 21]]) {
        let key = format!("held/{round}");
        let held: HybridTime = tables[0]
            .read([&key])
            .await?
            .get(&key)?
            .ok_or("no timestamp")?;
        assert_eq!(counts(tables[0].scan_at(held, items())).await?, expected);
    }
    let status = tables[0]
        .tablet_status(&Span::Range(KeyRange::new("", "item/m")))
        .await?;
    assert!(status.held_bytes > 0 && status.queued == 2, "{status:?}");
    stop(&hosts).await;

    // The owners of the tickets are gone, so their keys become free.
    let Cluster { hosts, tables } = start(directory, 0, Duration::from_millis(200)).await?;
    for key in ROUNDS.map(|round| format!("contended/{round}")) {
        let replace = async |t: &mut Transaction| {
            let old = t.get::<u64>(&key).await?;
            t.put(&key, 3_u64).map(|()| old)
        };
        assert_eq!(tables[0].transact(replace).await?, Some(2));
    }
    tables[0].transact(restock).await?;
    assert_eq!(counts(tables[2].scan(items()).await?).await?, [13, 23]);
    stop(&hosts).await;

    let Cluster { hosts, tables } = start(&directory.join("restored"), 0, HOUR / 2).await?;
    let summary = tables[0]
        .restore(Cursor::new(std::fs::read(directory.join("backup"))?))
        .await?;
    assert_eq!((summary.is_table(), summary.keys), (true, Some(6)));
    assert_eq!(counts(tables[1].scan(items()).await?).await?, [11, 21]);
    stop(&hosts).await;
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
