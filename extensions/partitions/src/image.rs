//! [`Image`]: the description of a partition's state at one position of its log, as a backup stores
//! it. [`Exports`] keeps the chunks of the images that are being read from this host.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Clock, NodeId, Time};
use quorate_lock::lock;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::shard::inheritance::Inherited;
use crate::span::Span;
use crate::timer::sleep_until;
use crate::upload::Uploaded;

/// Maximum number of images that a host keeps or writes concurrently.
const EXPORTS_MAX: usize = 4;
/// Time without a read after which an export is dropped.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The description of an *image*: a partition's state at one position of its log. Backups and logs
/// store this struct.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Image {
    /// The keys that the image covers.
    pub(crate) span: Span,
    /// The version of the user's state machine that the chunks need: the agreed version, unless a
    /// page needs a later version.
    pub(crate) version: u32,
    /// True if each chunk is the command of a [`Page`](crate::Page). Otherwise the chunks together
    /// are a snapshot.
    pub(crate) is_on_disk: bool,
    /// Number of chunks.
    pub(crate) chunks: u64,
    /// Total size of the chunks.
    pub(crate) bytes: u64,
    /// The CRC32C of all chunks.
    pub(crate) checksum: u32,
}

impl Image {
    pub(crate) const fn format(&self) -> ImageFormat {
        ImageFormat {
            version: self.version,
            is_on_disk: self.is_on_disk,
        }
    }

    /// Returns the image of the same keys whose chunks have `version`, and sum up to `tally`.
    pub(crate) fn migrated(&self, version: u32, tally: Tally) -> Self {
        Self {
            span: self.span.clone(),
            version,
            is_on_disk: self.is_on_disk,
            chunks: tally.chunks,
            bytes: tally.bytes,
            checksum: tally.checksum,
        }
    }

    pub(crate) const fn tally(&self) -> Tally {
        Tally {
            chunks: self.chunks,
            bytes: self.bytes,
            checksum: self.checksum,
        }
    }
}

/// What a program must support to import an [`Image`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct ImageFormat {
    pub(crate) version: u32,
    pub(crate) is_on_disk: bool,
}

/// The number, total size and checksum of a sequence of chunks.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) chunks: u64,
    bytes: u64,
    checksum: u32,
}

impl Tally {
    pub(crate) fn add(&mut self, chunk: &[u8]) {
        self.chunks += 1;
        self.bytes += chunk.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, chunk);
    }
}

/// The chunks of an image: in memory for a partition in memory, and otherwise in a temporary file.
pub(crate) struct Spool {
    tally: Tally,
    chunks: Chunks,
}

/// The storage of the chunks of a [`Spool`].
enum Chunks {
    Memory(Vec<Bytes>),
    /// The file, and the offset and the length of each chunk.
    File(Mutex<File>, Vec<(u64, usize)>),
}

impl Spool {
    pub(crate) fn in_memory(chunks: Vec<Bytes>) -> Self {
        let mut tally = Tally::default();
        chunks.iter().for_each(|chunk| tally.add(chunk));
        Self {
            tally,
            chunks: Chunks::Memory(chunks),
        }
    }

    /// Writes `chunks` to the empty `file`.
    pub(crate) fn in_file<E: From<io::Error>>(
        mut file: File,
        chunks: impl Iterator<Item = Result<Bytes, E>>,
    ) -> Result<Self, E> {
        let mut tally = Tally::default();
        let mut extents = Vec::new();
        for chunk in chunks {
            let chunk = chunk?;
            file.write_all(&chunk)?;
            extents.push((tally.bytes, chunk.len()));
            tally.add(&chunk);
        }
        Ok(Self {
            tally,
            chunks: Chunks::File(Mutex::new(file), extents),
        })
    }

    /// Returns the description of these chunks, as the image of the keys `span`.
    pub(crate) const fn image(&self, span: Span, version: u32) -> Image {
        let Tally {
            chunks,
            bytes,
            checksum,
        } = self.tally;
        Image {
            span,
            version,
            is_on_disk: matches!(self.chunks, Chunks::File(..)),
            chunks,
            bytes,
            checksum,
        }
    }

    /// Returns the size in bytes of the largest chunk.
    pub(crate) fn chunk_bytes_max(&self) -> usize {
        match &self.chunks {
            Chunks::Memory(chunks) => chunks.iter().map(Bytes::len).max(),
            Chunks::File(_, extents) => extents.iter().map(|(_, len)| *len).max(),
        }
        .unwrap_or(0)
    }

