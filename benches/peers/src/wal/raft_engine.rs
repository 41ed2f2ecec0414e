//! The adapter for raft-engine. Compression is off, because the payloads are incompressible.

use std::path::Path;

use ::raft_engine::{Config, Engine as Inner, LogBatch, MessageExt, ReadableSize, RecoveryMode};
use bytes::Bytes;
use raft_proto::eraftpb::Entry;

use super::{Log, Opened};
use crate::Failure;

const GROUP: u64 = 1;

struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// An open raft-engine log.
pub struct Engine {
    inner: Inner,
    batch: LogBatch,
    last: u64,
}

fn open_with(dir: &Path, change: impl FnOnce(&mut Config)) -> Opened<Engine> {
    let mut config = Config {
        dir: dir
            .to_str()
            .ok_or("the path of the directory is not UTF-8")?
            .to_owned(),
        batch_compression_threshold: ReadableSize(0),
        ..Config::default()
    };
    change(&mut config);
    let inner = Inner::open(config)?;
    let mut entries = Vec::new();
    if let (Some(first), Some(last)) = (inner.first_index(GROUP), inner.last_index(GROUP)) {
        inner.fetch_entries_to::<Entries>(GROUP, first, last + 1, None, &mut entries)?;
    }
    let last = entries.last().map_or(0, |entry| entry.index);
    let found = entries.into_iter().map(|entry| entry.data).collect();
    Ok((
        Engine {
            inner,
            batch: LogBatch::default(),
            last,
        },
        found,
    ))
}

/// Opens a log with small files, for the benchmark that corrupts the files and checks for silently
/// lost entries.
pub fn open_small(dir: &Path) -> Opened<Engine> {
    open_with(dir, |config| config.target_file_size = ReadableSize::kb(10))
}

/// Opens a log with small files and `RecoveryMode::AbsoluteConsistency`, which rejects any
/// corruption.
pub fn open_strict(dir: &Path) -> Opened<Engine> {
    open_with(dir, |config| {
        config.target_file_size = ReadableSize::kb(10);
        config.recovery_mode = RecoveryMode::AbsoluteConsistency;
    })
}

impl Log for Engine {
    type Batch = Vec<Entry>;

    fn batch(&mut self, bodies: &[Bytes]) -> Result<Self::Batch, Failure> {
        let entry = |(index, body): (u64, &Bytes)| Entry {
            index,
            data: body.clone(),
            ..Entry::default()
        };
        let entries = (self.last + 1..).zip(bodies).map(entry).collect();
        self.last += bodies.len() as u64;
        Ok(entries)
    }

    fn append(&mut self, entries: Self::Batch) -> Result<(), Failure> {
        self.batch.add_entries::<Entries>(GROUP, &entries)?;
        self.inner.write(&mut self.batch, true)?;
        Ok(())
    }

    fn close(self) -> Result<(), Failure> {
        Ok(())
    }
}
