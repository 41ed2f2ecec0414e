//! The adapter for storage-file. Like `node`, it submits a batch through `LogStorage`, and waits until the batch is durable.

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use consensus_api::{
    Batch, ClusterName, Commands, EngineName, Entry, EntryKind, Generation, Identity, Incarnation, Index,
    LogReader, LogStorage, LogTime, NodeId, Op, ProposalId, StoreId, WriteSeq,
};
use futures::executor::block_on;
use storage_file::disk::{Folder, RealFolder};
use storage_file::faulty::{FaultPlan, Operation};
use storage_file::{FileLog, FileLogConfig};

use super::{Log, Opened, payload};
use crate::Failure;

/// Number of entries that compaction retains: about 3 segments.
const RETAINED_ENTRIES: u64 = 500_000;
/// Number of entries that one compaction removes: about half a segment.
const COMPACTION_STEP: u64 = 90_000;
/// A `FileLog`, and the progress of its only writer.
pub struct Wal {
    log: FileLog,
    seq: WriteSeq,
    durable: WriteSeq,
    last: u64,
    compacted: u64,
    wait_mode: WaitMode,
}

/// The way in which the writer waits for a batch to become durable.
enum WaitMode {
    /// The writer's own thread writes and syncs, as with the other logs.
    Blocking,
    /// The log's thread writes, and the writer polls like an async task.
    Async,
    /// The log's thread writes, and the writer submits the next batch during a sync.
    Pipelined(Pipelined),
}

/// The state of a pipelined writer. The writer submits a batch as soon as the previous batch is being synced, and then waits for the previous
/// batch. Thus each batch gets its own sync. The other logs block until a batch is durable, so one writer cannot pipeline with them.
struct Pipelined {
    plan: FaultPlan,
    /// Number of syncs at the time when the last batch was submitted.
    syncs: u64,
}

/// Opens a log with the default configuration and a blocking writer.
pub fn open(dir: &Path) -> Opened<Wal> {
    open_recycling(Arc::new(RealFolder::open(dir)?))
}

/// Opens a log with the default configuration and a writer that polls like an async task.
pub fn open_async(dir: &Path) -> Opened<Wal> {
    let (mut wal, found) = open(dir)?;
    wal.wait_mode = WaitMode::Async;
    Ok((wal, found))
}

/// Opens a log with the default configuration and a pipelined writer, as a node has.
pub fn open_pipelined(dir: &Path) -> Opened<Wal> {
    let plan = FaultPlan::default();
    let (mut wal, found) = open_recycling(plan.over(Arc::new(RealFolder::open(dir)?)))?;
    wal.wait_mode = WaitMode::Pipelined(Pipelined { syncs: plan.count(Operation::Sync), plan });
    Ok((wal, found))
}

/// Opens a log with small segments, for the damage trials.
pub fn open_small(dir: &Path) -> Opened<Wal> {
    let config = FileLogConfig::default().segment_bytes(20 << 10);
    open_with(Arc::new(RealFolder::open(dir)?), config)
}

/// Opens a log, and appends until it recycles segments. This corresponds to raft-engine with prefilled files.
fn open_recycling(folder: Arc<dyn Folder>) -> Opened<Wal> {
    let (mut wal, found) = open_with(folder, FileLogConfig::default())?;
    let bodies = (0..256).map(|index| Wal::body(payload(index))).collect::<Result<Vec<_>, _>>()?;
    while wal.compacted < RETAINED_ENTRIES {
        let batch = wal.batch(&bodies)?;
        wal.append(batch)?;
    }
    Ok((wal, found))
}

/// Opens a log with `config`, and reads back all its payloads.
fn open_with(folder: Arc<dyn Folder>, config: FileLogConfig) -> Opened<Wal> {
    let mut log = FileLog::open_in_with_config(folder, config)?;
    let recovered = log.attach(&Identity {
        cluster: ClusterName::new("bench").ok_or("a name has 1 to 64 bytes")?,
        node: NodeId(1),
        engine: EngineName("raft"),
        store: StoreId::default(),
        incarnation: Incarnation(7),
    })?;
    let last = recovered.outline.last();
    let mut found = Vec::new();
    while (found.len() as u64) < last.0 {
        let next = Index(found.len() as u64 + 1);
        let entries = block_on(log.reader().read(next..last.next(), 1 << 20))?;
        if entries.is_empty() {
            return Err(format!("{next} cannot be read").into());
        }
        for entry in entries {
            found.push(entry.commands().next().ok_or("every entry holds a command")??);
        }
    }
    let (seq, durable) = (WriteSeq(0), WriteSeq(0));
    Ok((Wal { log, seq, durable, last: last.0, compacted: 0, wait_mode: WaitMode::Blocking }, found))
}

impl Log for Wal {
    type Batch = Batch;

    fn body(payload: Bytes) -> Result<Bytes, Failure> {
        let mut body = BytesMut::with_capacity(payload.len() + 4);
        Commands::push(&mut body, &payload)?;
        Ok(body.freeze())
    }

    fn batch(&mut self, bodies: &[Bytes]) -> Result<Batch, Failure> {
        let generation = Generation { round: 1, node: NodeId(1) };
        let mut batch = Batch::new();
        for body in bodies {
            self.last += 1;
            let proposal = ProposalId { node: NodeId(1), incarnation: Incarnation(7), sequence: self.last };
            let mut entry = Entry::new(EntryKind::Commands, 1, proposal, LogTime::ZERO, body.clone());
            entry.index = Index(self.last);
            entry.generation = generation;
            batch.push(Op::Put(entry));
        }
        // Compact, so that segments are recycled.
        if self.last > self.compacted + RETAINED_ENTRIES + COMPACTION_STEP {
            self.compacted = self.last - RETAINED_ENTRIES;
            batch.push(Op::Compact { upto: Index(self.compacted), generation });
        }
        Ok(batch)
    }

    fn append(&mut self, batch: Batch) -> Result<(), Failure> {
        let mut wanted = self.seq;
        self.seq.0 += 1;
        match &mut self.wait_mode {
            WaitMode::Blocking => {
                self.log.submit_and_wait(self.seq, batch)?;
                self.durable = self.seq;
                return Ok(());
            }
            WaitMode::Async => wanted = self.seq,
            WaitMode::Pipelined(Pipelined { plan, syncs }) => {
                while self.durable < wanted && plan.count(Operation::Sync) == *syncs {
                    std::thread::yield_now();
                }
                *syncs = plan.count(Operation::Sync);
            }
        }
        self.log.submit(self.seq, batch)?;
        while self.durable < wanted {
            self.durable = block_on(poll_fn(|cx| self.log.poll_durable(cx)))?;
        }
        Ok(())
    }

    fn syncs(&self) -> Option<u64> {
        if let WaitMode::Pipelined(it) = &self.wait_mode {
            Some(it.plan.count(Operation::Sync))
        } else {
            None
        }
    }

    fn close(self) -> Result<(), Failure> {
        drop(self.log);
        Ok(())
    }
}
