//! [`MemoryLog`]: a log in memory, for tests, examples and clusters in one process.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    Batch, Entry, Identity, Index, LogReader, LogStorage, LogSummary, Op, Recovered, SnapshotMark,
    SnapshotReader, SnapshotStorage, SnapshotWriter, StorageError, StoreId, WriteSeq,
};
use quorate_lock::lock;

/// A log and its snapshots in memory. Writes count as durable at once, and are lost when the
/// process ends.
#[derive(Debug, Default)]
pub struct MemoryLog {
    shared: Arc<Mutex<Contents>>,
    /// The newest write, which counts as durable at once.
    submitted: WriteSeq,
    /// The newest write that `poll_durable` has returned.
    reported: WriteSeq,
    waker: Option<Waker>,
}

/// The data of a [`MemoryLog`], shared with its readers.
#[derive(Debug, Default)]
struct Contents {
    store: Option<StoreId>,
    summary: LogSummary,
    /// The entries, sorted by index. There may be holes.
    entries: VecDeque<Entry>,
    snapshot: Option<Arc<MemorySnapshot>>,
}

/// A complete snapshot.
#[derive(Debug)]
struct MemorySnapshot {
    mark: SnapshotMark,
    bytes: Bytes,
}

impl MemoryLog {
    /// Returns an empty log.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an empty log with the ID `store`.
    pub(crate) fn of_store(store: StoreId) -> Self {
        Self {
            shared: Arc::new(Mutex::new(Contents {
                store: Some(store),
                ..Contents::default()
            })),
            ..Self::default()
        }
    }

    /// Returns a new handle to the same contents, for a restarted node.
    pub(crate) fn reopened(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            ..Self::default()
        }
    }
}

impl LogStorage for MemoryLog {
    type Reader = MemoryReader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        let mut contents = lock(&self.shared);
        let new_store =
            StoreId(u128::from(identity.incarnation.0) << 64 | u128::from(identity.node.0));
        let store = *contents.store.get_or_insert(new_store);
        Ok(Recovered {
            store,
            outline: contents.summary.clone(),
            ..Recovered::default()
        })
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let mut contents = lock(&self.shared);
        for op in batch.into_ops() {
            contents.apply(op);
        }
        self.submitted = seq;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
        Ok(())
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        if self.submitted == self.reported {
            self.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        self.reported = self.submitted;
        Poll::Ready(Ok(self.reported))
    }

    fn reader(&self) -> MemoryReader {
        MemoryReader(self.shared.clone())
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        Box::new(MemorySnapshots(self.shared.clone()))
    }
}

impl Contents {
    fn apply(&mut self, op: Op) {
        self.summary.replay(&op);
        match op {
            Op::Put(entry) if entry.index > self.summary.compacted => self.put(entry),
            Op::TruncateFrom(from) => self.entries.truncate(self.count_before(from)),
            Op::Compact { upto, .. } => drop(self.entries.drain(..self.count_before(upto.next()))),
            Op::Put(_) | Op::HardState(_) | Op::SnapshotMark(_) | Op::Watermark(_) => {}
        }
    }

    fn put(&mut self, entry: Entry) {
        if self
            .entries
            .back()
            .is_none_or(|last| last.index < entry.index)
        {
            return self.entries.push_back(entry);
        }
        match self
            .entries
            .binary_search_by_key(&entry.index, |stored| stored.index)
        {
            Ok(at) => self.entries[at] = entry,
            Err(at) => self.entries.insert(at, entry),
        }
    }

    fn count_before(&self, index: Index) -> usize {
        self.entries.partition_point(|entry| entry.index < index)
    }
}

/// The reader of a [`MemoryLog`].
#[derive(Clone, Debug)]
pub struct MemoryReader(Arc<Mutex<Contents>>);

#[async_trait]
impl LogReader for MemoryReader {
    async fn read(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let contents = lock(&self.0);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let first = bytes == 0;
            bytes += entry.record_len();
            entry.index < range.end && (first || bytes <= bytes_max)
        };
        Ok(contents
            .entries
            .range(contents.count_before(range.start)..)
            .take_while(fits)
            .cloned()
            .collect())
    }
}

/// The snapshot storage of a [`MemoryLog`]. It keeps only the newest snapshot.
struct MemorySnapshots(Arc<Mutex<Contents>>);

/// A snapshot that is being written to memory.
struct MemorySnapshotWriter {
    shared: Arc<Mutex<Contents>>,
    mark: SnapshotMark,
    bytes: BytesMut,
}

#[async_trait]
impl SnapshotStorage for MemorySnapshots {
    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        Ok(Box::new(MemorySnapshotWriter {
            shared: self.0.clone(),
            mark: mark.clone(),
            bytes: BytesMut::new(),
        }))
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        let newest = lock(&self.0).snapshot.clone();
        Ok(newest.map(|snapshot| Box::new(OpenSnapshot(snapshot)) as Box<dyn SnapshotReader>))
    }
}

#[async_trait]
impl SnapshotWriter for MemorySnapshotWriter {
    fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        self.bytes.extend_from_slice(&chunk);
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Result<(), StorageError> {
        let snapshot = MemorySnapshot {
            mark: self.mark,
            bytes: self.bytes.freeze(),
        };
        let mut contents = lock(&self.shared);
        if contents
            .snapshot
            .as_ref()
            .is_none_or(|old| old.mark.index <= snapshot.mark.index)
        {
            contents.snapshot = Some(Arc::new(snapshot));
        }
        Ok(())
    }
}

/// The reader of a [`MemorySnapshot`].
struct OpenSnapshot(Arc<MemorySnapshot>);

#[async_trait]
impl SnapshotReader for OpenSnapshot {
    fn mark(&self) -> &SnapshotMark {
        &self.0.mark
    }

    fn len(&self) -> u64 {
        self.0.bytes.len() as u64
    }

    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let from = (offset as usize).min(self.0.bytes.len());
        let upto = from.saturating_add(bytes_max).min(self.0.bytes.len());
        Ok(self.0.bytes.slice(from..upto))
    }
}
