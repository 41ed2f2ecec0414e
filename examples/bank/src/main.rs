//! A bank whose accounts are in a partitioned table. `docs/transactions-tutorial.md` runs it on three
//! hosts.
//!
//! | module | contents |
//! |---|---|
//! | `accounts` | the transactions |
//! | `client` | `bank transfer` and the other commands of a remote client |
//! | `demo` | `cargo run -p bank`: three hosts in a single process, which are killed in turn |

mod accounts;
mod client;
mod demo;

use std::env;
use std::process::ExitCode;

use quorate::Raft;
use quorate_program::print_error;
use quorate_service::axum::Router;
use quorate_service::axum::extract::{Path, State};
use quorate_service::axum::routing::get;
use quorate_service::gateway::GatewayError;
use quorate_service::{Context, Service};
use quorate_transactions::Table;

type Failure = Box<dyn std::error::Error>;

const CLUSTER: &str = "bank";

/// Responds to `GET /accounts/NUMBER` on the gateway.
async fn balance(
    State(table): State<Table>,
    Path(account): Path<u32>,
) -> Result<String, GatewayError> {
    Ok(format!("{}\n", accounts::balance(&table, account).await?))
}

fn main() -> ExitCode {
    if env::args_os().len() == 1 {
        let outcome = demo::run().inspect_err(|error| print_error(CLUSTER, &**error));
        return outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    Service::table(CLUSTER)
        .engine::<Raft>()
        .about("A bank on a partitioned table. Without a command, runs three hosts in this process, and kills them in turn")
        .version(env!("CARGO_PKG_VERSION"))
        .routes(|Context { node: table, .. }| {
            Router::new().route("/accounts/{account}", get(balance)).with_state(table)
        })
        .subcommand("open", "Open the accounts from 0 to COUNT - 1. An account that exists keeps its balance", client::open)
        .subcommand("name", "Print a new name for a transfer from this account", client::name)
        .subcommand("transfer", "Transfer money. Exit with 3 if the outcome is unknown", client::transfer)
        .subcommand("outcome", "Print the result of the transfer with this name. A transfer that has not happened can then no longer happen", client::outcome)
        .subcommand("balance", "Print the balance of an account", client::balance)
        .subcommand("audit", "Add up all balances at a single timestamp", client::audit)
        .run()
}
