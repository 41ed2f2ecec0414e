//! A state on disk with a timer and an outbox, its backup, and `quorate::offline`.
//! `on_disk write DIRECTORY` leaves data directories and a backup behind. `on_disk read DIRECTORY`
//! opens them, and expects that a minute has passed.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::path::Path;
use std::time::Duration;

use bytes::BytesMut;
use quorate::admin::EngineKind;
use quorate::backup::OpenBackup;
use quorate::changes::{ChangeError, ChangePosition};
use quorate::config::FileLogConfig;
use quorate::disk::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, OnDisk,
};
use quorate::internal::{Destination, RestoreSource};
use quorate::local::LocalNetwork;
use quorate::machine::{Index, LogTime, Member, Payload, SessionId};
use quorate::offline::{self, DatabaseCopy, NewMember, OfflineError, Survivor};
use quorate::outbox::Outbox;
use quorate::runtime::SessionAnswer;
use quorate::storage::SessionOp;
use quorate::{
    ApplyContext, FileLog, Node, NodeConfig, NodeId, Raft, ReadLevel, StateMachine,
    snapshot_with_serde,
};
use quorate_testkit::conformance;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, DiskError>;
type Replica = Node<OnDisk<Counters>>;

const COUNTERS: TableDefinition<&str, u64> = TableDefinition::new("counters");
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("quorate");
const DAY_MS: u64 = 86_400_000;

#[derive(Serialize, Deserialize)]
enum Command {
    Add(String, u64),
    /// Sets the alarm to ring after this number of milliseconds.
    SetAlarm(u64),
    Ring,
    Delivered(u64),
    Members(u64),
}

/// Counters. Some counters hold the time of the alarm, and the numbers of the outbox's events.
struct Counters(Database);

impl Counters {
    fn open(directory: &Path) -> Fallible<Self> {
        let database = Database::create(directory.join("counters.redb"))?;
        let transaction = database.begin_write()?;
        transaction.open_table(COUNTERS)?;
        transaction.open_table(RECORDS)?;
        transaction.commit()?;
        Ok(Self(database))
    }

    fn get(&self, name: &str) -> Fallible<u64> {
        Ok(self
            .0
            .begin_read()?
            .open_table(COUNTERS)?
            .get(name)?
            .map_or(0, |count| count.value()))
    }

    fn insert(&self, counters: impl IntoIterator<Item = (String, u64)>) -> Fallible {
        let transaction = self.0.begin_write()?;
        for (name, count) in counters {
            transaction.open_table(COUNTERS)?.insert(&*name, count)?;
        }
        Ok(transaction.commit()?)
    }

    fn all(&self) -> Fallible<Vec<(String, u64)>> {
        let mut all = Vec::new();
        for row in self.0.begin_read()?.open_table(COUNTERS)?.iter()? {
            let (name, count) = row?;
            all.push((name.value().to_owned(), count.value()));
        }
        Ok(all)
    }
}

impl DiskStateMachine for Counters {
    type Command = Command;
    type Response = u64;

    quorate::outbox::declare_outbox!();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Fallible {
        assert_eq!(batch.version(), 0);
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let records = batch.apply(|at, command| {
            let mut counters = transaction.open_table(COUNTERS)?;
            let get =
                |name: &str| Fallible::Ok(counters.get(name)?.map_or(0, |count| count.value()));
            let (name, count) = match &command {
                Command::Add(name, amount) => (name.as_str(), get(name)? + amount),
                Command::SetAlarm(after_ms) => ("alarm", at.time.0 + after_ms),
                Command::Ring => ("rings", get("rings")? + 1),
                Command::Delivered(sequence) => ("delivered", get("delivered")?.max(*sequence)),
                Command::Members(count) => ("members", *count),
            };
            counters.insert(name, count)?;
            if matches!(command, Command::Ring) {
                counters.remove("alarm")?;
            }
            Ok(count)
        })?;
        for (key, value) in records {
            transaction.open_table(RECORDS)?.insert(key, &*value)?;
        }
        Ok(transaction.commit()?)
    }

