//! The bank in a single process, with its accounts in 16 partitions: `cargo run -p bank`.
//!
//! Each of three members transfers money, and audits all balances in a consistent snapshot. Each
//! member in turn is killed during its transactions, and restarted. The sum of the balances never
//! changes.

use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use quorate::engine::Prng;
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{Host, Raft};
use quorate_partitions::Partitions;
use quorate_transactions::{Table, Tablet};
use tokio::runtime::Runtime;

use crate::{CLUSTER, Failure, accounts};

const MEMBERS: [u64; 3] = [1, 2, 3];
const ACCOUNTS: u32 = 64;
const OPENING_BALANCE: u64 = 100;
const TOTAL: u128 = ACCOUNTS as u128 * OPENING_BALANCE as u128;

/// What a worker has completed: a transfer, or an audit with the sum of all balances.
enum Report {
    Transfer,
    Sum(u128),
}

/// Runs transfers and audits forever. Errors are ignored, because a failed transfer is applied
/// completely or not at all.
async fn work(table: Table, mut random: Prng, reports: Sender<Report>) {
    while accounts::open(&table, ACCOUNTS, OPENING_BALANCE)
        .await
        .is_err()
    {}
    let auditor = table.clone();
    let sums = reports.clone();
    tokio::spawn(async move {
        loop {
            let _ = accounts::audit(&auditor, |_, _| ())
                .await
                .map(|(_, sum)| sums.send(Report::Sum(sum)));
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    });
    loop {
        let [from, to] = [(); 2].map(|()| random.below(ACCOUNTS.into()) as u32);
        let name = table.name(accounts::key(from));
        if accounts::transfer(&table, &name, from, to, 1 + random.below(50)).await == Ok(true) {
            let _ = reports.send(Report::Transfer);
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

/// Starts a member in its own runtime. Dropping the runtime aborts all tasks of the member, like a
/// crash.
fn start(
    id: u64,
    directory: &Path,
    network: &LocalNetwork,
    reports: Sender<Report>,
) -> Result<Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let _entered = runtime.enter();
    let logs = SharedFileLog::open(directory.join(id.to_string()))?;
    let host = Host::builder(CLUSTER, id)
        .storage(logs)
        .transport(network.transport(id))
        .engine::<Raft>()
        .start()?;
    let table = Table::new(
        Partitions::<Tablet>::open(&host)
            .hosts(MEMBERS)
            .by_hash(16)
            .start()?,
    )?;
    runtime.spawn(work(table, Prng(id), reports));
    Ok(runtime)
}

/// Checks the sum of every audit, until 20 further transfers and four further audits have been
/// reported.
fn watch(when: &str, reports: &Receiver<Report>) -> Result<(), Failure> {
    let mut transfers = 0;
    let mut audits = 0;
    let deadline = Instant::now() + Duration::from_secs(300);
    while transfers < 20 || audits < 4 {
        match reports.recv_timeout(deadline.saturating_duration_since(Instant::now()))? {
            Report::Transfer => transfers += 1,
            Report::Sum(sum) if sum == TOTAL => audits += 1,
            Report::Sum(sum) => return Err(format!("{when}, an auditor finds {sum}").into()),
        }
    }
    println!("{when}: {transfers} transfers, and {audits} audits that all find {TOTAL}");
    Ok(())
}

pub(crate) fn run() -> Result<(), Failure> {
    let directory = tempfile::tempdir()?;
    let network = LocalNetwork::new();
    let (sender, reports) = channel();
    let start = |id| start(id, directory.path(), &network, sender.clone());
    let mut members = MEMBERS
        .into_iter()
        .map(start)
        .collect::<Result<Vec<_>, _>>()?;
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
    run()
}
