//! The adapter for storage-file. Like `node`, it submits a batch through `LogStorage`, and waits
//! until the batch is durable.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::executor::block_on;
use quorate_consensus_api::{
    Batch, ClusterName, Commands, EngineName, Entry, EntryKind, Generation, Identity, Incarnation,
    Index, LogReader, LogStorage, LogTime, NodeId, Op, ProposalId, StoreId, WriteSeq,
};
use quorate_storage_file::disk::RealFolder;
use quorate_storage_file::{FileLog, FileLogConfig};

use super::{Log, Opened};
use crate::Failure;

/// A `FileLog`, and the progress of its only writer.
pub struct Wal {
    log: FileLog,
    seq: WriteSeq,
    last: u64,
}

/// Opens a log with small segments, and reads back all its payloads.
pub fn open_small(dir: &Path) -> Opened<Wal> {
    let config = FileLogConfig::default().segment_bytes(20 << 10);
    let mut log = FileLog::open_in_with_config(Arc::new(RealFolder::open(dir)?), config)?;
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
            found.push(
                entry
                    .commands()
                    .next()
                    .ok_or("every entry holds a command")??,
            );
        }
    }
    Ok((
        Wal {
            log,
            seq: WriteSeq(0),
            last: last.0,
        },
        found,
    ))
}

impl Log for Wal {
    type Batch = Batch;

    fn body(payload: Bytes) -> Result<Bytes, Failure> {
        let mut body = BytesMut::with_capacity(payload.len() + 4);
        Commands::push(&mut body, &payload)?;
        Ok(body.freeze())
    }

    fn batch(&mut self, bodies: &[Bytes]) -> Result<Batch, Failure> {
        let generation = Generation {
            round: 1,
            node: NodeId(1),
        };
        let mut batch = Batch::new();
        for body in bodies {
            self.last += 1;
            let proposal = ProposalId {
                node: NodeId(1),
                incarnation: Incarnation(7),
                sequence: self.last,
            };
            let mut entry = Entry::new(
                EntryKind::Commands,
                1,
                proposal,
                LogTime::ZERO,
                body.clone(),
            );
            entry.index = Index(self.last);
            entry.generation = generation;
            batch.push(Op::Put(entry));
        }
        Ok(batch)
    }

    fn append(&mut self, batch: Batch) -> Result<(), Failure> {
        self.seq.0 += 1;
        self.log.submit_and_wait(self.seq, batch)?;
        Ok(())
    }

    fn close(self) -> Result<(), Failure> {
        drop(self.log);
        Ok(())
    }
}
