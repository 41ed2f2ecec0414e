//! A state machine that keeps its state on disk, in redb. The state may exceed the memory, and a restart applies only the missing entries.
//!
//! In redb, a single transaction can cover all changes of an entry, and even the replacement of the whole state by a snapshot. In fjall, a
//! batch cannot clear a table, so a crash could leave half a snapshot.
//!
//! ```text
//! cargo run -p disk-state -- 1 /tmp/texts-1 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//! ... and in two more terminals with 2 and with 3; then type
//! greeting hello     to set a text
//! greeting           to read it, at any member
//! ```

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use quorate::machine::{Failure, Index, Snapshot};
use quorate::runtime::ClusterId;
use quorate::{ApplyContext, FileLog, Node, Raft, StateMachine, Tcp};
use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TransactionError};
use serde::Deserialize;
use tokio::io::AsyncBufReadExt;

const TEXTS: TableDefinition<&str, &str> = TableDefinition::new("texts");
/// The index of the last entry whose changes are in the database.
const APPLIED: TableDefinition<(), u64> = TableDefinition::new("applied");
/// The ID of the cluster that the database belongs to. Not part of snapshots.
const CLUSTER: TableDefinition<(), Option<[u8; 16]>> = TableDefinition::new("cluster");
type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Texts {
    store: Database,
    applied_at_start: u64,
    cluster: Option<ClusterId>,
}

impl Texts {
    fn new(store: Database) -> Outcome<Self> {
        let tables = store.begin_write()?;
        tables.open_table(TEXTS)?;
        let applied_at_start = tables.open_table(APPLIED)?.get(())?.map_or(0, |index| index.value());
        let cluster = tables.open_table(CLUSTER)?.get(())?.and_then(|id| id.value()).map(ClusterId);
        tables.commit()?;
        Ok(Self { store, applied_at_start, cluster })
    }

    fn get(&self, name: &str) -> Outcome<String> {
        let texts = self.store.begin_read()?.open_table(TEXTS)?;
        Ok(texts.get(name)?.map_or("(none)".into(), |text| text.value().into()))
    }
}

impl StateMachine for Texts {
    /// A name and its new text.
    type Command = (String, String);
    type Response = ();
    type Snapshot = TextsSnapshot;

    fn applied(&self) -> Option<Index> {
        Some(Index(self.applied_at_start))
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster
    }

    fn set_cluster_id(&mut self, id: Option<ClusterId>) -> Result<(), Failure> {
        let store = || -> Outcome<()> {
            let change = self.store.begin_write()?;
            change.open_table(CLUSTER)?.insert((), id.map(|id| id.0))?;
            Ok(change.commit()?)
        };
        store().map(|()| self.cluster = id).map_err(|error| Failure(error.to_string()))
    }

    /// Applies the commands of an entry in a single transaction, so that its changes and its index become durable together.
    fn apply_batch(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, Self::Command), Failure>>,
        mut reply: impl FnMut(()),
    ) -> Result<(), Failure> {
        let apply = || -> Outcome<()> {
            let entry = self.store.begin_write()?;
            for command in commands {
                let (at, (name, text)) = command?;
                entry.open_table(TEXTS)?.insert(&*name, &*text)?;
                entry.open_table(APPLIED)?.insert((), at.index.0)?;
                reply(()); // safe before the commit, because the entry is durable in the log
            }
            Ok(entry.commit()?)
        };
        apply().map_err(|error| Failure(error.to_string()))
    }

    fn apply(&mut self, at: ApplyContext, command: Self::Command) {
        self.apply_batch([Ok((at, command))].into_iter(), drop).expect("the node applies whole entries");
    }

    fn snapshot(&self) -> TextsSnapshot {
        TextsSnapshot(self.store.begin_read())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let replace = || -> Outcome<()> {
            let mut from = serde_json::Deserializer::from_reader(BufReader::new(from));
            let all = self.store.begin_write()?;
            all.open_table(APPLIED)?.insert((), u64::deserialize(&mut from)?)?;
            all.delete_table(TEXTS)?;
            for pair in from.into_iter::<Self::Command>() {
                let (name, text) = pair?;
                all.open_table(TEXTS)?.insert(&*name, &*text)?;
            }
            Ok(all.commit()?)
        };
        replace().map_err(|error| Failure(error.to_string()))
    }
}

/// A read transaction, which is a point-in-time view of the database.
struct TextsSnapshot(Result<ReadTransaction, TransactionError>);

impl Snapshot for TextsSnapshot {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        let write = || -> Outcome<()> {
            let state = self.0?;
            let applied = state.open_table(APPLIED)?.get(())?.map_or(0, |index| index.value());
            serde_json::to_writer(&mut *out, &applied)?;
            for pair in state.open_table(TEXTS)?.iter()? {
                let (name, text) = pair?;
                serde_json::to_writer(&mut *out, &(name.value(), text.value()))?;
            }
            Ok(())
        };
        write().map_err(io::Error::other)
    }
}

#[tokio::main]
async fn main() -> Outcome<()> {
    if std::env::args().any(|argument| argument == "--version") {
        println!("disk-state {}", env!("CARGO_PKG_VERSION"));
        return Ok(());
    }
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let mut arguments = std::env::args().skip(1);
    let id: u64 = arguments.next().ok_or("the first argument is the member's id")?.parse()?;
    let directory =
        PathBuf::from(arguments.next().ok_or("the second argument is the member's data directory")?);
    let peers: Vec<(u64, String)> = (1..).zip(arguments).collect();
    let log = FileLog::open(directory.join("log"))?;
    let path = directory.join("texts.redb");
    File::options().create(true).append(true).mode(0o600).open(&path)?; // redb would let all users read the file
    let texts = Texts::new(Database::create(path)?)?;
    println!("the store holds everything up to entry {}", texts.applied_at_start);
    let node = Node::builder("texts", id, peers.iter().map(|peer| peer.0), texts)
        .engine::<Raft>()
        .storage(log)
        .transport(Tcp::bind(id, &peers).await?)
        .start()?;
    let mut lines = tokio::io::BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let response = match line.split_once(' ') {
            Some((name, text)) => node.propose((name.into(), text.into())).await.map(|()| "set".into()),
            None => node.read(move |texts| texts.get(&line).unwrap_or_else(|error| error.to_string())).await,
        };
        println!("{}", response.unwrap_or_else(|error| error.to_string()));
    }
    node.shutdown().await;
    Ok(())
}

#[test]
fn disk_state_passes_conformance_suite() {
    let store = || Database::builder().create_with_backend(redb::backends::InMemoryBackend::new());
    let commands = || (0..9).map(|n| ((n % 4).to_string(), n.to_string())).collect();
    testkit::conformance::state_machine(|| Texts::new(store().expect("memory")).expect("tables"), commands);
}
