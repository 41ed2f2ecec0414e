//! [`Jobs`]: the service of these tests, in memory and as [`DiskJobs`] on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io, thread};

use bytes::Bytes;
use consensus_api::SessionOp;
use quorate::disk::{ApplyBatch, DiskError, DiskQueryable, DiskStateMachine, Export, OnDisk};
use quorate::engine::Engine;
use quorate::machine::{LogTime, Member, Payload, SessionId};
use quorate::outbox::{Outbox, OutboxQueue};
use quorate::runtime::SessionAnswer;
use quorate::{
    ApplyContext, Error, FileLog, Node, NodeConfig, Queryable, StartError, StateMachine, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};
use tests::ClusterSetup;
use tests::selected::Selected;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Add(u64),
    /// Adds the number after this many milliseconds.
    Schedule(u64, u64),
    /// Adds the number of a timer. It deliberately does not check that the timer exists.
    Fire(u64, u64),
    Emit(u64),
    Delivered(u64),
    Members(Vec<Member>),
}

/// A list of numbers with timers, an outbox and the history of the members. `WANTS_MEMBERS` enables that history.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Jobs<const WANTS_MEMBERS: bool = false> {
    pub(crate) numbers: Vec<u64>,
    pub(crate) timers: BTreeSet<(u64, u64)>,
    pub(crate) outbox: OutboxQueue<u64>,
    /// Each list of members, with the index at which it was passed.
    pub(crate) members: Vec<(u64, Vec<Member>)>,
}

impl<const WANTS_MEMBERS: bool> StateMachine for Jobs<WANTS_MEMBERS> {
    type Command = Command;
    type Response = usize;

    fn apply(&mut self, at: ApplyContext, command: Command) -> usize {
        match command {
            Command::Add(number) => self.numbers.push(number),
            Command::Schedule(after_ms, number) => drop(self.timers.insert((at.time.0 + after_ms, number))),
            Command::Fire(due, number) => {
                assert!(at.time.0 >= due, "a timer has fired early");
                self.timers.remove(&(due, number));
                self.numbers.push(number);
            }
            Command::Emit(event) => self.outbox.push(event),
            Command::Delivered(sequence) => self.outbox.remove_upto(sequence),
            Command::Members(members) => self.members.push((at.index.0, members)),
        }
        self.numbers.len()
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        self.timers.first().map(|&(due, number)| (LogTime(due), Command::Fire(due, number)))
    }

    fn members_changed(members: &[Member]) -> Option<Command> {
        WANTS_MEMBERS.then(|| Command::Members(members.to_vec()))
    }

    snapshot_with_serde!();
}

impl Queryable for Jobs {
    type Query = ();
    type Answer = Option<String>;

    /// Returns the name of the thread.
    fn query(&self, (): ()) -> Option<String> {
        thread::current().name().map(str::to_owned)
    }

    fn view_for(&self, (): &()) -> Option<Self> {
        Some(self.clone())
    }
}

