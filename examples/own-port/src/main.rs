//! A counter on three processes with one port each. The service's routes, consensus and
//! exactly-once clients share that port.
//!
//! ```text
//! cargo run -p quorate-cli -- credentials /tmp --secret counter
//! cargo run -p own-port -- --secret /tmp/counter.secret serve 1 --listen 127.0.0.1:8001 --data /tmp/counter-1
//! ... and in two more terminals with 2 and with 3
//! seq 10 | cargo run -p own-port -- --secret /tmp/counter.secret add
//! curl localhost:8003/count
//! ```
//!
//! Any client of the service's routes also reaches the two routes of quorate, so both require a
//! secret. A real service gives its clients another secret than its members.

mod upgrade;

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use axum::extract::{ConnectInfo, State};
use axum::http::{StatusCode, Uri};
use axum::{Json, Router, routing::get};
use clap::{Parser, Subcommand};
use quorate::client::{ClientAccess, ClientCredentials, Permission, Remote};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::transport::{Incoming, Secret};
use quorate::{
    ApplyContext, Client, FileLog, Node, NodeId, Queryable, Raft, StateMachine, Tcp,
    snapshot_with_serde,
};
use quorate_program::memory_limit_bytes;
use quorate_program::signals::Termination;
use quorate_program::{LogOptions, address, command_line, print_error};
use quorate_service::gateway::http_port::{self, Audience};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::net::TcpListener;

const CLUSTER: &str = "counter";
const MEMBERS_PATH: &str = "/quorate/members";
const CLIENTS_PATH: &str = "/quorate/clients";

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, amount: u64) -> u64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

async fn count(
    State(node): State<Node<Counter>>,
    ConnectInfo(caller): ConnectInfo<SocketAddr>,
) -> Result<Json<u64>, (StatusCode, String)> {
    // A real service checks the credentials of its users here.
    if !caller.ip().to_canonical().is_loopback() {
        let refusal = "this route has no authentication; request it at a loopback address";
        return Err((StatusCode::FORBIDDEN, refusal.to_owned()));
    }
    let count = node.read(|counter| counter.0).await;
    count
        .map(Json)
        .map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

async fn leader(State(node): State<Node<Counter>>) -> Json<Option<NodeId>> {
    Json(node.known_leader())
}

/// A counter whose members and clients use the port of its HTTP server
#[derive(Parser)]
#[command(version)]
struct Options {
    /// The URLs of the members' HTTP servers
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "http://127.0.0.1:8001,http://127.0.0.1:8002,http://127.0.0.1:8003"
    )]
    members: Vec<String>,
    /// The file with the shared secret
    #[arg(long)]
    secret: PathBuf,
    #[command(flatten)]
    log: LogOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs a node
    Serve {
        /// The position of this node in --members, counted from 1
        id: u64,
        /// The address of the HTTP server
        #[arg(long, value_parser = address::listen)]
        listen: String,
        /// The data directory
        #[arg(long)]
        data: PathBuf,
    },
    /// Adds the number on each line of the standard input exactly once, and prints each new count
    Add,
}

/// The ID and the URL of each member.
type Members = Vec<(u64, String)>;

/// Returns the host names in the URLs of `members`.
fn hosts(members: &Members) -> Vec<String> {
    let host = |url: &str| Some(url.parse::<Uri>().ok()?.host()?.to_owned());
    members.iter().filter_map(|(_, url)| host(url)).collect()
}

async fn serve(
    id: u64,
    listen: &str,
    data: PathBuf,
    peers: Members,
    secret: Secret,
) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind(listen).await?;
    let (members, from_members) = Incoming::channel();
    let (clients, from_clients) = Incoming::channel();
    let transport = Tcp::from_incoming(id, &peers, from_members)
        .with_dialer(upgrade::dial)
        .with_secret(secret.clone());
    let node = Node::builder(
        CLUSTER,
        id,
        peers.iter().map(|peer| peer.0),
        Counter::default(),
    )
    .engine::<Raft>()
    .storage(FileLog::open(data)?)
    .transport(transport)
    .start()?;
    let access = ClientAccess::default().secret(Permission::Write, secret);
    let _client_listener = ClientListenerConfig::default()
        .within_memory(memory_limit_bytes())
        .serve(from_clients, node.clone(), access)?;
    // The senders are cloned, so that the channels outlive the HTTP server while the node shuts
    // down.
    let routes = Router::new()
        .route("/count", get(count))
        .route("/leader", get(leader))
        .route(MEMBERS_PATH, upgrade::route(members.clone()))
        .route(CLIENTS_PATH, upgrade::route(clients.clone()))
        .with_state(node.clone());
    let mut status = node.watch();
    let mut termination = Termination::new()?;
    let stop = async move {
        tokio::select! {
            () = termination.requested() => {}
            _ = status.wait_for(|status| status.stopped.is_some()) => {}
        }
    };
    // No route reads a body, and the library limits the connections that are upgraded.
    http_port::serve(
        listener,
        routes,
        Audience::AuthenticatedByRoutes,
        hosts(&peers),
        http_port::connections_max(0),
        stop,
    )
    .await?;
    let failed = node.status().stopped;
    node.shutdown().await;
    failed.map_or(Ok(()), |cause| Err(cause.into()))
}

async fn add(members: Members, secret: Secret) -> Result<(), Box<dyn Error>> {
    let credentials = ClientCredentials::default()
        .secret(secret)
        .dialer(upgrade::dial);
    let members = Remote::members_with_credentials(CLUSTER, members, credentials);
    let client = Client::<Counter>::with_config(members, ClientConfig::default());
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        println!("{}", client.execute(&line.trim().parse()?).await?);
    }
    Ok(client.close().await?)
}

#[tokio::main]
async fn main() -> ExitCode {
    if let Err(error) = run().await {
        print_error("error", &*error);
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn run() -> Result<(), Box<dyn Error>> {
    let Options {
        members,
        secret,
        log,
        command,
    } = command_line::parse();
    log.init();
    let secret = Secret::from_file(secret)?;
    let urls = |path| {
        (1..)
            .zip(
                members
                    .iter()
                    .map(|url| format!("{}{path}", url.trim_end_matches('/'))),
            )
            .collect()
    };
    match command {
        Command::Serve { id, listen, data } => {
            serve(id, &listen, data, urls(MEMBERS_PATH), secret).await
        }
        Command::Add => add(urls(CLIENTS_PATH), secret).await,
    }
}
