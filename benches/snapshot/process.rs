//! The processes of this benchmark: members, and scales that tell what a state takes in memory.

use std::fs::File;
use std::io::stdin;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use quorate::client::{ClientAccess, Permission};
use quorate::config::ClientListenerConfig;
use quorate::machine::{Index, LogTime, Snapshot};
use quorate::{
    ApplyContext, ClientListener, CompactionPolicy, FileLog, Node, NodeId, Options, Queryable, Raft,
    ReadLevel, StateMachine, Tcp, TcpOptions,
};
use tokio::time::sleep;

use crate::command::{Command, Step};
use crate::load::{Load, Seen};
use crate::state::State;
use crate::store::Store;
use benches::Failure;
use benches::process::{answer, memory, orders, peers as peers_of};

/// Commands under way at once while the state is filled in.
const FILLING: usize = 16;
const PAUSE: Duration = Duration::from_millis(20);

/// Runs one of them.
pub(crate) fn run(arguments: &[String]) -> Result<(), Failure> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words[..] {
        ["put", state, into] => put(state.parse()?, Path::new(into)),
        ["weigh", from] => weigh(Path::new(from)),
        ["member", id, folder, rate, entries, how, ref peers @ ..] => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let policy = CompactionPolicy {
                    snapshot_every_bytes: u64::MAX,
                    snapshot_every_entries: entries.parse()?,
                    keep_bytes: 1 << 20,
                    ..CompactionPolicy::default()
                };
                let node = start(id.parse()?, Path::new(folder), rate.parse()?, policy, how, peers).await?;
                Orders { node, load: None, listener: None }.take().await
            })
        }
        _ => Err("no such process".into()),
    }
}

/// Puts the state into a file, as a snapshot of the store.
fn put(state: State, into: &Path) -> Result<(), Failure> {
    let mut store = Store::default();
    for command in state.commands() {
        store.apply(ApplyContext { index: Index(1), offset: 0, time: LogTime(1) }, command);
    }
    store.snapshot().write_to(&mut File::create(into)?)?;
    answer("done");
    Ok(())
}

/// Tells what the state in that file takes in memory.
fn weigh(from: &Path) -> Result<(), Failure> {
    let (process, mut store) = (std::process::id(), Store::default());
    let before = memory(process, "VmRSS:")?;
    store.restore(&mut File::open(from)?)?;
    answer(memory(process, "VmRSS:")?.saturating_sub(before));
    stdin().lines().map_while(Result::ok).last();
    drop(store);
    Ok(())
}

/// Starts a node with the options of `extensions/kv`, but for when it takes snapshots and how fast it sends them.
async fn start(
    id: u64,
    folder: &Path,
    rate: u64,
    compaction: CompactionPolicy,
    how: &str,
    peers: &[&str],
) -> Result<Node<Store>, Failure> {
    let peers = peers_of(peers)?;
    let address = peers.iter().find(|(peer, _)| *peer == id).ok_or("it has no address")?.1;
    let tcp = TcpOptions { bulk_bytes_per_second_max: (rate > 0).then_some(rate), ..TcpOptions::default() };
    let members: Vec<NodeId> = peers.iter().map(|(peer, _)| NodeId(*peer)).collect();
    let transport = Tcp::listen(address).await?.with_peers(id, peers).with_options(tcp);
    let builder = Node::<Store>::builder("snapshot", id, members, Store::default())
        .storage(FileLog::open(folder)?)
        .transport(transport)
        .engine::<Raft>()
        .options(Options { compaction, ..Options::default() });
    let builder = if how == "join" { builder.join() } else { builder };
    Ok(builder.start()?)
}

/// A client listener needs it. Here it serves backups only.
impl Queryable for Store {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

/// A member that takes orders.
struct Orders {
    node: Node<Store>,
    load: Option<Load>,
    listener: Option<ClientListener>,
}

impl Orders {
    async fn take(mut self) -> Result<(), Failure> {
        answer("started");
        let mut orders = orders();
        while let Some(line) = orders.recv().await {
            let words: Vec<&str> = line.split(' ').collect();
            answer(self.carry_out(&words).await?);
        }
        Ok(())
    }

    async fn carry_out(&mut self, words: &[&str]) -> Result<String, Failure> {
        let status = self.node.status();
        Ok(match *words {
            ["lead"] => {
                while self.node.wait_for_leader().await? != self.node.id() {
                    let _ = self.node.transfer_leadership(Some(self.node.id())).await;
                    sleep(PAUSE).await;
                }
                "led".to_owned()
            }
            ["fill", state] => {
                self.fill(state.parse()?).await;
                "filled".to_owned()
            }
            ["charge", entries] => {
                self.charge(entries.parse()?).await;
                "charged".to_owned()
            }
            ["load", per_second, state] => {
                self.load = Some(Load::begin(self.node.clone(), per_second.parse()?, state.parse()?)?);
                "begun".to_owned()
            }
            ["lap"] => self.load.as_ref().map_or(0.0, Load::lap).to_string(),
            ["written"] => self.load.as_ref().map_or(0, Load::written).to_string(),
            ["end"] => {
                let Seen { p99, slowest, standstill } =
                    self.load.take().ok_or("there is no load")?.end().await?;
                format!("{p99} {slowest} {standstill}")
            }
            ["listen"] => {
                let access = ClientAccess::default().anonymous(Permission::Administer);
                let listener = ClientListenerConfig::default().open_with_access(
                    "127.0.0.1:0",
                    self.node.clone(),
                    access,
                );
                self.listener.insert(listener.await?).local_addr().to_string()
            }
            ["take"] => {
                // Without a new entry the last snapshot would do.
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
            _ => return Err("no such order".into()),
        })
    }

    /// Brings the state about.
    async fn fill(&self, state: State) {
        let mut commands = state.commands();
        loop {
            let some: Vec<Command> = commands.by_ref().take(FILLING).collect();
            if some.is_empty() {
                return;
            }
            join_all(some.into_iter().map(|command| self.propose(command))).await;
        }
    }

    /// Writes entries that change nothing, until so many have come since the last snapshot.
    async fn charge(&self, entries: u64) {
        loop {
            let status = self.node.status();
            let came = status.applied.0.saturating_sub(status.snapshot.0);
            if came >= entries {
                return;
            }
            for _ in came..entries {
                self.propose(Step::Delete(Vec::new()).into()).await;
            }
        }
    }

    /// Proposes what may as well happen twice, until it has happened: the disk may be slow.
    async fn propose(&self, command: Command) {
        while self.node.propose(command.clone()).await.is_err_and(|_| self.node.status().stopped.is_none()) {
            sleep(PAUSE).await;
        }
    }

    /// How many keys it holds, once it has come to that entry.
    async fn keys(&self, index: Index) -> Result<usize, Failure> {
        loop {
            match self.node.read_at(ReadLevel::AtLeast(index), |store| store.keys.len()).await {
                Ok(keys) => return Ok(keys),
                Err(error) if self.node.status().stopped.is_some() => return Err(error.into()),
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}
