//! The bank's client: connects to some hosts, and runs a single command on a remote table.

use std::io::{Write, stdout};
use std::path::PathBuf;
use std::time::Duration;

use quorate::client::{ClientCredentials, Secret};
use quorate_partitions::{RemoteConfig, RemotePartitions};
use quorate_program::{address, duration};
use quorate_transactions::{Table, TransactionName};

use crate::{CLUSTER, Failure, accounts};

/// The options of all client commands.
#[derive(clap::Args)]
#[command(next_help_heading = "Options of clients")]
#[group(skip)]
pub(crate) struct Options {
    /// The client addresses of some hosts, separated by commas
    #[arg(
        short,
        long = "endpoint",
        global = true,
        env = "BANK_ENDPOINTS",
        value_name = "ADDRESS"
    )]
    #[arg(default_value = "127.0.0.1:6401", value_delimiter = ',', value_parser = address::connect)]
    endpoints: Vec<String>,
    /// The client's secret
    #[arg(long, global = true, env = "BANK_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// The timeout of connecting, and of each transaction
    #[arg(long, global = true, default_value = "10s", value_parser = duration::seconds)]
    timeout: Duration,
}

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Open the accounts from 0 to COUNT - 1. An account that exists keeps its balance
    Open {
        count: u32,
        /// The opening balance
        #[arg(long, default_value = "100")]
        balance: u64,
    },
    /// Print a new name for a transfer from this account
    Name { from: u32 },
    /// Transfer money
    Transfer {
        from: u32,
        to: u32,
        amount: u64,
        /// Transfer at most once under this name. A repeated command prints the first result
        #[arg(long)]
        name: Option<TransactionName>,
    },
    /// Print the result of the transfer with this name. A transfer that has not happened can then
    /// no longer happen
    Outcome { name: TransactionName },
    /// Print the balance of an account
    Balance { account: u32 },
    /// Add up all balances at a single timestamp
    Audit {
        /// Also print each account and its balance
        #[arg(long)]
        list: bool,
    },
}

async fn connect(options: Options) -> Result<Table, Failure> {
    let secret = options.secret_file.map(Secret::from_file).transpose()?;
    let partitions = RemotePartitions::builder(CLUSTER, options.endpoints)
        .credentials(secret.map_or_default(ClientCredentials::from))
        .config(RemoteConfig::default().request_timeout(options.timeout))
        .connect()
        .await?;
    Ok(Table::remote(partitions)?)
}

/// Runs a command, and prints its result.
pub(crate) async fn run(options: Options, command: Command) -> Result<(), Failure> {
    let table = connect(options).await?;
    let describe = |is_transferred| {
        if is_transferred {
            "transferred"
        } else {
            "insufficient funds"
        }
    };
    let result = match command {
        Command::Open { count, balance } => {
            accounts::open(&table, count, balance).await?;
            format!("{count} accounts are open")
        }
        Command::Name { from } => table.name(accounts::key(from)).to_string(),
        Command::Transfer {
            from,
            to,
            amount,
            name,
        } => {
            let name = name.unwrap_or_else(|| table.name(accounts::key(from)));
            describe(accounts::transfer(&table, &name, from, to, amount).await?).to_owned()
        }
        Command::Outcome { name } => table
            .outcome(&name)
            .await?
            .map_or("not executed", describe)
            .to_owned(),
        Command::Balance { account } => accounts::balance(&table, account).await?.to_string(),
        Command::Audit { list } => {
            let print =
                |account, balance| _ = list.then(|| writeln!(stdout(), "{account} {balance}"));
            let (accounts, total) = accounts::audit(&table, print).await?;
            format!("{accounts} accounts, total {total}")
        }
    };
    // A closed pipe must not turn a transfer that has happened into a failure.
    let _ = writeln!(stdout(), "{result}");
    Ok(())
}
