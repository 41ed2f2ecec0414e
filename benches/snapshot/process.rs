//! The child processes of this benchmark: cluster members, and two helpers that measure the memory
//! of the state alone.

use std::fs::File;
use std::io::stdin;
use std::path::Path;
use std::time::{Duration, Instant};

use benches::Failure;
use benches::process::{memory, peers as peers_of, requests, respond};
use futures::future::join_all;
use futures::{StreamExt, stream};
use quorate::client::{ClientAccess, Permission};
use quorate::config::{ClientListenerConfig, TcpConfig};
use quorate::machine::{Index, LogTime, Snapshot};
use quorate::{
    ApplyContext, ClientListener, FileLog, Node, NodeConfig, NodeId, Raft, ReadLevel, StateMachine,
    Tcp,
};
use quorate_kv::internal::{Command, Step, Store};
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::load::{Load, LoadSummary};
use crate::state::State;

/// Number of commands in flight while the state is filled.
const FILL_IN_FLIGHT: usize = 16;
/// Number of writes in flight while the highest rate is measured.
const SATURATING_IN_FLIGHT: usize = 512;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the child process that the first argument selects.
pub(crate) fn run(arguments: &[String]) -> Result<(), Failure> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words[..] {
        ["write-snapshot", state, into] => write_snapshot(state.parse()?, Path::new(into)),
        ["measure-memory", from] => measure_memory(Path::new(from)),
        ["member", id, directory, rate, entries, mode, ref peers @ ..] => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                let config = NodeConfig::default()
                    .snapshot_every_bytes(u64::MAX)
                    .snapshot_every_entries(entries.parse()?)
                    .keep_bytes(1 << 20);
                let node = start(
                    id.parse()?,
                    Path::new(directory),
                    rate.parse()?,
                    config,
                    mode,
                    peers,
                )
                .await?;
                MemberServer {
                    node,
                    load: None,
                    listener: None,
                }
                .serve()
                .await
            })
        }
        _ => Err("unknown kind of child process".into()),
    }
}

/// Builds the state, and writes its snapshot to the file `into`.
fn write_snapshot(state: State, into: &Path) -> Result<(), Failure> {
    let mut store = Store::default();
    for command in state.commands() {
        store.apply(
            ApplyContext {
                index: Index(1),
                offset: 0,
                time: LogTime(1),
            },
            command,
        );
    }
    store.snapshot().write_to(&mut File::create(into)?)?;
    respond("done");
    Ok(())
}

/// Restores the snapshot in the file `from`, and responds with the growth of the resident memory in
/// bytes.
fn measure_memory(from: &Path) -> Result<(), Failure> {
    let process = std::process::id();
    let mut store = Store::default();
    let before = memory(process, "VmRSS:")?;
    store.restore(&mut File::open(from)?)?;
    respond(memory(process, "VmRSS:")?.saturating_sub(before));
    stdin().lines().map_while(Result::ok).last();
    drop(store);
    Ok(())
}

/// Starts a node that sends snapshots at `rate` bytes per second, or without a limit if `rate`
/// is 0. If `mode` is `join`, the node joins an existing cluster.
async fn start(
    id: u64,
    directory: &Path,
    rate: u64,
    config: NodeConfig,
    mode: &str,
    peers: &[&str],
) -> Result<Node<Store>, Failure> {
    let peers = peers_of(peers)?;
    let address = peers
        .iter()
        .find(|(peer, _)| *peer == id)
        .ok_or("the member has no address")?
        .1;
    let tcp = TcpConfig::default().bulk_bytes_per_second_max((rate > 0).then_some(rate));
    let members: Vec<NodeId> = peers.iter().map(|(peer, _)| NodeId(*peer)).collect();
    let transport = Tcp::listen(address)
        .await?
        .with_peers(id, peers)
        .with_config(tcp);
    let builder = Node::<Store>::builder("snapshot", id, members, Store::default())
        .storage(FileLog::open(directory)?)
        .transport(transport)
        .engine::<Raft>()
        .config(config);
    let builder = if mode == "join" {
        builder.join()
    } else {
        builder
    };
    Ok(builder.start()?)
}

/// A member that serves the requests of the parent process.
struct MemberServer {
    node: Node<Store>,
    load: Option<Load>,
    listener: Option<ClientListener>,
}

impl MemberServer {
    async fn serve(mut self) -> Result<(), Failure> {
        respond("started");
        let mut requests = requests();
        while let Some(line) = requests.recv().await {
            let words: Vec<&str> = line.split(' ').collect();
            respond(self.execute(&words).await?);
        }
        Ok(())
    }

