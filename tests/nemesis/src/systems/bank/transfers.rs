//! [`Transfers`]: tellers that repeat named transfers until they have a result, and an auditor.
//! Each client keeps its table for the whole run.

use std::fs;
use std::ops::Range;
use std::sync::{Mutex, OnceLock};
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_lock::lock;
use quorate_partitions::KeyRange;
use quorate_transactions::{Error, Table, Tablet, Transaction, TransactionName};

use super::ledger::{ACCOUNTS, Audit, Ledger, OPENING_BALANCE, TELLERS, Transfer};
use crate::cluster::NemesisCluster;
use crate::systems::partitions::Hosts;
use crate::workloads::{Client, Successes, Verdict, Workload};

/// Some transfers exceed the balance.
const AMOUNT_MAX: u64 = 60;

pub(super) struct Transfers<'a> {
    pub(super) hosts: Hosts<'a, Tablet>,
    ledger: Mutex<Ledger>,
    successes: Successes,
    /// The first transfer with a result, with its client and its name. Every backup has that
    /// transfer.
    first: OnceLock<(Table, TransactionName, Transfer)>,
}

/// Returns the key of an account, as `examples/bank` names it.
pub(super) fn account(number: u64) -> String {
    format!("account/{number:08}")
}

/// Returns the keys of all counters and then of all accounts, in ascending order.
fn keys() -> Vec<String> {
    (0..TELLERS as u64)
        .map(counter)
        .chain((0..ACCOUNTS).map(account))
        .collect()
}

fn counter(teller: u64) -> String {
    format!("account-counter/{teller}")
}

/// Makes a transfer at most once under `name`. Returns the teller's new counter, and whether the
/// funds were sufficient.
async fn execute(
    table: &Table,
    name: &TransactionName,
    teller: u64,
    transfer: &Transfer,
) -> Result<(u64, bool), Error> {
    let from = account(transfer.from);
    let to = account(transfer.to);
    let work = async |transaction: &mut Transaction| {
        let values = transaction.get_many([&counter(teller), &from, &to]).await?;
        let count = values[0].unwrap_or(0_u64) + 1;
        transaction.put(counter(teller), count)?;
        let Some(left) = values[1].unwrap_or(0).checked_sub(transfer.amount) else {
            return Ok((count, false));
        };
        transaction.put(&from, left)?;
        let balance = transaction.get(&to).await?.unwrap_or(0_u64);
        transaction.put(&to, balance + transfer.amount)?;
        Ok((count, true))
    };
    table.transact_as(name, work).await
}

/// Returns the values of [`keys`], read key by key.
async fn read(table: &Table) -> Result<Vec<u64>> {
    let view = table.read(keys()).await?;
    keys()
        .iter()
        .map(|key| Ok(view.get(key)?.unwrap_or(0)))
        .collect()
}

/// Returns the values of [`keys`], read by a scan.
async fn scan(table: &Table) -> Result<Vec<u64>> {
    let mut scan = table.scan(KeyRange::new("account-", "account0")).await?;
    let mut entries = Vec::new();
    while let Some(page) = scan.next_page().await? {
        entries.extend(page);
    }
    // A key that the scan has returned twice changes the sum.
    let value = |key: &String| {
        let found = entries
            .iter()
            .filter(|entry| entry.key().as_ref() == key.as_bytes());
        found.map(|entry| Ok(entry.value::<u64>()?)).sum()
    };
    keys().iter().map(value).collect()
}

impl<'a> Transfers<'a> {
    pub(super) fn new(hosts: Hosts<'a, Tablet>) -> Self {
        Self {
            hosts,
            ledger: Mutex::default(),
            successes: Successes::default(),
            first: OnceLock::new(),
        }
    }

    fn table(&self) -> Result<Table> {
        self.hosts
            .cluster
            .retry("a connection to the table", || self.hosts.table())
    }

    fn run_teller(&self, mut client: Client<'_>) -> Result<()> {
        let table = self.table()?;
        let teller = client.number;
        let runtime = &self.hosts.runtime;
        while client.pace() {
            let random = &mut client.random;
            let from = random.below(ACCOUNTS);
            let to = random.below(ACCOUNTS);
            let amount = random.between(1, AMOUNT_MAX);
            let transfer = Transfer {
                from,
                to,
                amount,
                invoked: Instant::now(),
                result: None,
            };
            lock(&self.ledger).transfers[teller as usize].push(transfer.clone());
            let (name, result) = self.complete(&table, teller, &transfer)?;
            if let Some(last) = lock(&self.ledger).transfers[teller as usize].last_mut() {
                last.result = Some((Instant::now(), result.1));
            }
            self.successes.count(true);
            self.first
                .get_or_init(|| (table.clone(), name.clone(), transfer.clone()));
            // A client whose response was lost sends its request again.
            if random.one_in(4)
                && let Ok(again) = runtime.block_on(execute(&table, &name, teller, &transfer))
            {
                ensure!(
                    again == result,
                    "{name} returned {result:?}, and its repetition {again:?}"
                );
            }
        }
        Ok(())
    }