    fn record(&self, key: u32) -> Fallible<Option<Vec<u8>>> {
        Ok(self
            .0
            .begin_read()?
            .open_table(RECORDS)?
            .get(key)?
            .map(|value| value.value().to_vec()))
    }

    fn flush(&self) -> Fallible {
        Ok(self.0.begin_write()?.commit()?)
    }

    fn export(&self) -> Fallible<Export> {
        let all = self.all()?;
        Ok(Export::new(move |directory| {
            Self::open(directory)?.insert(all)
        }))
    }

    fn digest_view(&self) -> Fallible<DigestView> {
        let view = self.0.begin_read()?.open_table(COUNTERS)?;
        Ok(DigestView::new(move |digest| {
            for row in view.iter()? {
                let (name, count) = row?;
                digest.add([name.value().as_bytes(), &count.value().to_le_bytes()])?;
            }
            Ok(())
        }))
    }

    fn next_timer(&self) -> Fallible<Option<(LogTime, Command)>> {
        let due = self.get("alarm")?;
        Ok((due > 0).then_some((LogTime(due), Command::Ring)))
    }

    fn members_changed(members: &[Member]) -> Option<Command> {
        Some(Command::Members(members.len() as u64))
    }

    fn import(&self, version: u32, snapshot: &mut dyn Read) -> Fallible {
        let mut earlier = InMemory::default();
        earlier.restore_at(version, snapshot)?;
        self.insert(earlier.0)
    }
}

impl DiskQueryable for Counters {
    type Query = String;
    type Answer = Option<u64>;

    fn query(&self, name: String) -> Option<u64> {
        self.get(&name).ok()
    }
}

impl Outbox<Command> for Counters {
    type Event = String;

