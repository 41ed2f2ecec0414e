//! A replicated key-value service: a state machine, a durable log, TCP between the nodes, and an
//! exactly-once client.
//!
//! Start three nodes, each in its own terminal:
//!
//! ```text
//! cargo run --example key_value -- node 1 --data /tmp/key-value-1
//! cargo run --example key_value -- node 2 --data /tmp/key-value-2
//! cargo run --example key_value -- node 3 --data /tmp/key-value-3
//! ```
//!
//! Send requests from a fourth terminal. The requests succeed as long as two of the three nodes
//! run.
//!
//! ```text
//! cargo run --example key_value -- put color red
//! cargo run --example key_value -- compare-and-set color blue --expected red
//! cargo run --example key_value -- get color
//! cargo run --example key_value -- delete color
//! ```
//!
//! On several machines, pass the same `--peers` to every node, and the same `--endpoints` to
//! every node and client. All of them then also need the same `--secret-file`, which
//! `quorate credentials` creates. A real service gives its clients another secret than its nodes.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate::client::{ClientAccess, ClientCredentials, Permission, Remote, Secret};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::{
    ApplyContext, Client, FileLog, Node, Queryable, StateMachine, Tcp, snapshot_with_serde,
};
use quorate_program::signals::Termination;
use quorate_program::{LogOptions, address, command_line, print_error};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

/// Raft, unless this crate has the feature `multi-paxos` or `paxos` enabled.
type Engine = quorate::engine_by_feature!();

/// The name of the cluster. A node rejects peers, clients and data directories of a cluster with
/// another name.
const CLUSTER: &str = "key-value";

/// The replicated state. Every node has a copy, and applies the same commands to it in the same
/// order.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Store(BTreeMap<String, String>);

/// A write. Commands are stored in the log, so add new variants at the end and leave the existing
/// variants unchanged.
#[derive(Serialize, Deserialize)]
enum Command {
    Put {
        key: String,
        value: String,
    },
    Delete {
        key: String,
    },
    CompareAndSet {
        key: String,
        expected: Option<String>,
        value: String,
    },
}

/// The result of a [`Command`].
#[derive(Serialize, Deserialize)]
enum Response {
    Applied,
    /// The comparison of a compare-and-set failed, and the store is unchanged. `actual` is `None`
    /// if the key does not exist.
    Mismatch {
        actual: Option<String>,
    },
}

impl StateMachine for Store {
    type Command = Command;
    type Response = Response;

    // Runs on every node, and again when a restarted node replays its log. So `apply` must be
    // deterministic: no clock, no randomness, no I/O.
    fn apply(&mut self, _at: ApplyContext, command: Command) -> Response {
        match command {
            Command::Put { key, value } => self.0.insert(key, value),
            Command::Delete { key } => self.0.remove(&key),
            Command::CompareAndSet {
                key,
                expected,
                value,
            } => {
                let actual = self.0.get(&key);
                if actual != expected.as_ref() {
                    return Response::Mismatch {
                        actual: actual.cloned(),
                    };
                }
                self.0.insert(key, value)
            }
        };
        Response::Applied
    }

    // A snapshot is a serialized clone of the store. Snapshots let a node compact its log.
    snapshot_with_serde!();
}

// Reads of remote clients. A query does not go through the log.
impl Queryable for Store {
    /// A key.
    type Query = String;
    /// The value of the key, if the key exists.
    type Answer = Option<String>;

    fn query(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

/// A replicated key-value service.
#[derive(Parser)]
struct Arguments {
    /// The addresses at which the nodes accept clients, in the order of their IDs
    #[arg(
        long,
        global = true,
        value_delimiter = ',', value_parser = address::connect,
        default_value = "127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203"
    )]
    endpoints: Vec<String>,
    /// A file with the secret of nodes and clients. Without it, only loopback addresses work
    #[arg(long = "secret-file", global = true, value_name = "FILE", value_parser = |path: &str| Secret::from_file(path))]
    secret: Option<Secret>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Runs a node until Ctrl-C or SIGTERM
    Node {
        /// The position of this node in --peers and --endpoints, counted from 1
        id: u64,
        /// The directory for the log and the snapshots of this node
        #[arg(long)]
        data: PathBuf,
        /// The addresses at which the nodes accept each other, in the order of their IDs
        #[arg(long, value_delimiter = ',', value_parser = address::connect, default_value = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103")]
        peers: Vec<String>,
        #[command(flatten)]
        log: LogOptions,
    },
    /// Prints the value of a key
    Get { key: String },
    /// Sets the value of a key
    Put { key: String, value: String },
    /// Deletes a key
    Delete { key: String },
    /// Sets the value of a key if the key has the expected value
    CompareAndSet {
        key: String,
        value: String,
        /// The value that the key must have. Without this option, the key must not exist
        #[arg(long)]
        expected: Option<String>,
    },
}

