//! A bank with its accounts in 16 partitions: `cargo run -p bank`.
//!
//! Each of 3 members transfers money, and audits all balances in a consistent snapshot. Each member in turn is killed during its transactions,
//! and restarted. The sum of the balances never changes.

use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use quorate::engine::Prng;
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{Host, Raft};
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

/// Creates all accounts in a single transaction, unless another member has created them.
async fn open_accounts(table: &Table) -> Result<(), Error> {
    table
        .transact(async |t| match t.get::<u64>(account(0)).await? {
            Some(_) => Ok(()),
            None => (0..ACCOUNTS).try_for_each(|number| t.put(account(number), OPENING_BALANCE)),
        })
        .await
}

/// Transfers `amount` atomically. Returns `false` if the balance of `from` is too low.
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

/// Returns the sum of all balances in a consistent snapshot. Takes no locks.
async fn audit(table: &Table) -> Result<u64, Error> {
    let view = table.read((0..ACCOUNTS).map(account)).await?;
    (0..ACCOUNTS).map(|number| Ok(view.get(account(number))?.unwrap_or(0))).sum()
}

enum Report {
    Transfer,
    Sum(u64),
}

/// Runs transfers and audits forever. Errors are ignored, because a failed transfer is applied completely or not at all.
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

/// Starts a member in its own runtime. Dropping the runtime aborts all tasks of the member, like a crash.
fn start(
    id: u64,
    directory: &Path,
    network: &LocalNetwork,
    reports: Sender<Report>,
) -> Result<Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let _entered = runtime.enter();
    let logs = SharedFileLog::open(directory.join(id.to_string()))?;
    let host =
        Host::builder("bank", id).storage(logs).transport(network.transport(id)).engine::<Raft>().start()?;
    let table = Table::new(Partitions::<Tablet>::open(&host).hosts(MEMBERS).by_hash(16).start()?)?;
    runtime.spawn(work(table, Prng(id), reports));
    Ok(runtime)
}

/// Checks the sum of every audit, until 20 further transfers and 4 further audits have been reported.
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
    let (directory, network, (sender, reports)) = (tempfile::tempdir()?, LocalNetwork::new(), channel());
    let start = |id| start(id, directory.path(), &network, sender.clone());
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
fn sum_with_killed_members_stays_constant() -> Result<(), Failure> {
    main()
}
