//! `quorate-transactions`: transactions over several partitions, named transactions, reads at a moment, and clocks.
//! `transactions write DIRECTORY` leaves the directories of three hosts behind, and `transactions read DIRECTORY` opens them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::machine::LogTime;
use quorate::transport::SystemClock;
use quorate::{Host, NodeConfig, Raft};
use quorate_partitions::Partitions;
use quorate_transactions::time::{BoundedClock, ClockAhead, HybridClock, IntervalClock};
use quorate_transactions::{
    Error, HybridTime, KEY_BYTES_MAX, Table, TableConfig, Tablet, Transaction, TransactionName,
    View,
};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Receipt {
    amount: u64,
    note: Option<String>,
}

/// What a client keeps for later.
#[derive(Serialize, Deserialize)]
struct Saved {
    in_snapshot: TransactionName,
    in_log: TransactionName,
    after_first_transfer: HybridTime,
}

fn start(directory: &Path) -> Fallible<(Vec<Host<Raft>>, Vec<Table>)> {
    let log = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let config = TableConfig::default()
        .request_deadline(Duration::from_secs(60))
        .lock_timeout(Duration::from_secs(2))
        .clock_bound_wait(false)
        .clock_ahead_max(Duration::from_secs(10))
        .history_retention(HOUR)
        .history_bytes_max(1 << 20)
        .outcome_retention(HOUR)
        .outcome_bytes_max(1 << 20);
    let (network, mut hosts, mut tables) = (LocalNetwork::new(), Vec::new(), Vec::new());
    for id in 1..=3_u64 {
        let host = Host::builder("bank", id)
            .storage(SharedFileLog::open_with_config(
                directory.join(id.to_string()),
                log,
            )?)
            .transport(network.transport(id))
            .group_config(NodeConfig::default().snapshot_every_entries(16))
            .engine::<Raft>()
            .start()?;
        let partitions = Partitions::<Tablet>::open(&host)
            .hosts([1, 2, 3])
            .by_range(["m"])
            .start()?;
        tables.push(Table::with_config(partitions, config.clone())?);
        hosts.push(host);
    }
    Ok((hosts, tables))
}

async fn stop(hosts: Vec<Host<Raft>>) {
    for host in hosts {
        host.shutdown().await;
    }
}

/// Alice and Zoe are in different partitions.
async fn transfer(transaction: &mut Transaction, amount: u64) -> Result<Receipt, Error> {
    let alice: u64 = transaction.get("alice").await?.unwrap_or(1000);
    let zoe: u64 = transaction.get("zoe").await?.unwrap_or(0);
    let receipt = Receipt {
        amount,
        note: Some("rent".to_owned()),
    };
    transaction.put("alice", alice - amount)?;
    transaction.put("zoe", zoe + amount)?;
    transaction.put("receipt", receipt.clone())?;
    Ok(receipt)
}

fn balances(view: &View) -> Result<(Option<u64>, Option<u64>), Error> {
    Ok((view.get("alice")?, view.get("zoe")?))
}

async fn write(directory: &Path) -> Fallible {
    let (hosts, tables) = start(directory)?;
    tables[0].transact(async |t| t.put("deleted", true)).await?;
    let in_snapshot = tables[0].name("alice");
    tables[0]
        .transact_as(&in_snapshot, async |t| transfer(t, 100).await)
        .await?;
    let after_first_transfer = tables[0].read(["alice", "zoe"]).await?.moment();
    tables[0].transact(async |t| t.delete("deleted")).await?;
    for table in tables.iter().cycle().take(20) {
        table.transact(async |t| transfer(t, 1).await).await?;
    }
    let in_log = tables[1].name("zoe");
    tables[1]
        .transact_as(&in_log, async |t| transfer(t, 30).await)
        .await?;
    let saved = Saved {
        in_snapshot,
        in_log,
        after_first_transfer,
    };
    std::fs::write(directory.join("saved.json"), serde_json::to_vec(&saved)?)?;
    stop(hosts).await;
    Ok(())
}

async fn read(directory: &Path) -> Fallible {
    let (hosts, tables) = start(directory)?;
    let saved: Saved = serde_json::from_slice(&std::fs::read(directory.join("saved.json"))?)?;
    let receipt = |amount| Receipt {
        amount,
        note: Some("rent".to_owned()),
    };
    for table in &tables {
        let view = table.read(["alice", "zoe", "receipt", "deleted"]).await?;
        assert_eq!(balances(&view)?, (Some(850), Some(150)));
        assert_eq!(
            (view.get("receipt")?, view.get::<bool>("deleted")?),
            (Some(receipt(30)), None)
        );
        let view = table
            .read_at(saved.after_first_transfer, ["alice", "zoe", "deleted"])
            .await?;
        assert_eq!(
            (balances(&view)?, view.get("deleted")?),
            ((Some(900), Some(100)), Some(true))
        );
    }
    assert_eq!(
        tables[0].outcome(&saved.in_snapshot).await?,
        Some(receipt(100))
    );
    let repeated = tables[2]
        .transact_as(&saved.in_log, async |t| transfer(t, 500).await)
        .await?;
    assert_eq!(repeated, receipt(30), "a name commits once");
    tables[2].transact(async |t| transfer(t, 50).await).await?;
    assert_eq!(
        balances(&tables[2].read_at(tables[2].now(), ["alice", "zoe"]).await?)?,
        (Some(800), Some(200))
    );

    let unused = tables[0].name("alice");
    assert_eq!(tables[0].outcome::<Receipt>(&unused).await?, None);
    let late = tables[0]
        .transact_as(&unused, async |t| transfer(t, 1).await)
        .await;
    assert!(matches!(late, Err(Error::Withdrawn { name }) if name == unused));
    let long = tables[0]
        .transact(async |t| t.put(vec![b'k'; KEY_BYTES_MAX + 1], 1_u8))
        .await;
    assert!(
        matches!(&long, Err(error @ Error::TooLarge { max: 1024, .. }) if !error.may_have_happened())
    );
    stop(hosts).await;
    Ok(())
}

async fn clocks() -> Fallible {
    let mut clock = HybridClock::default();
    let (first, second) = (clock.tick(LogTime(5000)), clock.tick(LogTime(4000)));
    assert_eq!(
        (first, second),
        (HybridTime::at(LogTime(5000)), first.next())
    );
    assert_eq!(
        (second.wall(), second.counter(), clock.last()),
        (LogTime(5000), 1, second)
    );
    let far = HybridTime::at(LogTime(60_000));
    let ClockAhead { time, by } = clock
        .observe(far, LogTime(5000), Duration::from_secs(10))
        .expect_err("too far");
    assert!(time == far && by > Duration::from_secs(10));

    let bounded = BoundedClock::new(SystemClock::new(), 500, Duration::from_secs(1));
    let interval = IntervalClock::new(Arc::new(bounded.clone()));
    assert!(interval.now().is_none());
    bounded.report(Duration::from_millis(2));
    assert!(interval.now().is_some());
    interval.wait_past(HybridTime::ZERO).await;
    bounded.retract();
    assert!(interval.now().is_none());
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
            read(directory.path()).await?;
            clocks().await
        }
    }
}
