//! The spare: the next segment, prepared in the background, so that switching to it costs the log nothing. It is also the space reserve:
//! as soon as there is no space for a spare the log reports it, while it still has a segment to write to.
//!
//! A new file is filled with zeros before use, so that a sync writes only data and does not change the file's length or extents. That
//! takes as much disk time as the log itself, so it proceeds at the log's pace in small pieces that delay other work little. A reused
//! file has its blocks already and only gets the mark of a spare: its old bytes stay, and the salt keeps them from passing as new ones.
//! Either file gets its final name last.

mod allocation;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use consensus_api::StorageError;

use crate::disk::{File, Folder, is_out_of_files};
use crate::io_thread::IoThread;
use crate::recycled::Recycled;
use crate::shared::{Shared, lock};
pub(crate) use allocation::{Allocation, adopt, prepare};

pub(crate) struct Spare {
    io_thread: IoThread,
    preallocator: Arc<Preallocator>,
}

/// Prepares spares in the background.
struct Preallocator {
    folder: Arc<dyn Folder>,
    segment_bytes: u64,
    shared: Arc<Shared>,
    recycled: Arc<Recycled>,
    state: Mutex<State>,
    /// How much of the next spare must be filled by now. The maximum once it is complete, so that no more work is requested.
    wanted_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    /// From the request on, until the spare is ready or has failed.
    is_preparing: bool,
    /// A partly filled spare that is not being worked on.
    begun: Option<Allocation>,
    ready: Option<Result<Arc<dyn File>, StorageError>>,
    is_full: bool,
    /// Whether there was no space to extend the current segment.
    is_lacking: bool,
}

impl State {
    const fn has_room(&self) -> bool {
        !self.is_full && !self.is_lacking
    }
}

impl Spare {
    pub(crate) fn new(
        folder: Arc<dyn Folder>,
        segment_bytes: u64,
        io_thread: IoThread,
        shared: Arc<Shared>,
        recycled: Arc<Recycled>,
        ready: Option<Arc<dyn File>>,
    ) -> Self {
        let preallocator = Preallocator {
            folder,
            segment_bytes,
            shared,
            recycled,
            state: Mutex::new(State { ready: ready.map(Ok), ..State::default() }),
            wanted_bytes: AtomicU64::new(0),
        };
        Self { io_thread, preallocator: Arc::new(preallocator) }
    }

    /// Begins to prepare segment `seq`, unless that is under way or done, and fills this much of it for now. If there was no space to
    /// extend the current segment, also frees a kept file.
    pub(crate) fn request(&self, seq: u64, wanted_bytes: u64) {
        let preallocator = &self.preallocator;
        if lock(&preallocator.state).is_lacking {
            self.post(Preallocator::give_back);
        }
        let mut state = lock(&preallocator.state);
        if state.is_preparing {
            drop(state);
            self.fill(wanted_bytes);
        } else if state.ready.is_none() {
            state.is_preparing = true;
            drop(state);
            preallocator.wanted_bytes.store(whole_pieces(wanted_bytes), Ordering::Relaxed);
            self.post(move |preallocator| preallocator.begin(seq));
        }
    }

    /// Fills this much of the spare, if one is being prepared. Costs nothing unless it is at least a piece more than before.
    pub(crate) fn fill(&self, wanted_bytes: u64) {
        let wanted_bytes = whole_pieces(wanted_bytes);
        if self.preallocator.wanted_bytes.load(Ordering::Relaxed) < wanted_bytes {
            self.preallocator.wanted_bytes.fetch_max(wanted_bytes, Ordering::Relaxed);
            self.post(Preallocator::continue_begun);
        }
    }

    fn post(&self, job: impl FnOnce(&Preallocator) + Send + 'static) {
        let preallocator = self.preallocator.clone();
        self.io_thread.post(move || job(&preallocator));
    }

    /// Whether the requested spare is ready or has failed.
    pub(crate) fn is_ready(&self) -> bool {
        lock(&self.preallocator.state).ready.is_some()
    }

    /// The spare, if it is ready. Never waits.
    pub(crate) fn take(&self) -> Result<Option<Arc<dyn File>>, StorageError> {
        lock(&self.preallocator.state).ready.take().transpose()
    }

    /// Whether there was no space for a spare, or to extend the current segment.
    pub(crate) fn is_full(&self) -> bool {
        !lock(&self.preallocator.state).has_room()
    }

    /// Sets whether there was no space to extend the current segment.
    pub(crate) fn set_lacking(&self, is_lacking: bool) {
        let mut state = lock(&self.preallocator.state);
        if state.is_lacking || is_lacking {
            state.is_lacking = is_lacking;
            self.preallocator.shared.set_full(!state.has_room());
        }
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        // Stops work that is under way.
        self.preallocator.wanted_bytes.store(0, Ordering::Relaxed);
    }
}

const fn whole_pieces(bytes: u64) -> u64 {
    bytes.div_ceil(allocation::PIECE_BYTES).saturating_mul(allocation::PIECE_BYTES)
}

impl Preallocator {
    fn give_back(&self) {
        if let Err(error) = self.recycled.give_back() {
            tracing::warn!(%error, "cannot remove a file that is no longer needed; trying again later");
        }
    }

    fn begin(&self, seq: u64) {
        self.work(Allocation::begin(&*self.folder, seq, self.segment_bytes, Some(&self.recycled)));
    }

    fn continue_begun(&self) {
        let begun = lock(&self.state).begun.take();
        if let Some(allocation) = begun {
            self.work(Ok(allocation));
        }
    }

    fn work(&self, begun: Result<Allocation, StorageError>) {
        let wanted = || self.wanted_bytes.load(Ordering::Relaxed);
        let filled = begun.and_then(|allocation| allocation.fill(&*self.folder, wanted));
        let finished = match filled {
            Ok(allocation) if !allocation.is_filled() => {
                lock(&self.state).begun = Some(allocation);
                return;
            }
            filled => filled.and_then(|allocation| allocation.finish(&*self.folder)),
        };
        self.wanted_bytes.store(u64::MAX, Ordering::Relaxed);
        let mut state = lock(&self.state);
        state.is_preparing = false;
        state.is_full = matches!(finished, Err(StorageError::Full { .. }));
        // The log can continue in the spare, so it need not extend the current segment.
        state.is_lacking &= finished.is_err();
        self.shared.set_full(!state.has_room());
        state.ready = match finished {
            Err(StorageError::Full { .. }) => None,
            // The log continues in the current segment and asks again.
            Err(StorageError::Io { source, .. }) if is_out_of_files(&source) => {
                tracing::warn!(
                    "cannot create the log's next segment: too many files are open; trying again later"
                );
                None
            }
            finished => Some(finished),
        };
    }
}
