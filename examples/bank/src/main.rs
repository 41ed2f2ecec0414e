//! A bank with its accounts in 16 partitions: `cargo run -p bank`. On each of three members a teller moves money, and an auditor reads all
//! balances at one moment. One member after the other is killed amid its transactions, and started again. The sum never changes.

use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use quorate::engine::Prng;
use quorate::{Host, LocalNetwork, Raft, SharedFileLog};
use quorate_partitions::Partitions;
use quorate_transactions::{Error, Table, Tablet};
use tokio::runtime::Runtime;

type Failure = Box<dyn std::error::Error>;

const MEMBERS: [u64; 3] = [1, 2, 3];
const ACCOUNTS: u64 = 64;
const OPENING_BALANCE: u64 = 100;

fn account(number: u64) -> String {
    format!("account/{number}")
}

/// Opens all accounts in one transaction, unless another member has.
async fn open_accounts(table: &Table) -> Result<(), Error> {
    table
        .transact(async |t| match t.get::<u64>(account(0)).await? {
            Some(_) => Ok(()),
            None => (0..ACCOUNTS).try_for_each(|number| t.put(account(number), OPENING_BALANCE)),
        })
        .await
}

/// Returns whether there was enough money.
async fn transfer(table: &Table, from: &str, to: &str, amount: u64) -> Result<bool, Error> {
    table
        .transact(async |t| {
            let balance: u64 = t.get(from).await?.unwrap_or(0);
            let Some(left) = balance.checked_sub(amount) else { return Ok(false) };
            t.put(from, left)?;
            let balance: u64 = t.get(to).await?.unwrap_or(0);
            t.put(to, balance + amount)?;
            Ok(true)
        })
        .await
}

/// The sum of all balances at one moment. It locks nothing.
async fn audit(table: &Table) -> Result<u64, Error> {
    let view = table.read((0..ACCOUNTS).map(account)).await?;
    (0..ACCOUNTS).map(|number| Ok(view.get(account(number))?.unwrap_or(0))).sum()
}

enum Report {
    Transfer,
    Sum(u64),
}

/// A teller and an auditor. What fails while a member is down is left at that: a transfer is whole or not at all.
async fn work(table: Table, mut random: Prng, reports: Sender<Report>) {
    while open_accounts(&table).await.is_err() {}
    let (auditor, sums) = (table.clone(), reports.clone());
    tokio::spawn(async move {
        loop {
            let _ = audit(&auditor).await.map(|sum| sums.send(Report::Sum(sum)));
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    });
    loop {
        let (from, to) = (account(random.below(ACCOUNTS)), account(random.below(ACCOUNTS)));
        if transfer(&table, &from, &to, 1 + random.below(50)).await == Ok(true) {
            let _ = reports.send(Report::Transfer);
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

/// Starts a member in a runtime of its own. Dropping that ends all its tasks wherever they are.
fn start(
    id: u64,
    folder: &Path,
    network: &LocalNetwork,
    reports: Sender<Report>,
) -> Result<Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let _entered = runtime.enter();
    let logs = SharedFileLog::open(folder.join(id.to_string()))?;
    let host =
        Host::builder("bank", id).storage(logs).transport(network.transport(id)).engine::<Raft>().start()?;
    let table = Table::new(Partitions::<Tablet>::open(&host).hosts(MEMBERS).by_hash(16).start()?)?;
    runtime.spawn(work(table, Prng(id), reports));
    Ok(runtime)
}

/// Checks every sum, until there were some new transfers and audits.
fn watch(when: &str, reports: &Receiver<Report>) -> Result<(), Failure> {
    let (mut transfers, mut audits, deadline) = (0, 0, Instant::now() + Duration::from_secs(300));
    while transfers < 20 || audits < 4 {
        match reports.recv_timeout(deadline.saturating_duration_since(Instant::now()))? {
            Report::Transfer => transfers += 1,
            Report::Sum(sum) if sum == ACCOUNTS * OPENING_BALANCE => audits += 1,
            Report::Sum(sum) => return Err(format!("{when}, an auditor finds {sum}").into()),
        }
    }
    println!(
        "{when}: {transfers} transfers, and {audits} audits that all find {}",
        ACCOUNTS * OPENING_BALANCE
    );
    Ok(())
}

fn main() -> Result<(), Failure> {
    if std::env::args().any(|argument| argument == "--version") {
        println!("bank {}", env!("CARGO_PKG_VERSION"));
        return Ok(());
    }
    let (folder, network, (sender, reports)) = (tempfile::tempdir()?, LocalNetwork::new(), channel());
    let start = |id| start(id, folder.path(), &network, sender.clone());
    let mut members = MEMBERS.into_iter().map(start).collect::<Result<Vec<_>, _>>()?;
    watch("with all members", &reports)?;
    for id in MEMBERS {
        drop(members.remove(0));
        watch(&format!("member {id} is killed"), &reports)?;
        members.push(start(id)?);
        watch(&format!("member {id} is back"), &reports)?;
    }
    Ok(())
}

#[test]
fn the_sum_never_changes_while_members_are_killed() -> Result<(), Failure> {
    main()
}