/// Runs the node `id` until the process receives a signal or the node fails.
async fn run_node(
    id: u64,
    data: PathBuf,
    peers: Vec<String>,
    endpoints: Vec<String>,
    secret: Option<Secret>,
) -> Result<(), Box<dyn Error>> {
    let count = peers.len();
    if endpoints.len() != count {
        return Err(format!(
            "--peers has {count} addresses and --endpoints has {}; list every node in both",
            endpoints.len()
        )
        .into());
    }
    let Some((_, endpoint)) = (1..).zip(endpoints).find(|(node, _)| *node == id) else {
        return Err(format!("there is no node {id}; choose an ID from 1 to {count}").into());
    };
    let peers: Vec<(u64, String)> = (1..).zip(peers).collect();
    let mut termination = Termination::new()?;
    let mut transport = Tcp::bind(id, &peers).await?;
    let mut access = ClientAccess::default().secret_option("--secret-file");
    if let Some(secret) = secret {
        transport = transport.with_secret(secret.clone());
        access = access.secret(Permission::Write, secret);
    }

    // The first start bootstraps the cluster with these members. A later start recovers the store
    // from the data directory.
    let builder = Node::builder(
        CLUSTER,
        id,
        peers.iter().map(|(id, _)| *id),
        Store::default(),
    )
    .storage(FileLog::open(data)?)
    .transport(transport);
    let node = match builder.engine_of_log()? {
        Some(_) => builder.start()?, // an existing log keeps its engine
        None => builder.engine::<Engine>().start()?,
    };
    // The `ClientListener` accepts clients until it is dropped.
    let socket = TcpListener::bind(&endpoint).await.map_err(|error| {
        format!("cannot accept clients on {endpoint}: {error}; correct --endpoints")
    })?;
    let _listener = ClientListenerConfig::default().serve(socket, node.clone(), access)?;
    println!("node {id} accepts clients on {endpoint}");

    // After the signal, the node transfers leadership, finishes the requests in flight and closes
    // its log.
    Ok(node.run_until(termination.requested()).await?)
}

/// Returns a client that tries the other nodes when a node does not respond. A service creates
/// its client once and keeps it.
fn connect(endpoints: Vec<String>, secret: Option<Secret>) -> Client<Store> {
    let members = (1_u64..).zip(endpoints);
    let credentials = secret.map_or_else(ClientCredentials::default, ClientCredentials::from);
    let members = Remote::members_with_credentials(CLUSTER, members, credentials);
    Client::with_config(members, ClientConfig::default())
}

/// Prints the value of `key`. The read is linearizable: it sees every write that was acknowledged
/// before.
async fn get(client: Client<Store>, key: String) -> Result<(), Box<dyn Error>> {
    let value = client
        .query(&key)
        .await?
        .ok_or_else(|| format!("the key {key:?} does not exist"))?;
    println!("{value}");
    Ok(())
}

/// Executes `command` exactly once.
///
/// The client numbers its commands within a session, and the nodes respond to a retry with the
/// stored response. Without that, the retry of a successful compare-and-set would report a
/// mismatch.
async fn execute(client: Client<Store>, command: Command) -> Result<(), Box<dyn Error>> {
    // An error states whether the command may have been applied: see
    // `quorate::Error::may_have_happened`.
    let response = client.execute(&command).await?;
    // If closing fails, the session expires later.
    let _ = client.close().await;
    match response {
        Response::Applied => println!("OK"),
        Response::Mismatch {
            actual: Some(actual),
        } => {
            return Err(format!("not set: the value is {actual:?}").into());
        }
        Response::Mismatch { actual: None } => return Err("not set: the key does not exist".into()),
    }
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments {
        endpoints,
        secret,
        action,
    } = command_line::parse();
    let result = match action {
        Action::Node {
            id,
            data,
            peers,
            log,
        } => {
            // The node logs elections, lost connections and warnings through `tracing`.
            log.init();
            run_node(id, data, peers, endpoints, secret).await
        }
        Action::Get { key } => get(connect(endpoints, secret), key).await,
        Action::Put { key, value } => {
            execute(connect(endpoints, secret), Command::Put { key, value }).await
        }
        Action::Delete { key } => {
            execute(connect(endpoints, secret), Command::Delete { key }).await
        }
        Action::CompareAndSet {
            key,
            value,
            expected,
        } => {
            execute(
                connect(endpoints, secret),
                Command::CompareAndSet {
                    key,
                    expected,
                    value,
                },
            )
            .await
        }
    };
    if let Err(error) = result {
        print_error("error", &*error);
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
