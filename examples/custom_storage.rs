//! A custom durable log, and three nodes that use it. The test at the end runs the conformance
//! suite on the log.
//!
//! The log is a file with a line of JSON for each batch. A write appends and syncs a line, and a
//! start replays all lines. A last line that a crash has torn is invalid JSON, and is truncated.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use quorate::admin::Membership;
use quorate::engine::{Batch, Entry, Generation, LogSummary, Op, SnapshotMark};
use quorate::local::LocalNetwork;
use quorate::machine::Index;
use quorate::runtime::StoreId;
use quorate::storage::{Identity, Recovered, Simple, SimpleLog, StorageError, record};
use quorate::{ApplyContext, Node, NodeId, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// Raft, unless this crate has the feature `multi-paxos` or `paxos` enabled.
type Engine = quorate::engine_by_feature!();

/// A log in a single file.
struct OneFile {
    path: PathBuf,
    contents: Mutex<Contents>,
}

#[derive(Default)]
struct Contents {
    file: Option<File>,
    summary: LogSummary,
    entries: BTreeMap<Index, Entry>,
}

impl OneFile {
    fn at(path: impl AsRef<Path>) -> Simple<Self> {
        Simple::new(Self {
            path: path.as_ref().to_owned(),
            contents: Mutex::default(),
        })
    }
    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Contents {
    fn append(&self, line: &impl Serialize) -> io::Result<()> {
        let mut file = self.file.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        file.write_all(&[&serde_json::to_vec(line)?[..], b"\n"].concat())?;
        file.sync_all()
    }
    fn replay(&mut self, op: Op) {
        self.summary.replay(&op);
        match op {
            Op::Put(entry) if entry.index > self.summary.compacted => {
                drop(self.entries.insert(entry.index, entry));
            }
            Op::TruncateFrom(from) => drop(self.entries.split_off(&from)),
            Op::Compact { .. } => {
                self.entries = self.entries.split_off(&self.summary.compacted.next());
            }
            _ => {}
        }
    }
    /// Replays the file, and returns the store ID. The first line holds the owner's name and the
    /// store ID; a new file gets `owner`.
    fn open(&mut self, path: &Path, owner: &(String, u64)) -> io::Result<u64> {
        let mut file = OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .mode(0o600)
            .open(path)?;
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        let mut valid_bytes = 0;
        let mut found = None::<(String, u64)>;
        for line in text
            .split_inclusive(|byte| *byte == b'\n')
            .filter(|line| line.ends_with(b"\n"))
        {
            let has_successor = line.len() as u64 + valid_bytes < text.len() as u64;
            match serde_json::from_slice::<Vec<Row>>(line) {
                _ if found.is_none() => found = Some(serde_json::from_slice(line)?),
                Ok(rows) => rows
                    .into_iter()
                    .filter_map(op)
                    .for_each(|op| self.replay(op)),
                // A later line exists, so this line was acknowledged. It is corrupt, not torn.
                Err(error) if has_successor => return Err(error.into()),
                Err(_) => break,
            }
            valid_bytes += line.len() as u64;
        }
        file.set_len(valid_bytes)?;
        file.sync_all()?;
        quorate_durable::sync_name(path)?; // from the crate `quorate-durable`
        self.file = Some(file);
        let Some(found) = found else {
            return self.append(owner).map(|()| owner.1);
        };
        if found.0 == owner.0 {
            Ok(found.1)
        } else {
            Err(io::Error::other("the log belongs to another node"))
        }
    }
}

/// The serialized form of an [`Op`]: its kind, its numbers and its bytes.
type Row = (u8, [u64; 3], Bytes);

fn row(op: &Op) -> Row {
    let position = |index: Index, at: Generation| [index.0, at.round, at.node.0];
    match op {
        Op::HardState(bytes) => (0, [0; 3], bytes.clone()),
        Op::TruncateFrom(from) => (1, [from.0, 0, 0], Bytes::new()),
        Op::Put(entry) => (
            2,
            [0; 3],
            [&record::header(entry)[..], &entry.body[..]]
                .concat()
                .into(),
        ),
        Op::Compact { upto, generation } => (3, position(*upto, *generation), Bytes::new()),
        Op::SnapshotMark(mark) => (
            4,
            position(mark.index, mark.generation),
            mark.membership.encode(),
        ),
        Op::Watermark(index) => (5, [index.0, 0, 0], Bytes::new()),
    }
}

fn op((kind, [index, round, node], mut bytes): Row) -> Option<Op> {
    let index = Index(index);
    let generation = Generation::new(round, NodeId(node));
    Some(match kind {
        0 => Op::HardState(bytes),
        1 => Op::TruncateFrom(index),
        2 => Op::Put(record::decode(&mut bytes).ok()?),
        3 => Op::Compact {
            upto: index,
            generation,
        },
        4 => {
            let membership = Membership::decode(&bytes).ok()?;
            Op::SnapshotMark(SnapshotMark {
                index,
                generation,
                membership,
            })
        }
        _ => Op::Watermark(index),
    })
}

#[async_trait]
impl SimpleLog for OneFile {
    fn open(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        let Identity {
            cluster,
            node,
            engine,
            incarnation,
            ..
        } = identity;
        let owner = (format!("{cluster} {node} {engine}"), incarnation.0);
        let mut contents = self.lock();
        let store = contents
            .open(&self.path, &owner)
            .map_err(StorageError::io("cannot open", &self.path))?;
        let summary = contents.summary.clone();
        let store = StoreId(u128::from(store));
        Ok(Recovered {
            store,
            outline: summary,
            ..Recovered::default()
        })
    }
    async fn write(&self, batch: Batch) -> Result<(), StorageError> {
        let mut contents = self.lock();
        let rows = batch.ops().iter().map(row).collect::<Vec<_>>();
        contents
            .append(&rows)
            .map_err(StorageError::io("cannot write", &self.path))?;
        batch.into_ops().for_each(|op| contents.replay(op));
        Ok(())
    }
    async fn read(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let contents = self.lock();
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let fits = bytes == 0 || bytes < bytes_max;
            bytes += entry.record_len();
            fits
        };
        Ok(contents
            .entries
            .range(range)
            .map(|(_, entry)| entry)
            .take_while(fits)
            .cloned()
            .collect())
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
        self.0 = self.0.saturating_add(add);
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let network = LocalNetwork::new();
    let start = |id: u64| {
        Node::builder("counter", id, 1..=3, Counter::default())
            .engine::<Engine>()
            .storage(OneFile::at(directory.path().join(format!("node-{id}.log"))))
            .transport(network.transport(id))
            .start()
    };
    let nodes = [start(1)?, start(2)?, start(3)?];
    println!("engine {}", nodes[0].status().engine);
    nodes[0].propose(2).await?;
    println!("{}", nodes[1].propose(40).await?);
    Ok(())
}

#[test]
fn custom_storage_passes_conformance_suite() {
    quorate_testkit::conformance::log_storage(|| {
        let directory = tempfile::tempdir().expect("a temporary directory");
        move || OneFile::at(directory.path().join("log"))
    });
}
