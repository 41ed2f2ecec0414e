//! A service on the library, with the default configuration and the library's client port. The
//! benchmark starts its own executable as each member.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{env, thread};

use bytes::Bytes;
use clap::Parser;
use quorate::admin::AdminClient;
use quorate::config::ClientListenerConfig;
use quorate::runtime::Role;
use quorate::{
    ApplyContext, FileLog, MultiPaxos, Node, NodeId, Paxos, Queryable, Raft, StateMachine, Tcp,
    snapshot_with_serde,
};
use quorate_program::{LogFormat, Logging};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

use crate::{Failure, runtime};

/// The first argument of a member's process.
pub const COMMAND: &str = "serve";
pub const CLUSTER: &str = "bench";
/// The argument of `kill` that makes `apply` block, and that releases `apply` when it is sent
/// again.
pub const TOGGLE_STUCK: &str = "-USR1";

static IS_STUCK: AtomicBool = AtomicBool::new(false);

/// The state machine: the keys that were written. It discards the values.
#[derive(Clone, Serialize, Deserialize)]
pub struct Keys {
    keys: BTreeSet<u64>,
    apply_time: Duration,
}

impl StateMachine for Keys {
    type Command = (u64, Bytes);
    type Response = ();

    fn apply(&mut self, _at: ApplyContext, (key, _value): (u64, Bytes)) {
        while IS_STUCK.load(Relaxed) {
            thread::sleep(Duration::from_millis(10));
        }
        thread::sleep(self.apply_time);
        self.keys.insert(key);
    }

    snapshot_with_serde!();
}

impl Queryable for Keys {
    type Query = ();
    type Answer = BTreeSet<u64>;

    fn query(&self, (): ()) -> BTreeSet<u64> {
        self.keys.clone()
    }
}

/// The flags of a member. `ComparedCluster` passes etcd's flags to every program.
#[derive(Parser)]
struct Flags {
    #[arg(long)]
    engine: String,
    #[arg(long)]
    apply_ms: u64,
    #[arg(long, value_delimiter = ',')]
    initial_cluster: Vec<String>,
    #[arg(long)]
    data_dir: PathBuf,
    #[arg(long)]
    listen_client_urls: String,
    #[arg(long)]
    listen_peer_urls: String,
    /// The flags that the service ignores.
    #[arg(long = "name", aliases = ["advertise-client-urls", "initial-advertise-peer-urls", "quota-backend-bytes"])]
    _ignored: Vec<String>,
}

/// Returns the ID of the member on `host`.
pub const fn node_id(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

/// Returns the `host:port` at the end of a URL.
fn address(url: &str) -> &str {
    url.rsplit_once("//").map_or(url, |(_, address)| address)
}

/// Runs a member until its process is killed.
pub fn run() -> Result<(), Failure> {
    Logging::new(LogFormat::Text).init();
    let flags = Flags::parse_from(env::args_os().skip(1));
    runtime()?.block_on(async {
        let mut toggles = signal(SignalKind::user_defined1())?;
        let node = start(&flags).await?;
        let socket = tokio::net::TcpListener::bind(address(&flags.listen_client_urls)).await?;
        let access = quorate::client::ClientAccess::default().insecure(true);
        let _listener = ClientListenerConfig::default().serve(socket, node, access)?;
        while toggles.recv().await.is_some() {
            IS_STUCK.fetch_not(Relaxed);
        }
        Ok(())
    })
}

async fn start(flags: &Flags) -> Result<Node<Keys>, Failure> {
    let urls = flags.initial_cluster.iter().enumerate();
    let peers: Vec<_> = urls
        .map(|(host, url)| (node_id(host), address(url)))
        .collect();
    let &(id, _) = peers
        .iter()
        .find(|(_, peer)| *peer == address(&flags.listen_peer_urls))
        .ok_or("--initial-cluster lacks this member")?;
    let state = Keys {
        keys: BTreeSet::new(),
        apply_time: Duration::from_millis(flags.apply_ms),
    };
    let builder = Node::builder(CLUSTER, id, peers.iter().map(|(id, _)| *id), state)
        .storage(FileLog::open(&flags.data_dir)?)
        .transport(Tcp::bind(id, &peers).await?.insecure(true));
    Ok(match flags.engine.as_str() {
        "raft" => builder.engine::<Raft>().start()?,
        "multi-paxos" => builder.engine::<MultiPaxos>().start()?,
        "paxos" => builder.engine::<Paxos>().start()?,
        other => return Err(format!("unknown engine {other:?}").into()),
    })
}

/// Returns true if the member with this client address is the leader, or has a leaderless engine.
pub async fn leads(address: String) -> Result<bool, Failure> {
    let admin = AdminClient::remote(CLUSTER, [address], None);
    let (_, status) = admin.statuses().await.pop().ok_or("no status")?;
    Ok(matches!(status?.role, Role::Leader | Role::Peer))
}