    fn pending(&self, count_max: usize) -> Fallible<Vec<(u64, String)>> {
        let rings = self.get("delivered")? + 1..=self.get("rings")?;
        Ok(rings
            .take(count_max)
            .map(|ring| (ring, format!("ring {ring}")))
            .collect())
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

/// The service before it moved to disk.
#[derive(Clone, Default, Serialize, Deserialize)]
struct InMemory(BTreeMap<String, u64>);

impl StateMachine for InMemory {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, command: Command) -> u64 {
        let Command::Add(name, amount) = command else {
            return 0;
        };
        let count = self.0.entry(name).or_default();
        *count += amount;
        *count
    }

    snapshot_with_serde!();
}

fn add(amount: u64) -> Command {
    Command::Add("visits".to_owned(), amount)
}

fn log(data: &Path) -> Fallible<FileLog> {
    let config = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    Ok(FileLog::open_with_config(data.join("log"), config)?)
}

fn state(data: &Path) -> Fallible<OnDisk<Counters>> {
    OnDisk::open(data.join("state"), Counters::open)
}

/// Starts a node of the cluster whose initial members are 1 to 3. Other nodes join.
async fn start(
    network: &LocalNetwork,
    data: &Path,
    id: u64,
    state: OnDisk<Counters>,
) -> Fallible<Replica> {
    let builder = Node::builder("counters", id, [1, 2, 3], state)
        .engine::<Raft>()
        .storage(log(data)?)
        .transport(network.transport(id))
        .config(NodeConfig::default().request_timeout(Duration::from_secs(60)));
    Ok(if id > 3 { builder.join() } else { builder }
        .start_async()
        .await?)
}

/// Starts the only member of a cluster, checks its count, and stops it.
async fn expect_alone(
    cluster: &str,
    data: &Path,
    state: OnDisk<Counters>,
    visits: u64,
) -> Fallible {
    let node = Node::builder(cluster, 1, [1], state)
        .engine::<Raft>()
        .storage(log(data)?)
        .transport(LocalNetwork::new().transport(1))
        .config(NodeConfig::default().request_timeout(Duration::from_secs(60)))
        .start_async()
        .await?;
    assert_eq!(node.propose(add(1)).await?, visits + 1, "{cluster}");
    if cluster.starts_with("restored") {
        let first = node.changes(ChangePosition::START).next().await;
        assert!(
            matches!(first, Err(ChangeError::Compacted { wanted, first, .. }) if wanted < first)
        );
    }
    node.shutdown().await;
    Ok(())
}

async fn until(node: &Replica, name: &str, count: u64) -> Fallible {
    while node.query(ReadLevel::Linearizable, name.to_owned()).await? != Some(count) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Sends the only command of a session, which adds 10, and returns its response.
async fn add_once(node: &Replica, session: SessionId) -> Fallible<u64> {
    let mut command = BytesMut::new();
    add(10).encode(&mut command)?;
    let operation = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 0,
    };
    match node
        .propose_in_session(operation, command.freeze())
        .await?
        .1
    {
        SessionAnswer::Answered(response) => Ok(u64::decode(response)?),
        other => Err(format!("the session has answered {other:?}").into()),
    }
}

async fn open_backup(directory: &Path) -> Fallible<OpenBackup> {
    let backup = OpenBackup::open(Cursor::new(std::fs::read(directory.join("backup"))?)).await?;
    backup.check_cluster("counters")?;
    assert!(backup.check_cluster("another").is_err() && backup.info().index > Index::ZERO);
    Ok(backup)
}

/// Writes three members. Their count is 100 at the start, 110 in the backup, and 111 at the end.
async fn write_cluster(directory: &Path) -> Fallible {
    let initial = tempfile::tempdir()?;
    Counters::open(initial.path())?.insert([("visits".to_owned(), 100)])?;
    let network = LocalNetwork::new();
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let data = directory.join(id.to_string());
        let state = OnDisk::open_with_initial(data.join("state"), initial.path(), Counters::open)?;
        nodes.push(start(&network, &data, id, state).await?);
    }
    let SessionAnswer::Opened(session) = nodes[0].open_session(DAY_MS).await?.1 else {
        return Err("no session was opened".into());
    };
    std::fs::write(
        directory.join("session"),
        serde_json::to_vec(&(session.index.0, session.offset))?,
    )?;
    assert_eq!(add_once(&nodes[0], session).await?, 110);
    nodes[1].propose(Command::SetAlarm(10)).await?;
    for node in &nodes {
        until(node, "rings", 1).await?;
        node.take_snapshot().await?;
    }
    let mut backup = Vec::new();
    nodes[0].backup(&mut backup).await?;
    std::fs::write(directory.join("backup"), backup)?;

