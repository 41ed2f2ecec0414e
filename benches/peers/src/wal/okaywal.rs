//! The adapter for okaywal, with segments of 16 MiB instead of 1 MiB. A batch is one okaywal entry,
//! and each payload is a chunk.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use ::okaywal::{Configuration, Entry, EntryId, LogManager, SegmentReader, WriteAheadLog};
use bytes::Bytes;

use super::{Log, Opened};
use crate::Failure;

/// A `LogManager` that collects the recovered payloads, and discards checkpointed entries.
#[derive(Clone, Debug, Default)]
struct Collector(Arc<Mutex<Vec<Bytes>>>);

impl LogManager for Collector {
    fn recover(&mut self, entry: &mut Entry<'_>) -> io::Result<()> {
        if let Some(chunks) = entry.read_all_chunks()? {
            let mut found = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            found.extend(chunks.into_iter().map(Bytes::from));
        }
        Ok(())
    }

    fn checkpoint_to(
        &mut self,
        _last: EntryId,
        _entries: &mut SegmentReader,
        _wal: &WriteAheadLog,
    ) -> io::Result<()> {
        Ok(())
    }
}

/// An open okaywal log.
pub struct Wal(WriteAheadLog);

pub fn open(dir: &Path) -> Opened<Wal> {
    let found = Collector::default();
    let config = Configuration::default_for(dir)
        .preallocate_bytes(16 << 20)
        .checkpoint_after_bytes(12 << 20)
        .buffer_bytes(128 << 10);
    let log = config.open(found.clone())?;
    let found = std::mem::take(&mut *found.0.lock().unwrap_or_else(PoisonError::into_inner));
    Ok((Wal(log), found))
}

impl Log for Wal {
    type Batch = Vec<Bytes>;

    fn batch(&mut self, bodies: &[Bytes]) -> Result<Self::Batch, Failure> {
        Ok(bodies.to_vec())
    }

    fn append(&mut self, chunks: Self::Batch) -> Result<(), Failure> {
        let mut entry = self.0.begin_entry()?;
        for chunk in &chunks {
            entry.write_chunk(chunk)?;
        }
        entry.commit()?;
        Ok(())
    }

    fn close(self) -> Result<(), Failure> {
        Ok(self.0.shutdown()?)
    }
}
