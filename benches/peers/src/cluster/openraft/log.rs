//! [`Log`]: openraft's log. A thread writes all queued appends with one write and one `fdatasync`.
//!
//! The file is filled beforehand and written as a ring, so a sync changes no metadata. Reads come
//! from memory.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use serde::Serialize;
use tokio::sync::oneshot;

use super::Types;

type Entry = EntryOf<Types>;
type LogId = LogIdOf<Types>;
type Vote = VoteOf<Types>;

/// Size of the file. It exceeds the log that the snapshot policy retains.
const FILE_BYTES: u64 = 256 << 20;
const FILL_BYTES: usize = 16 << 10;

/// A change of the log, as it is written to the file.
#[derive(Serialize)]
enum Record {
    Entries(Vec<Entry>),
    Vote(Vote),
    TruncateAfter(Option<LogId>),
    Purge(LogId),
}

/// A function that the writer calls once a record is durable.
type OnDurable = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Cache {
    vote: Option<Vote>,
    purged: Option<LogId>,
    /// The entries after `purged`.
    entries: VecDeque<Entry>,
}

impl Cache {
    /// Returns the number of cached entries before `index`.
    fn position(&self, index: u64) -> usize {
        self.entries
            .partition_point(|entry| entry.log_id.index < index)
    }
}

#[derive(Clone)]
pub(super) struct Log {
    cache: Arc<Mutex<Cache>>,
    writer: mpsc::Sender<(Record, OnDurable)>,
}

impl Log {
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        let file = File::create_new(directory.join("log"))?;
        let zeros = vec![0; FILL_BYTES];
        // Linux caches the bytes of one write as one folio, and visits all its blocks at each sync.
        (0..FILE_BYTES)
            .step_by(FILL_BYTES)
            .try_for_each(|offset| file.write_all_at(&zeros, offset))?;
        file.sync_all()?;
        let (writer, queue) = mpsc::channel();
        std::thread::spawn(move || write_batches(&file, &queue).expect("the log can be written"));
        Ok(Self {
            cache: Arc::default(),
            writer,
        })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn submit(&self, record: Record, on_durable: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.writer
            .send((record, Box::new(on_durable)))
            .map_err(|_| io::Error::other("the log's writer failed"))
    }
}

/// Writes each batch of records as its length, its checksum and its contents.
fn write_batches(file: &File, queue: &mpsc::Receiver<(Record, OnDurable)>) -> io::Result<()> {
    let mut offset = 0;
    let mut bytes = Vec::new();
    while let Ok(first) = queue.recv() {
        let (records, callbacks): (Vec<_>, Vec<_>) =
            [first].into_iter().chain(queue.try_iter()).unzip();
        bytes.resize(8, 0);
        bytes = postcard::to_extend(&records, bytes).map_err(io::Error::other)?;
        let header = [bytes.len() as u32, crc32c::crc32c(&bytes[8..])].map(u32::to_le_bytes);
        bytes[..8].copy_from_slice(header.as_flattened());
        if offset + bytes.len() as u64 > FILE_BYTES {
            offset = 0;
        }
        file.write_all_at(&bytes, offset)?;
        file.sync_data()?;
        offset += bytes.len() as u64;
        callbacks.into_iter().for_each(|on_durable| on_durable());
    }
    Ok(())
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let begin = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let cache = self.cache();
        let entries = cache.entries.range(cache.position(begin)..);
        Ok(entries
            .take_while(|entry| range.contains(&entry.log_id.index))
            .cloned()
            .collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.cache().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let cache = self.cache();
        let last_log_id = cache
            .entries
            .back()
            .map(|entry| entry.log_id)
            .or(cache.purged);
        Ok(LogState {
            last_purged_log_id: cache.purged,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.cache().vote = Some(*vote);
        let (durable, is_durable) = oneshot::channel();
        self.submit(Record::Vote(*vote), move || durable.send(()).unwrap_or(()))?;
        is_durable.await.map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        self.cache().entries.extend(entries.iter().cloned());
        self.submit(Record::Entries(entries), move || {
            callback.io_completed(Ok(()))
        })
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut cache = self.cache();
        let kept = cache.position(last.map_or(0, |last| last.index + 1));
        cache.entries.truncate(kept);
        self.submit(Record::TruncateAfter(last), || ())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut cache = self.cache();
        let purged = cache.position(upto.index + 1);
        let purged: Vec<_> = cache.entries.drain(..purged).collect();
        cache.purged = Some(upto);
        // Freeing the entries takes milliseconds, which must not delay the protocol.
        tokio::task::spawn_blocking(move || drop(purged));
        self.submit(Record::Purge(upto), || ())
    }
}