    nodes[2].propose(Command::SetAlarm(30_000)).await?;
    nodes[2].propose(add(1)).await?;
    for node in &nodes {
        assert_eq!(node.read(|counters| counters.get("visits")).await??, 111);
        assert!(node.database_error().is_none());
    }
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

/// Writes the log of the service in memory, with 5 visits in its snapshot and 2 in later entries.
async fn write_in_memory(data: &Path) -> Fallible {
    let node = Node::builder("earlier", 1, [1], InMemory::default())
        .engine::<Raft>()
        .storage(log(data)?)
        .transport(LocalNetwork::new().transport(1))
        .config(NodeConfig::default().request_timeout(Duration::from_secs(60)))
        .start()?;
    node.propose(add(5)).await?;
    node.take_snapshot().await?;
    node.propose(add(2)).await?;
    node.shutdown().await;
    Ok(())
}

/// Also leaves the directories of a restore and of a recovery, as they are before the first start.
async fn write(directory: &Path) -> Fallible {
    write_cluster(directory).await?;
    write_in_memory(&directory.join("earlier")).await?;

    let restored = NewMember::new("restored", NodeId(1), [], directory.join("restored/log"));
    let source = RestoreSource::backup("backup".to_owned(), Ok(open_backup(directory).await?))?;
    let destination = Destination::begin(&restored.directory, None)?;
    let engine = EngineKind::of::<Raft>();
    source
        .restore_deferred(offline::Until::End, destination, engine, &restored)
        .await?;

    let survivor = Survivor::open(directory.join("1")).await?;
    assert_eq!(
        (survivor.cluster(), survivor.node(), survivor.is_copy()),
        ("counters", NodeId(1), false)
    );
    assert!(survivor.log().needs_database());
    let recovered = NewMember::new("recovered", NodeId(1), [], directory.join("recovered/log"));
    let database = DatabaseCopy::new(directory.join("1/state"), directory.join("recovered/state"));
    let store = survivor.log().store().to_string();
    Ok(survivor
        .unsafe_bootstrap_deferred(&recovered, &store, Some(&database))
        .await?)
}

async fn read_cluster(directory: &Path) -> Fallible {
    let network = LocalNetwork::new();
    let mut nodes = Vec::new();
    for id in 1..=4 {
        let data = directory.join(id.to_string());
        nodes.push(start(&network, &data, id, state(&data)?).await?);
    }
    nodes[0].add_learner(4, "node-4:7000").await?;
    let (index, offset) = serde_json::from_slice(&std::fs::read(directory.join("session"))?)?;
    for node in &nodes {
        until(node, "members", 4).await?;
        until(node, "rings", 2).await?;
        assert_eq!(
            add_once(
                node,
                SessionId {
                    index: Index(index),
                    offset
                }
            )
            .await?,
            110
        );
        assert_eq!(node.read(|counters| counters.get("visits")).await??, 111);
    }

    let (sender, mut received) = tokio::sync::mpsc::channel(16);
    for node in nodes.clone() {
        let sender = sender.clone();
        tokio::spawn(async move {
            node.deliver_outbox(|delivery| sender.send(delivery.event))
                .await
        });
    }
    assert_eq!(received.recv().await.as_deref(), Some("ring 1"));
    until(&nodes[3], "delivered", 2).await?;
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

async fn read(directory: &Path) -> Fallible {
    let survivor = Survivor::open(directory.join("earlier")).await?;
    let data = directory.join("recovered-now");
    let member = NewMember::new("recovered-now", survivor.node(), [], data.join("log"));
    let store = survivor.log().store().to_string();
    assert_eq!(
        survivor
            .unsafe_bootstrap(&member, &store, InMemory::default())
            .await?
            .0["visits"],
        7
    );
    drop(survivor);

    read_cluster(directory).await?;
    for (cluster, visits) in [("restored", 110), ("recovered", 111), ("earlier", 7)] {
        let data = directory.join(cluster);
        expect_alone(cluster, &data, state(&data)?, visits).await?;
    }

    let data = directory.join("restored-now");
    let member = NewMember::new("restored-now", NodeId(1), [], data.join("log"));
    let engine = offline::engine_named("raft").ok_or("no engine is named raft")?;
    let restored = offline::restore(
        open_backup(directory).await?,
        engine,
        &member,
        state(&data)?,
    )
    .await?;
    expect_alone("restored-now", &data, restored, 110).await?;
    let other = NewMember::new("another", NodeId(1), [], data.join("log"));
    let refused = offline::restore(
        open_backup(directory).await?,
        engine,
        &other,
        InMemory::default(),
    )
    .await
    .map(drop);
    assert!(
        matches!(refused, Err(OfflineError::Directory { .. })),
        "{refused:?}"
    );
    Ok(())
}

fn conform() {
    let commands = || vec![add(1), Command::SetAlarm(1), add(2), Command::Delivered(1)];
    conformance::disk_state_machine(Counters::open, commands, |counters| counters.all().ok());
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory] => write(Path::new(directory)).await,
        ["read", directory] => read(Path::new(directory)).await,
        _ => {
            write(tempfile::tempdir()?.path()).await?;
            Ok(tokio::task::spawn_blocking(conform).await?)
        }
    }
}