    /// Returns a chunk. May block.
    pub(crate) fn chunk(&self, number: u64) -> io::Result<Bytes> {
        let missing = || io::Error::other(format!("the image has no chunk {number}"));
        let number = usize::try_from(number).map_err(|_| missing())?;
        match &self.chunks {
            Chunks::Memory(chunks) => chunks.get(number).cloned().ok_or_else(missing),
            Chunks::File(file, extents) => {
                let &(offset, len) = extents.get(number).ok_or_else(missing)?;
                let mut file = lock(file);
                let mut chunk = vec![0; len];
                file.seek(SeekFrom::Start(offset))?;
                file.read_exact(&mut chunk)?;
                Ok(chunk.into())
            }
        }
    }
}

/// The id of an export. The host that requests the export chooses it, so that a duplicate request
/// creates no second export.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct ExportId {
    host: NodeId,
    incarnation: u64,
    number: u64,
}

/// An image that this host keeps for a reader.
pub(crate) struct Exported {
    pub(crate) image: Image,
    pub(crate) spool: Spool,
    /// The records that belong to the image.
    pub(crate) inheritance: Vec<Inherited>,
    /// True while the reader has not asked for these records, and there are some.
    pub(crate) has_unread_records: AtomicBool,
    /// The image's share of `EXPORTS_MAX`.
    pub(crate) _permit: OwnedSemaphorePermit,
}

/// The state of an export on the host that keeps its image.
struct Entry {
    used_at: Time,
    /// `None` during an upload, and after the export's end.
    exported: Option<Arc<Exported>>,
    /// The backup of a single group that becomes this export.
    uploaded: Option<Arc<Mutex<Uploaded>>>,
}

/// The exports of a host.
pub(crate) struct Exports {
    entries: Arc<Mutex<BTreeMap<ExportId, Entry>>>,
    permits: Arc<Semaphore>,
    /// Number of exports that this host has requested.
    requested: AtomicU64,
}

impl Default for Exports {
    fn default() -> Self {
        Self {
            entries: Arc::default(),
            permits: Arc::new(Semaphore::new(EXPORTS_MAX)),
            requested: 0.into(),
        }
    }
}

impl Exports {
    /// Returns a new id for an export that this host requests.
    pub(crate) fn next_id(&self, host: NodeId, incarnation: u64) -> ExportId {
        ExportId {
            host,
            incarnation,
            number: self.requested.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// Reserves the room for an image, or returns `None` if the host has too many images.
    pub(crate) fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }

    pub(crate) fn contains(&self, id: ExportId) -> bool {
        lock(&self.entries).contains_key(&id)
    }

    /// Keeps `exported` until the export ends or is idle for too long.
    pub(crate) fn insert(&self, id: ExportId, exported: Exported, clock: Arc<dyn Clock>) {
        let entry = Entry {
            used_at: clock.now(),
            exported: Some(Arc::new(exported)),
            // A caller that has just missed the export must still find its upload.
            uploaded: self.get_upload(id, clock.now()),
        };
        self.keep(id, entry, clock);
    }

    /// Keeps `uploaded` until [`insert`](Self::insert) replaces it, or it is idle for too long.
    pub(crate) fn insert_upload(&self, id: ExportId, uploaded: Uploaded, clock: Arc<dyn Clock>) {
        let entry = Entry {
            used_at: clock.now(),
            exported: None,
            uploaded: Some(Arc::new(Mutex::new(uploaded))),
        };
        self.keep(id, entry, clock);
    }

    fn keep(&self, id: ExportId, entry: Entry, clock: Arc<dyn Clock>) {
        if lock(&self.entries).insert(id, entry).is_none() {
            tokio::spawn(remove_when_idle(Arc::downgrade(&self.entries), id, clock));
        }
    }

    pub(crate) fn get_upload(&self, id: ExportId, now: Time) -> Option<Arc<Mutex<Uploaded>>> {
        let mut entries = lock(&self.entries);
        let entry = entries.get_mut(&id)?;
        entry.used_at = now;
        entry.uploaded.clone()
    }

    pub(crate) fn get(&self, id: ExportId, now: Time) -> Option<Arc<Exported>> {
        let mut entries = lock(&self.entries);
        let entry = entries.get_mut(&id)?;
        entry.used_at = now;
        entry.exported.clone()
    }

    /// Drops the image. The entry stays, so that a late duplicate of the request does not write the
    /// image again.
    pub(crate) fn end(&self, id: ExportId) {
        if let Some(entry) = lock(&self.entries).get_mut(&id) {
            entry.exported = None;
        }
    }
}

/// Removes the export `id` once it has been unused for `IDLE_MAX`. Returns `None` early if the
/// export or the host's table of exports no longer exists.
async fn remove_when_idle(
    entries: Weak<Mutex<BTreeMap<ExportId, Entry>>>,
    id: ExportId,
    clock: Arc<dyn Clock>,
) -> Option<()> {
    loop {
        let expiry = lock(&*entries.upgrade()?).get(&id)?.used_at + IDLE_MAX;
        if clock.now() >= expiry {
            return lock(&*entries.upgrade()?).remove(&id).map(drop);
        }
        sleep_until(&*clock, expiry).await;
    }
}
