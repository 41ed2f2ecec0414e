//! The program: runs a member of a replicated SQLite database, or acts as its client. The README
//! has the commands.

mod http;
mod json;

use std::io::{Write, stdout};
use std::process::ExitCode;

use axum::http::Uri;
use clap::Args;
use quorate::Raft;
use quorate::config::ClientConfig;
use quorate::disk::OnDisk;
use quorate_program::address;
use quorate_service::{ClientFlags, Context, MemberSetup, Service, ServiceError};
use replicated_sqlite::{Command, Outcome, Sqlite, Statement, cluster_name};
use tokio::net::TcpListener;

type Database = OnDisk<Sqlite>;

#[derive(Args)]
struct Flags {
    /// The URL that receives the rows of quorate_outbox; set it on all members
    #[arg(long, value_name = "URL", value_parser = http::parse_url)]
    webhook: Option<Uri>,
    /// A loopback address for the change feed, without authentication. The gateway serves the same
    /// feed with the credentials of clients
    #[arg(long, value_name = "ADDR", value_parser = address::listen_or_port)]
    feed: Option<String>,
    /// The host names under which the feed may be requested, besides IP addresses and localhost
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "feed")]
    feed_host: Vec<String>,
}

#[derive(Args)]
struct Statements {
    /// SQL, or a JSON array with the SQL and its parameters: '["SELECT ? + ?", 1, 2]'
    #[arg(required = true, value_parser = json::parse_statement)]
    statements: Vec<Statement>,
    #[command(flatten)]
    cluster: ClientFlags,
}

fn prepare(_: Flags, setup: &mut MemberSetup) -> Result<(), ServiceError> {
    // Members with different versions of SQLite must refuse each other, so each name contains the
    // version.
    let suffix = cluster_name();
    if !setup.options.common.cluster.ends_with(&suffix) {
        return Err(format!("end --cluster with {suffix}, as in second-{suffix}").into());
    }
    let label = Sqlite::CLIENT_ADDRESS_LABEL.to_owned();
    let address = setup.options.client_listen.clone().unwrap_or_default();
    setup.configs.node.labels.insert(label, address);
    Ok(())
}

async fn call_webhook(
    Context { node, flags, .. }: Context<Database, Flags>,
) -> Result<(), ServiceError> {
    match flags.webhook {
        Some(url) => Err(node
            .deliver_outbox(|delivery| http::post(&url, delivery))
            .await
            .into()),
        None => Ok(()),
    }
}

async fn serve_feed(
    context: Context<Database, Flags>,
    listener: TcpListener,
) -> Result<(), ServiceError> {
    let hosts = context.flags.feed_host;
    Ok(http::serve_feed(listener, hosts, context.node).await?)
}

async fn execute(
    Statements {
        statements,
        cluster,
    }: Statements,
) -> Result<(), ServiceError> {
    let client = cluster.connect::<Database>(ClientConfig::default())?;
    let outcome = client.execute(&Command::Transaction(statements)).await?;
    // A session that stays open expires later.
    drop(client.close().await);
    print(outcome)
}

async fn query(
    Statements {
        statements,
        cluster,
    }: Statements,
) -> Result<(), ServiceError> {
    let client = cluster.connect::<Database>(ClientConfig::default())?;
    print(client.query(&statements).await?)
}

/// Prints a line of JSON for each statement.
fn print(outcome: Outcome) -> Result<(), ServiceError> {
    Ok(outcome?
        .iter()
        .try_for_each(|rows| writeln!(stdout(), "{}", json::rows(rows)))?)
}

fn main() -> ExitCode {
    Service::on_disk("replicated-sqlite", Sqlite::open)
        .engine::<Raft>()
        .about("A replicated SQLite database")
        .version(env!("CARGO_PKG_VERSION"))
        .cluster(&cluster_name())
        // The change feed reads the log.
        .defaults(|configs| configs.node.keep_bytes = 256 << 20)
        .flags::<Flags>()
        .before_start(prepare)
        .routes(|context| http::feed(context.node))
        .task("webhook", call_webhook)
        .open_server(
            "--feed",
            "request the feed from --gateway-listen instead",
            |flags| flags.feed,
            serve_feed,
        )
        .subcommand(
            "execute",
            "Run statements as one transaction, exactly once",
            execute,
        )
        .subcommand(
            "query",
            "Run statements that only read, on one linearizable view",
            query,
        )
        .run()
}