    /// Repeats a transfer until it has a result. The transfer gets a new name only if its earlier
    /// name cannot have committed.
    fn complete(
        &self,
        table: &Table,
        teller: u64,
        transfer: &Transfer,
    ) -> Result<(TransactionName, (u64, bool))> {
        let Hosts {
            cluster, runtime, ..
        } = &self.hosts;
        let mut name = table.name(account(transfer.from));
        let mut may_have_happened = false;
        cluster.retry("the result of a transfer", || {
            let error = match runtime.block_on(execute(table, &name, teller, transfer)) {
                Ok(result) => return Ok((name.clone(), result)),
                Err(error) => error,
            };
            cluster.log(format_args!("teller {teller}, transaction {name}: {error}"));
            may_have_happened |= error.may_have_happened();
            if !may_have_happened || matches!(error, Error::Withdrawn { .. }) {
                (name, may_have_happened) = (table.name(account(transfer.from)), false);
            }
            Err(error.into())
        })
    }

    /// Repeats the first transfer in the restored cluster. Neither its old client nor its old name
    /// may commit anything there.
    fn repeat_first_transfer(&self) -> Result<()> {
        let (old_client, name, transfer) = self.first.get().context("no transfer has a result")?;
        let Hosts {
            cluster, runtime, ..
        } = &self.hosts;
        let table = self.table()?;
        cluster.retry(
            "the refusal of a name from before the restore",
            || match runtime.block_on(execute(&table, name, 0, transfer)) {
                Err(Error::Forgotten { .. }) => Ok(Ok(())),
                Ok(result) => Ok(Err(anyhow!(
                    "{name} has committed again after the restore: {result:?}"
                ))),
                Err(error) => Err(error.into()),
            },
        )??;
        let new_name = old_client.name(account(transfer.from));
        let outcome = runtime.block_on(execute(old_client, &new_name, 0, transfer));
        ensure!(
            outcome.is_err(),
            "a client of the earlier cluster has written to the restored cluster"
        );
        Ok(())
    }

    /// Reads all counters and balances, and records them. `time` replaces the time of the read.
    fn audit(&self, table: &Table, by_scan: bool, time: Option<&Range<Instant>>) -> Result<()> {
        let start = Instant::now();
        let runtime = &self.hosts.runtime;
        let mut counters = if by_scan {
            runtime.block_on(scan(table))
        } else {
            runtime.block_on(read(table))
        }?;
        let source = match (time, by_scan) {
            (Some(_), _) => "the restored backup",
            (None, true) => "a scan",
            (None, false) => "a read",
        };
        let time = time.cloned().unwrap_or(start..Instant::now());
        let balances = counters.split_off(TELLERS);
        lock(&self.ledger).audits.push(Audit {
            source,
            time,
            counters,
            balances,
        });
        self.successes.count(false);
        Ok(())
    }

    /// Audits a cluster without load by a read, by a scan, and with the program `bank`.
    fn audit_in_all_ways(&self, time: Option<&Range<Instant>>) -> Result<()> {
        let cluster = self.hosts.cluster;
        let table = self.table()?;
        for by_scan in [false, true] {
            cluster.retry("an audit", || self.audit(&table, by_scan, time))?;
        }
        let balances = lock(&self.ledger)
            .audits
            .last()
            .context("there is no audit")?
            .balances
            .clone();
        let mut expected: Vec<_> = (0..)
            .zip(balances)
            .map(|(number, it)| format!("{number} {it}"))
            .collect();
        expected.push(format!(
            "{ACCOUNTS} accounts, total {}",
            ACCOUNTS * OPENING_BALANCE
        ));
        let printed = cluster.retry("`bank audit`", || self.hosts.bank("audit --list"))?;
        ensure!(
            printed.lines().eq(&expected),
            "`bank audit` printed {printed:?}, not {expected:?}"
        );
        Ok(())
    }
}

impl Workload for Transfers<'_> {
    fn name(&self) -> &'static str {
        "transfers"
    }

    fn clients(&self) -> u64 {
        TELLERS as u64 + 1
    }

    fn run_client(&self, mut client: Client<'_>) -> Result<()> {
        if client.number < TELLERS as u64 {
            return self.run_teller(client);
        }
        let table = self.table()?;
        while client.pace() {
            if let Err(error) = self.audit(&table, client.random.one_in(2), None) {
                client.cluster.log(format_args!("auditor: {error:#}"));
            }
        }
        Ok(())
    }

    fn successes(&self) -> &Successes {
        &self.successes
    }

    fn read_final_state(&self, _: &NemesisCluster) -> Result<()> {
        self.audit_in_all_ways(None)
    }

    fn read_backup(&self, cluster: &NemesisCluster, time: &Range<Instant>) -> Result<()> {
        self.repeat_first_transfer()?;
        self.audit_in_all_ways(Some(time))?;
        cluster
            .retry("a transfer in the restored cluster", || {
                self.hosts.bank("transfer 0 1 1")
            })
            .map(drop)
    }

    fn check(&self, cluster: &NemesisCluster) -> Result<Vec<Verdict>> {
        let ledger = lock(&self.ledger).clone();
        let transfers = ledger
            .transfers
            .iter()
            .enumerate()
            .flat_map(|(teller, transfers)| {
                transfers
                    .iter()
                    .map(move |transfer| format!("teller {teller}: {transfer:?}\n"))
            });
        let audits = ledger
            .audits
            .iter()
            .enumerate()
            .map(|(index, it)| format!("audit {index}: {it:?}\n"));
        fs::write(
            cluster.directory.join("ledger.txt"),
            transfers.chain(audits).collect::<String>(),
        )?;
        let [audits, transfers] = self.successes.get();
        let result = ledger
            .check()
            .map(|()| format!("{transfers} transfers, {audits} audits"));
        Ok(vec![Verdict {
            checker: "ledger",
            detects_stale_reads: false,
            result,
        }])
    }
}