impl Outbox<Command> for Jobs {
    type Event = u64;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, u64)>, DiskError> {
        Ok(self.outbox.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

/// Counts and disturbs the calls to a [`DiskJobs`].
#[derive(Default)]
pub(crate) struct Probe {
    pub(crate) commits: AtomicUsize,
    pub(crate) commands: AtomicUsize,
    pub(crate) exports: AtomicUsize,
    pub(crate) opens: AtomicUsize,
    /// While set, each command waits.
    pub(crate) blocks: AtomicBool,
    /// Set once a command waits.
    pub(crate) is_blocked: AtomicBool,
    /// Whether commits reach the file. Otherwise only a flush does, so a restart acts as a power failure.
    pub(crate) writes_commits: AtomicBool,
    pub(crate) fails_commands: AtomicBool,
    pub(crate) fails_opens: AtomicBool,
    pub(crate) omits_padding: AtomicBool,
}

/// The content of a database.
type Content = (Jobs, BTreeMap<u32, Vec<u8>>);

/// A database that keeps its content in 1 JSON file.
pub(crate) struct DiskJobs {
    file: PathBuf,
    content: Mutex<Content>,
    probe: Arc<Probe>,
}

const FILE: &str = "jobs.json";

impl DiskJobs {
    pub(crate) fn open(directory: &Path, probe: &Arc<Probe>) -> Result<Self, DiskError> {
        probe.opens.fetch_add(1, SeqCst);
        if probe.fails_opens.load(SeqCst) {
            return Err("the database cannot be opened".into());
        }
        let file = directory.join(FILE);
        let content =
            if file.exists() { serde_json::from_slice(&fs::read(&file)?)? } else { Content::default() };
        Ok(Self { file, content: Mutex::new(content), probe: probe.clone() })
    }

    /// Writes a closed database with these numbers to `directory`.
    pub(crate) fn create(directory: &Path, numbers: &[u64]) {
        let content: Content = (Jobs { numbers: numbers.to_vec(), ..Jobs::default() }, BTreeMap::new());
        fs::create_dir_all(directory).unwrap();
        fs::write(directory.join(FILE), serde_json::to_vec(&content).unwrap()).unwrap();
    }

    pub(crate) fn jobs(&self) -> Jobs {
        self.content.lock().unwrap().0.clone()
    }
}

impl DiskStateMachine for DiskJobs {
    type Command = Command;
    type Response = usize;

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let (mut jobs, mut records) = self.content.lock().unwrap().clone();
        records.extend(batch.apply(|at, command| {
            while self.probe.blocks.load(SeqCst) {
                self.probe.is_blocked.store(true, SeqCst);
                thread::sleep(Duration::from_millis(2));
            }
            if self.probe.fails_commands.load(SeqCst) {
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
            self.probe.commands.fetch_add(1, SeqCst);
            Ok(jobs.apply(at, command))
        })?);
        *self.content.lock().unwrap() = (jobs, records);
        self.probe.commits.fetch_add(1, SeqCst);
        if self.probe.writes_commits.load(SeqCst) { self.flush() } else { Ok(()) }
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.content.lock().unwrap().1.get(&key).cloned())
    }

    fn flush(&self) -> Result<(), DiskError> {
        Ok(fs::write(&self.file, serde_json::to_vec(&*self.content.lock().unwrap())?)?)
    }

    /// Exports the jobs without the records. The padding makes a transfer take several chunks.
    fn export(&self) -> Result<Export, DiskError> {
        let content: Content = (self.jobs(), BTreeMap::new());
        let number = self.probe.exports.fetch_add(1, SeqCst);
        let padding_bytes = if self.probe.omits_padding.load(SeqCst) { 0 } else { 3 << 20 };
        Ok(Export::new(move |directory| {
            fs::write(directory.join("padding"), vec![number as u8; padding_bytes])?;
            Ok(fs::write(directory.join(FILE), serde_json::to_vec(&content)?)?)
        }))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        Ok(self.content.lock().unwrap().0.next_timer())
    }

    fn import(&self, _: u32, snapshot: &mut dyn Read) -> Result<(), DiskError> {
        Ok(self.content.lock().unwrap().0.restore(snapshot)?)
    }
}

impl DiskQueryable for DiskJobs {
    type Query = ();
    type Answer = Vec<u64>;

    fn query(&self, (): ()) -> Vec<u64> {
        self.jobs().numbers
    }
}

pub(crate) type DiskNode = Node<OnDisk<DiskJobs>>;

/// The databases of a cluster on disk, with their probes.
pub(crate) struct Site {
    /// The logs, options and network. Each start names its engine.
    pub(crate) setup: ClusterSetup<Selected, FileLog>,
    probes: [Arc<Probe>; 4],
}

impl Site {
    pub(crate) fn new(members: &[u64]) -> Self {
        let config = NodeConfig::default()
            .keep_bytes(0)
            .keep_bytes_max(1 << 20)
            .request_deadline(Duration::from_secs(20));
        let setup = ClusterSetup::new("jobs", members.to_vec()).config(config).on_files();
        Self { setup, probes: Default::default() }
    }

    pub(crate) fn probe(&self, id: u64) -> &Probe {
        &self.probes[id as usize - 1]
    }

    pub(crate) fn state_directory(&self, id: u64) -> PathBuf {
        self.setup.directory(format!("state-{id}"))
    }

    /// Returns the names in the state directory of node `id`, except the lock.
    pub(crate) fn names(&self, id: u64) -> Vec<String> {
        let entries = fs::read_dir(self.state_directory(id)).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name != "LOCK")
            .collect()
    }

    /// Returns whether the database of node `id` has a file that only an export creates. With Paxos, several members may send a database.
    pub(crate) fn has_received_database(&self, id: u64) -> bool {
        let has_padding = |name: &str| self.state_directory(id).join(name).join("padding").exists();
        self.names(id).iter().any(|name| name.starts_with("db-") && has_padding(name))
    }

    pub(crate) fn opener(&self, id: u64) -> impl Fn(&Path) -> Result<DiskJobs, DiskError> + use<> {
        let probe = self.probes[id as usize - 1].clone();
        move |directory| DiskJobs::open(directory, &probe)
    }

    pub(crate) fn state(&self, id: u64) -> OnDisk<DiskJobs> {
        OnDisk::open(self.state_directory(id), self.opener(id)).unwrap()
    }

    pub(crate) async fn start_with<E: Engine, S: StateMachine>(
        &self,
        id: u64,
        state: S,
    ) -> Result<Node<S>, StartError> {
        self.setup.builder(id, state).engine::<E>().start_async().await
    }

    pub(crate) async fn start<E: Engine>(&self, id: u64) -> DiskNode {
        self.start_with::<E, _>(id, self.state(id)).await.unwrap()
    }

    pub(crate) async fn start_all<E: Engine>(&self) -> Vec<DiskNode> {
        let mut nodes = Vec::new();
        for id in &self.setup.members {
            nodes.push(self.start::<E>(*id).await);
        }
        nodes
    }
}

/// Returns the numbers of a linearizable read.
pub(crate) async fn numbers(node: &DiskNode) -> Vec<u64> {
    node.read(|state| state.jobs().numbers).await.unwrap()
}

pub(crate) async fn open_session<S: StateMachine>(node: &Node<S>) -> SessionId {
    match node.open_session(3_600_000).await.unwrap() {
        (_, SessionAnswer::Opened(session)) => session,
        other => panic!("no session: {other:?}"),
    }
}

/// Adds `number` as the command with this sequence number in `session`, and retries after an unknown outcome. Returns the response.
pub(crate) async fn add_once<S: StateMachine>(
    node: &Node<S>,
    session: SessionId,
    sequence: u64,
    number: u64,
) -> usize {
    let command: Bytes = Command::Add(number).into_bytes().unwrap();
    let op = SessionOp::Command { session, sequence, acknowledged: sequence.saturating_sub(3) };
    loop {
        match node.propose_in_session(op, command.clone()).await {
            Ok((_, SessionAnswer::Answered(response))) => return usize::decode(response).unwrap(),
            Err(Error::OutcomeUnknown { .. }) => {}
            other => panic!("no response: {other:?}"),
        }
    }
}
