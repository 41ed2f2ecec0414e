//! The bank's client: connects to some hosts, and runs a single command on a remote table.

use std::fmt::Display;
use std::io::{Write, stdout};
use std::process;
use std::time::Duration;

use clap::Args;
use quorate_partitions::RemoteConfig;
use quorate_program::{duration, print_error};
use quorate_service::{ClientFlags, ServiceError};
use quorate_transactions::{Error, Table, TransactionName};

use crate::{CLUSTER, accounts};

/// The exit code of a command that may have taken effect. After any other failure, the command had
/// no effect.
const OUTCOME_UNKNOWN: i32 = 3;

/// The flags of a client command, whose own arguments are `A`.
#[derive(Args)]
pub(crate) struct Client<A: Args> {
    #[command(flatten)]
    arguments: A,
    /// The timeout of connecting, and of each transaction
    #[arg(long, default_value = "10s", value_parser = duration::seconds)]
    timeout: Duration,
    #[command(flatten)]
    hosts: ClientFlags,
}

impl<A: Args> Client<A> {
    async fn connect(self) -> Result<(Table, A), ServiceError> {
        let config = RemoteConfig::default().request_timeout(self.timeout);
        let partitions = self.hosts.connect_to_partitions(config).await?;
        Ok((Table::remote(partitions)?, self.arguments))
    }
}

#[derive(Args)]
pub(crate) struct Open {
    count: u32,
    /// The opening balance
    #[arg(long, default_value = "100")]
    balance: u64,
}

#[derive(Args)]
pub(crate) struct Account {
    account: u32,
}

#[derive(Args)]
pub(crate) struct Transfer {
    from: u32,
    to: u32,
    amount: u64,
    /// Transfer at most once under this name. A repeated command prints the first result
    #[arg(long)]
    name: Option<TransactionName>,
}

#[derive(Args)]
pub(crate) struct Outcome {
    name: TransactionName,
}

#[derive(Args)]
pub(crate) struct Audit {
    /// Also print each account and its balance
    #[arg(long)]
    list: bool,
}

pub(crate) async fn open(client: Client<Open>) -> Result<(), ServiceError> {
    let (table, Open { count, balance }) = client.connect().await?;
    let opened = accounts::open(&table, count, balance).await;
    print(opened.map(|()| format!("{count} accounts are open")))
}

pub(crate) async fn name(client: Client<Account>) -> Result<(), ServiceError> {
    let (table, Account { account }) = client.connect().await?;
    print(Ok(table.name(accounts::key(account))))
}

pub(crate) async fn transfer(client: Client<Transfer>) -> Result<(), ServiceError> {
    let (table, transfer) = client.connect().await?;
    let Transfer {
        from,
        to,
        amount,
        name,
    } = transfer;
    let name = name.unwrap_or_else(|| table.name(accounts::key(from)));
    print(
        accounts::transfer(&table, &name, from, to, amount)
            .await
            .map(describe),
    )
}

pub(crate) async fn outcome(client: Client<Outcome>) -> Result<(), ServiceError> {
    let (table, Outcome { name }) = client.connect().await?;
    let outcome = table.outcome(&name).await;
    print(outcome.map(|outcome| outcome.map_or("not executed", describe)))
}

pub(crate) async fn balance(client: Client<Account>) -> Result<(), ServiceError> {
    let (table, Account { account }) = client.connect().await?;
    print(accounts::balance(&table, account).await)
}

pub(crate) async fn audit(client: Client<Audit>) -> Result<(), ServiceError> {
    let (table, Audit { list }) = client.connect().await?;
    let visit = |account, balance| _ = list.then(|| writeln!(stdout(), "{account} {balance}"));
    let audit = accounts::audit(&table, visit).await;
    print(audit.map(|(accounts, total)| format!("{accounts} accounts, total {total}")))
}

const fn describe(is_transferred: bool) -> &'static str {
    if is_transferred {
        "transferred"
    } else {
        "insufficient funds"
    }
}

/// Prints the result of a command. Ends the process if the outcome is unknown.
fn print(result: Result<impl Display, Error>) -> Result<(), ServiceError> {
    if let Err(error) = &result
        && error.may_have_happened()
    {
        print_error(CLUSTER, error);
        process::exit(OUTCOME_UNKNOWN);
    }
    // A closed pipe must not turn a transfer that has happened into a failure.
    let _ = writeln!(stdout(), "{}", result?);
    Ok(())
}