    /// Executes one request of the parent process, and returns the response.
    async fn execute(&mut self, words: &[&str]) -> Result<String, Failure> {
        let status = self.node.status();
        Ok(match *words {
            ["lead"] => {
                while self.node.wait_for_leader().await? != self.node.id() {
                    let _ = self.node.transfer_leadership(Some(self.node.id())).await;
                    sleep(RETRY_INTERVAL).await;
                }
                "led".to_owned()
            }
            ["fill", state] => {
                self.fill(state.parse()?).await;
                "filled".to_owned()
            }
            ["pad-log", entries] => {
                self.pad_log(entries.parse()?).await;
                "padded".to_owned()
            }
            ["load", per_second, state] => {
                self.load = Some(Load::begin(
                    self.node.clone(),
                    per_second.parse()?,
                    state.parse()?,
                )?);
                "begun".to_owned()
            }
            ["saturate", seconds, state] => {
                let duration = Duration::from_secs(seconds.parse()?);
                self.saturate(duration, state.parse()?).await.to_string()
            }
            ["lap"] => self.load.as_ref().map_or(0.0, Load::lap).to_string(),
            ["written"] => self.load.as_ref().map_or(0, Load::written).to_string(),
            ["end"] => {
                let LoadSummary {
                    p99,
                    slowest,
                    longest_stall,
                } = self.load.take().ok_or("there is no load")?.end().await?;
                format!("{p99} {slowest} {longest_stall}")
            }
            ["listen"] => {
                let access = ClientAccess::default().anonymous(Permission::Administer);
                let listener = ClientListenerConfig::default().serve(
                    TcpListener::bind("127.0.0.1:0").await?,
                    self.node.clone(),
                    access,
                );
                self.listener.insert(listener?).local_addr().to_string()
            }
            ["take-snapshot"] => {
                // Without a new entry, the node would reuse its last snapshot.
                self.propose(Step::Delete(Vec::new()).into()).await;
                self.node.take_snapshot().await?.to_string()
            }
            ["term"] => status.generation.round.to_string(),
            ["add", id, address] => {
                self.node.add_learner(id.parse::<u64>()?, address).await?;
                "added".to_owned()
            }
            ["remove", id] => {
                self.node.remove(id.parse::<u64>()?).await?;
                "removed".to_owned()
            }
            ["snapshot"] => status.snapshot.0.to_string(),
            ["generation"] => status.generation.to_string(),
            ["keys", index] => self.keys(Index(index.parse()?)).await?.to_string(),
            _ => return Err("unknown request".into()),
        })
    }

    /// Proposes the commands that build `state`.
    async fn fill(&self, state: State) {
        let mut commands = state.commands();
        loop {
            let batch: Vec<Command> = commands.by_ref().take(FILL_IN_FLIGHT).collect();
            if batch.is_empty() {
                return;
            }
            join_all(batch.into_iter().map(|command| self.propose(command))).await;
        }
    }

    /// Overwrites keys as fast as the cluster allows, and returns the writes per second.
    async fn saturate(&self, duration: Duration, state: State) -> u128 {
        let begun = Instant::now();
        let numbers = (0..).take_while(|_| begun.elapsed() < duration);
        let written = stream::iter(numbers)
            .map(|number| self.propose(state.overwrite(number)))
            .buffer_unordered(SATURATING_IN_FLIGHT)
            .count()
            .await;
        written as u128 * 1000 / begun.elapsed().as_millis().max(1)
    }

    /// Proposes no-op commands until `entries` entries have been applied since the last snapshot.
    async fn pad_log(&self, entries: u64) {
        loop {
            let status = self.node.status();
            let since_snapshot = status.applied.0.saturating_sub(status.snapshot.0);
            if since_snapshot >= entries {
                return;
            }
            for _ in since_snapshot..entries {
                self.propose(Step::Delete(Vec::new()).into()).await;
            }
        }
    }

    /// Proposes an idempotent command, and retries until it succeeds or the node stops. A slow disk
    /// can make a proposal time out.
    async fn propose(&self, command: Command) {
        while self
            .node
            .propose(command.clone())
            .await
            .is_err_and(|_| self.node.status().stopped.is_none())
        {
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns the number of keys, once the node has applied the entry at `index`.
    async fn keys(&self, index: Index) -> Result<usize, Failure> {
        loop {
            match self
                .node
                .read_at(ReadLevel::AtLeast(index), |store| store.counts().0)
                .await
            {
                Ok(keys) => return Ok(keys),
                Err(error) if self.node.status().stopped.is_some() => return Err(error.into()),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }
}
