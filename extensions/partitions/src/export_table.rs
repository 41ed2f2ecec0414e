//! [`Exports`]: the images that are being read from this host, and the uploads that become images.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quorate_consensus_api::{Clock, NodeId, Time};
use quorate_lock::lock;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::conversion::Staged;
use crate::error::Error;
use crate::image::{Image, Spool};
use crate::shard::inheritance::Inherited;
use crate::timer::sleep_until;

/// Maximum number of images that a host keeps or writes concurrently.
const EXPORTS_MAX: usize = 4;
/// Time without a read after which an export is dropped.
const IDLE_MAX: Duration = Duration::from_secs(60);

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

/// The limits of the chunks of an image, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    /// See [`chunk_bytes`](crate::export::chunk_bytes).
    pub(crate) chunk_bytes: usize,
    /// The size above which a chunk does not fit into a command.
    pub(crate) capacity: usize,
}

/// The state of an upload on its host, until it is an export.
pub(crate) enum Uploaded {
    Receiving {
        staged: Staged,
        len: u64,
        sizes: Sizes,
        permit: OwnedSemaphorePermit,
    },
    Converting,
    Failed(Error),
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
