//! A table with a remote client. `remote_table serve DIRECTORY` opens ports for `quorate partitions`,
//! and prints their addresses as one line of JSON. It then stops each host whose ID it reads on its
//! standard input, and prints the ID.

use std::path::Path;
use std::time::Duration;

use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::FileLogConfig;
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{ClientListener, Host, NodeConfig, Raft};
use quorate_partitions::{
    KeyRange, Partitions, PartitionsConfig, PlannerConfig, RemoteConfig, RemotePartitions,
};
use quorate_status_page::StatusPageConfig;
use quorate_transactions::{Error, Table, TableConfig, Tablet, Transaction, TransactionName};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const ANY_PORT: &str = "127.0.0.1:0";
const TIMEOUT: Duration = Duration::from_secs(60);

struct Running {
    host: Host<Raft>,
    partitions: Partitions<Tablet>,
    table: Table,
    listener: ClientListener,
}

/// Starts `count` hosts, of which at most three are initial hosts.
async fn start(
    directory: &Path,
    count: u64,
    secret: &Secret,
    config: TableConfig,
) -> Fallible<Vec<Running>> {
    let log = FileLogConfig::default().segment_bytes(256 << 10);
    let planner = PlannerConfig::default().balance_leaders(false);
    let network = LocalNetwork::new();
    let mut all = Vec::new();
    for id in 1..=count {
        let host = Host::builder("bank", id)
            .storage(SharedFileLog::open_with_config(
                directory.join(id.to_string()),
                log,
            )?)
            .transport(network.transport(id))
            .group_config(NodeConfig::default().zone(format!("zone-{id}")))
            .engine::<Raft>()
            .start()?;
        let builder = Partitions::<Tablet>::open(&host)
            .hosts(1..=count.min(3))
            .copies(count.min(3) as usize)
            .by_range(["m"])
            .config(PartitionsConfig::default().planner(planner.clone()));
        let partitions = if id > 3 { builder.join() } else { builder }.start()?;
        let table =
            Table::with_config(partitions.clone(), config.clone().request_deadline(TIMEOUT))?;
        let access = ClientAccess::default().secret(Permission::Administer, secret.clone());
        let listener = table.listen(ANY_PORT, access).await?;
        all.push(Running {
            host,
            partitions,
            table,
            listener,
        });
    }
    all[0].partitions.ready().await?;
    Ok(all)
}

async fn open_accounts(transaction: &mut Transaction) -> Result<(), Error> {
    transaction.put("ada", 70_u64)?;
    transaction.put("zoe", 30_u64)
}

async fn serve(directory: &Path) -> Fallible {
    let secret = Secret::from_file(directory.join("secret"))?;
    let all = start(&directory.join("bank"), 5, &secret, TableConfig::default()).await?;
    let empty = start(&directory.join("empty"), 1, &secret, TableConfig::default()).await?;
    all[0].table.transact(open_accounts).await?;
    let page = StatusPageConfig::default()
        .open_for_partitions(ANY_PORT, &all[0].partitions)
        .await?;
    let ports = json!({
        "endpoints": [all[0].listener.local_addr()],
        "empty": empty[0].listener.local_addr(),
        "page": page.local_addr(),
    });
    println!("{ports}");
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(id) = lines.next_line().await? {
        let running = &all[id.parse::<usize>()? - 1];
        running.partitions.shutdown().await;
        running.host.shutdown().await;
        println!("{id}");
    }
    for running in [&all[0], &empty[0]] {
        assert_eq!(
            running.table.read(["zoe"]).await?.get::<u64>("zoe")?,
            Some(30)
        );
    }
    Ok(())
}

async fn remote_client(directory: &Path) -> Fallible {
    let secret = Secret::new("known to the clients of this check")?;
    let config = TableConfig::default()
        .host_retention_bytes_max(1 << 20)
        .host_data_bytes_max(Some(64 << 10));
    let all = start(directory, 1, &secret, config).await?;
    let partitions = RemotePartitions::builder("bank", [all[0].listener.local_addr().to_string()])
        .credentials(secret)
        .config(RemoteConfig::default().request_timeout(TIMEOUT))
        .connect()
        .await?;
    let table = Table::remote(partitions)?;
    table.transact(open_accounts).await?;

    // A transaction that is repeated under its stored name commits once.
    let name: TransactionName = table.name("ada").to_string().parse()?;
    let pay_interest = async |transaction: &mut Transaction| {
        let accounts = transaction.scan(KeyRange::all(), 10).await?;
        for account in &accounts {
            transaction.put(account.key(), account.value::<u64>()? + 1)?;
        }
        Ok::<_, Error>(accounts.len() as u64)
    };
    let hold = table.hold(KeyRange::all()).await?;
    for _ in 0..2 {
        assert_eq!(table.transact_as(&name, pay_interest).await?, 2);
    }
    assert!("no name".parse::<TransactionName>().is_err());
    for (mut scan, expected) in [
        (hold.scan(), [70, 30]),
        (table.scan(KeyRange::all()).await?, [71, 31]),
    ] {
        let mut balances = Vec::new();
        while let Some(page) = scan.next_page().await? {
            for account in page {
                balances.push(account.value::<u64>()?);
            }
        }
        assert_eq!(balances, expected);
    }
    hold.release().await;

    let locks = table.locks().await?;
    assert!(
        locks.locks.iter().all(|lock| !lock.is_stale) && locks.unreachable.is_empty(),
        "{locks:?}"
    );
    let plan = table.plan_lock_resolution(&[]).await?;
    assert!(table.resolve_locks(&plan).await? <= plan.locks.len() && !plan.is_truncated);

    for number in 0..1000 {
        match table
            .transact(async |t| t.put(format!("large/{number}"), "x".repeat(16 << 10)))
            .await
        {
            Ok(()) => tokio::time::sleep(Duration::from_millis(50)).await,
            Err(Error::Full { .. }) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
    Err("the host accepts more than `host_data_bytes_max`".into())
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", directory] => serve(Path::new(directory)).await,
        _ => remote_client(tempfile::tempdir()?.path()).await,
    }
}
