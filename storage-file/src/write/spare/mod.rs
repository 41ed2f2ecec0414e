//! The spare: the next segment file, preallocated in the background so that rotation adds no
//! latency. The spare is also the space reserve: the log reports a full disk as soon as no spare
//! can be allocated, while the current segment still has space.
//!
//! A new file is filled with zeros, so that later syncs write only data and do not change the
//! file's length or extents. Zero-filling takes as much disk time as the log itself, so it follows
//! the log's write rate in small chunks. A recycled file already has its blocks and only gets the
//! spare's magic. Its old bytes stay, and the new salt invalidates their checksums. In both cases
//! the file gets its final name last.

mod allocation;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use quorate_consensus_api::StorageError;
use quorate_lock::lock;

use crate::disk::{File, Folder, is_out_of_files};
use crate::io_thread::IoThread;
use crate::shared::Shared;
use crate::write::recycled::Recycled;
pub(crate) use allocation::{Allocation, adopt, prepare};

/// The writer's handle for requesting and taking the next segment file.
pub(crate) struct Spare {
    io_thread: IoThread,
    preallocator: Arc<Preallocator>,
}

/// State and jobs of the thread that preallocates spares.
struct Preallocator {
    directory: Arc<dyn Folder>,
    segment_bytes: u64,
    shared: Arc<Shared>,
    recycled: Arc<Recycled>,
    state: Mutex<State>,
    /// Number of bytes of the spare that should be filled by now. `u64::MAX` once the spare is
    /// complete, so that no more jobs are posted.
    wanted_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    /// True from the request until the spare is ready or has failed.
    is_preparing: bool,
    /// A partly filled spare that no job is working on.
    partial: Option<Allocation>,
    /// The finished spare or its error, until the writer takes it.
    ready: Option<Result<Arc<dyn File>, StorageError>>,
    /// True if there was no disk space for the last spare.
    is_full: bool,
    /// True if there was no disk space to write to or extend the current segment.
    segment_lacks_space: bool,
}

impl State {
    const fn has_space(&self) -> bool {
        !self.is_full && !self.segment_lacks_space
    }
}

impl Spare {
    pub(crate) fn new(
        directory: Arc<dyn Folder>,
        segment_bytes: u64,
        io_thread: IoThread,
        shared: Arc<Shared>,
        recycled: Arc<Recycled>,
        ready: Option<Arc<dyn File>>,
    ) -> Self {
        let preallocator = Preallocator {
            directory,
            segment_bytes,
            shared,
            recycled,
            state: Mutex::new(State {
                ready: ready.map(Ok),
                ..State::default()
            }),
            wanted_bytes: AtomicU64::new(0),
        };
        Self {
            io_thread,
            preallocator: Arc::new(preallocator),
        }
    }

    /// Starts preallocating the segment `seq`, unless that is in progress or done, and fills its
    /// first `wanted_bytes`. Also deletes a recycled file if the current segment lacks space.
    pub(crate) fn request(&self, seq: u64, wanted_bytes: u64) {
        let preallocator = &self.preallocator;
        if lock(&preallocator.state).segment_lacks_space {
            self.post(Preallocator::delete_recycled);
        }
        let mut state = lock(&preallocator.state);
        if state.is_preparing {
            drop(state);
            self.fill(wanted_bytes);
        } else if state.ready.is_none() {
            state.is_preparing = true;
            drop(state);
            preallocator
                .wanted_bytes
                .store(round_up_to_chunk(wanted_bytes), Ordering::Relaxed);
            self.post(move |preallocator| preallocator.begin(seq));
        }
    }

    /// Fills the first `wanted_bytes` of the spare in progress. Posts no job unless the target
    /// grows by at least one chunk.
    pub(crate) fn fill(&self, wanted_bytes: u64) {
        let wanted_bytes = round_up_to_chunk(wanted_bytes);
        if self.preallocator.wanted_bytes.load(Ordering::Relaxed) < wanted_bytes {
            self.preallocator
                .wanted_bytes
                .fetch_max(wanted_bytes, Ordering::Relaxed);
            self.post(Preallocator::continue_partial);
        }
    }

    fn post(&self, job: impl FnOnce(&Preallocator) + Send + 'static) {
        let preallocator = self.preallocator.clone();
        self.io_thread.post(move || job(&preallocator));
    }

    /// Returns whether the requested spare is ready or has failed.
    pub(crate) fn is_ready(&self) -> bool {
        lock(&self.preallocator.state).ready.is_some()
    }

    /// Takes the spare if it is ready. Never blocks.
    pub(crate) fn take(&self) -> Result<Option<Arc<dyn File>>, StorageError> {
        lock(&self.preallocator.state).ready.take().transpose()
    }

    /// Returns whether there was no disk space for a spare or for the current segment.
    pub(crate) fn is_full(&self) -> bool {
        !lock(&self.preallocator.state).has_space()
    }

    /// Records whether the current segment lacks disk space.
    pub(crate) fn set_segment_lacks_space(&self, segment_lacks_space: bool) {
        let mut state = lock(&self.preallocator.state);
        if state.segment_lacks_space || segment_lacks_space {
            state.segment_lacks_space = segment_lacks_space;
            self.preallocator.shared.set_full(!state.has_space());
        }
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        // Stops the zero-filling in progress.
        self.preallocator.wanted_bytes.store(0, Ordering::Relaxed);
    }
}

const fn round_up_to_chunk(bytes: u64) -> u64 {
    bytes
        .div_ceil(allocation::CHUNK_BYTES)
        .saturating_mul(allocation::CHUNK_BYTES)
}

impl Preallocator {
    fn delete_recycled(&self) {
        if let Err(error) = self.recycled.delete_recycled() {
            tracing::warn!(%error, "cannot remove a file that is no longer needed; trying again later");
        }
    }

    fn begin(&self, seq: u64) {
        self.fill_and_publish(Allocation::begin(
            &*self.directory,
            seq,
            self.segment_bytes,
            Some(&self.recycled),
        ));
    }

    /// Continues to fill the partly filled spare, if there is one.
    fn continue_partial(&self) {
        let partial = lock(&self.state).partial.take();
        if let Some(allocation) = partial {
            self.fill_and_publish(Ok(allocation));
        }
    }

    /// Fills the spare up to `wanted_bytes`. Publishes the result if the spare is complete or has
    /// failed.
    fn fill_and_publish(&self, partial: Result<Allocation, StorageError>) {
        let wanted = || self.wanted_bytes.load(Ordering::Relaxed);
        let filled = partial.and_then(|allocation| allocation.fill(&*self.directory, wanted));
        let finished = match filled {
            Ok(allocation) if !allocation.is_filled() => {
                lock(&self.state).partial = Some(allocation);
                return;
            }
            filled => filled.and_then(|allocation| allocation.finish(&*self.directory)),
        };
        self.wanted_bytes.store(u64::MAX, Ordering::Relaxed);
        let mut state = lock(&self.state);
        state.is_preparing = false;
        state.is_full = matches!(finished, Err(StorageError::Full { .. }));
        // The log can continue in the spare, so the current segment need not be extended.
        state.segment_lacks_space &= finished.is_err();
        self.shared.set_full(!state.has_space());
        state.ready = match finished {
            Err(StorageError::Full { .. }) => None,
            // The log continues in the current segment, and requests a spare again later.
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
