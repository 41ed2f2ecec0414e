//! Segment rotation, sealing (marking the end of a finished segment), and the removal of old
//! segments.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use quorate_consensus_api::{StorageError, StoreId};
use quorate_lock::lock;

use super::Writer;
use crate::disk::{File, Folder};
use crate::format::batch::{self, BatchHeader, HEADER_BYTES};
use crate::format::copy_guard;
use crate::format::segment::{self, Segment, SegmentHeader};
use crate::recovery;
use crate::write::recycled::{RECYCLED_MAX, Recycled};
use crate::write::spare;

/// Creates a [`Segment`] in the preallocated `file`. `header` receives a random salt and the file's
/// length. Nothing is written yet: the caller must write the returned header page first.
pub(super) fn begin_segment(
    directory: &dyn Folder,
    file: Arc<dyn File>,
    header: impl FnOnce(u64, u64) -> SegmentHeader,
) -> io::Result<(Arc<Segment>, Vec<u8>)> {
    let header = header(directory.random()? as u64, file.size()?);
    let (page, checksum) = header.encode();
    let path = directory.path().join(segment::file_name(header.seq));
    Ok((Arc::new(Segment::new(header, checksum, path, file)), page))
}

/// Durably creates segment 1 of a new log, which has only a header.
pub(crate) fn create_first(directory: &dyn Folder, store: StoreId) -> Result<(), StorageError> {
    let file = spare::prepare(directory, 1, segment::HEADER_BYTES)?;
    let write = || {
        let (_, page) = begin_segment(directory, file.clone(), |salt, prepared_bytes| {
            SegmentHeader {
                version: segment::FORMAT_VERSION,
                store,
                seq: 1,
                salt,
                prepared_bytes,
                first_batch: 1,
                oldest_needed: 1,
                ..SegmentHeader::default()
            }
        })?;
        file.write_at(&page, 0)?;
        file.sync()
    };
    write().map_err(StorageError::io(
        "cannot begin",
        directory.path().join(segment::file_name(1)),
    ))
}

/// A seal to write after the end of a finished segment. The seal lets recovery detect that the next
/// segment is missing.
pub(super) struct Seal {
    segment: Arc<Segment>,
    /// End of the segment's batches, where the seal is written.
    end: u64,
    bytes: [u8; HEADER_BYTES],
    /// True if the file is truncated at `end` before the seal is written.
    pub(super) is_truncated: bool,
}

impl Seal {
    /// Encodes the seal: a batch header with a number that cannot follow, which records the skipped
    /// batch as durable. If the next segment exists, recovery ignores the seal. Otherwise the seal
    /// proves that a segment is missing.
    pub(super) fn new(
        segment: &Arc<Segment>,
        end: u64,
        first_of_next: u64,
        is_truncated: bool,
    ) -> Self {
        let header = BatchHeader {
            seq: first_of_next + 1,
            durable_seq: first_of_next,
            prev_checksum: segment.checksum,
            ..BatchHeader::default()
        };
        let (bytes, _) = header.encode(segment.seed, end);
        Self {
            segment: segment.clone(),
            end,
            bytes,
            is_truncated,
        }
    }

    /// Rebuilds the seal of `segment` from the header of the next segment. The previous process may
    /// have exited before writing the seal.
    pub(super) fn rebuild(segment: &Arc<Segment>, next: &SegmentHeader) -> Self {
        Self::new(
            segment,
            next.prev_end,
            next.prev_last_batch.saturating_add(1),
            true,
        )
    }

    fn write(&self, directory: &dyn Folder) -> io::Result<()> {
        let file = self.segment.file(directory)?;
        if self.is_truncated {
            file.set_size(self.end)?;
        }
        file.write_at(&self.bytes, self.end)?;
        file.sync()
    }
}

impl Writer {
    /// Starts the next segment in `file`, with a checkpoint of all state that must survive the
    /// removal of older segments. All earlier batches must be synced.
    pub(super) fn rotate(
        &mut self,
        file: Arc<dyn File>,
        prev_last_batch: u64,
    ) -> Result<(), StorageError> {
        let oldest_needed = self.oldest_needed();
        let seq = self.segment.header.seq + 1;
        let (segment, page) =
            begin_segment(&*self.directory, file.clone(), |salt, prepared_bytes| {
                SegmentHeader {
                    version: self.format_version(),
                    store: self.store,
                    seq,
                    salt,
                    prepared_bytes,
                    prev_end: self.end,
                    prev_last_batch,
                    first_batch: self.next_batch,
                    oldest_needed,
                }
            })
            .map_err(StorageError::io(
                "cannot begin a segment in",
                self.directory.path(),
            ))?;
        self.pending_seal = Some(Seal::new(&self.segment, self.end, self.next_batch, false));
        self.prev_checksum = segment.checksum;
        self.capacity = segment.header.prepared_bytes;
        self.segment = segment;
        self.file = file;
        self.shared.set_seed(self.segment.seed);
        self.end = segment::HEADER_BYTES;
        self.buffer = page;
        self.oldest_recorded = oldest_needed;
        self.removable_before = Some(oldest_needed);
        let checkpoint = self.shared.logs().checkpoint();
        if !checkpoint.is_empty() {
            let bytes = batch::encoded_len(&checkpoint) as u64;
            if !self.fits(bytes) && !self.extend(bytes)? {
                return Err(StorageError::Full {
                    path: self.directory.path().to_owned(),
                });
            }
            self.stage_internal_batch(&checkpoint, 0, false);
        }
        self.is_fresh = true;
        self.cleaning.is_planned = false;
        self.spare.set_segment_lacks_space(false);
        let mut segments = lock(&self.segments);
        segments.push_back(self.segment.clone());
        recovery::close_older(segments.iter());
        drop(segments);
        self.spare.request(seq + 1, self.spare_target_bytes());
        Ok(())
    }

    /// Returns the format version for a new segment. A directory that only ever had group 0 stays
    /// readable for versions without groups.
    pub(super) fn format_version(&self) -> u16 {
        if self.shared.logs().is_shared() {
            segment::FORMAT_VERSION_WITH_GROUPS
        } else {
            segment::FORMAT_VERSION
        }
    }

    /// Starts the background work that had to wait for a sync: sealing the previous segment and
    /// removing old segments.
    pub(super) fn after_sync(&mut self) {
        if let Some(seal) = self.pending_seal.take() {
            let directory = self.directory.clone();
            let shared = self.shared.clone();
            self.background.post(move || {
                let sealed = seal.write(&*directory);
                match sealed.map_err(StorageError::io("cannot write to", &seal.segment.path)) {
                    Ok(()) => {}
                    Err(error @ StorageError::Full { .. }) => {
                        tracing::warn!(%error, "the loss of the log's newest segment might go undetected");
                    }
                    Err(error) => shared.fail(error),
                }
            });
            self.renew_copy_guard();
        }
        if let Some(oldest_needed) = self.removable_before.take() {
            self.remove_before(oldest_needed);
        }
    }

    /// Replaces the copy guard (the file `PLACE`) in the background, so that all existing copies of
    /// the directory are rejected. See [`copy_guard`].
    pub(super) fn renew_copy_guard(&mut self) {
        self.copy_guard_renewed_at = Instant::now();
        let directory = self.directory.clone();
        let store = self.store;
        self.background.post(move || {
            if let Err(error) = copy_guard::renew(&*directory, store) {
                tracing::warn!(%error, "an older copy of the log might go undetected; trying again later");
            }
        });
    }

    /// Returns the oldest segment that may hold a live entry. The current write group is not
    /// indexed yet, so its first segment counts as needed.
    pub(super) fn oldest_needed(&self) -> u64 {
        let segments = lock(&self.segments);
        let oldest = segments
            .iter()
            .find(|segment| segment.extents.load(Relaxed) > 0)
            .map(|segment| segment.header.seq);
        match oldest {
            Some(oldest) => oldest.min(self.group_began_in),
            None => self.group_began_in,
        }
    }

    /// Removes the segments without live entries after a compaction. First records the oldest
    /// needed segment durably, so that recovery detects a missing segment.
    pub(crate) fn free_compacted(&mut self) -> Result<(), StorageError> {
        if !self.has_compacted || !self.retry_pending_write()? {
            return Ok(());
        }
        let oldest = lock(&self.segments)
            .front()
            .map_or(u64::MAX, |oldest| oldest.header.seq);
        let needed = self.oldest_needed();
        if needed > oldest {
            if !self.ensure_space(super::EMPTY_BATCH_BYTES)? {
                return Ok(());
            }
            self.oldest_recorded = self.oldest_recorded.max(needed);
            self.removable_before = Some(self.oldest_recorded);
            self.stage_internal_batch(&[], 0, false);
            if !self.sync()? {
                return Ok(());
            }
        }
        self.has_compacted = false;
        Ok(())
    }

    /// Removes the segments before `oldest_needed` in the background, strictly oldest first. A
    /// newer segment may hold the truncation or overwrite that keeps an older segment's entries
    /// from reappearing.
    fn remove_before(&self, oldest_needed: u64) {
        let directory = self.directory.clone();
        let segments = self.segments.clone();
        let recycled = self.recycled.clone();
        // Busy groups compact together, which frees all segments at once. Every file that is not
        // recycled has to be zero-filled again.
        let pool_files_max = if self.shared.logs().is_shared() {
            RECYCLED_MAX.max(self.shared_segments_max)
        } else {
            RECYCLED_MAX
        };
        self.shared.set_oldest_needed_segment(oldest_needed);
        // The blocks of a damaged segment may be bad, so its file is not recycled.
        let pool_files_max = if self.shared.damage.newest_segment().is_some() {
            0
        } else {
            pool_files_max
        };
        self.background.post(move || {
            let front = || lock(&segments).front().filter(|oldest| oldest.header.seq < oldest_needed).cloned();
            while let Some(segment) = front() {
                let seq = segment.header.seq;
                if let Err(error) = remove_segment(&*directory, &recycled, &segment, pool_files_max) {
                    tracing::warn!(%error, segment = seq, "cannot remove a compacted segment; trying again later");
                    return;
                }
                drop(lock(&segments).pop_front());
            }
        });
    }
}

/// Durably removes a segment without live entries. Recycles its file if no reader uses it, and the
/// pool has fewer than `pool_files_max` files.
fn remove_segment(
    directory: &dyn Folder,
    recycled: &Recycled,
    segment: &Arc<Segment>,
    pool_files_max: u64,
) -> io::Result<()> {
    // The list of segments and the caller hold two references, and each reader holds another. The
    // segment has no live entries, so no new reader can appear.
    let has_reader = Arc::strong_count(segment) != 2;
    let file = match segment.file(directory) {
        // An interrupted attempt has already unlinked the file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => Some(opened?),
    };
    if has_reader && let Some(file) = &file {
        segment.keep_open(file.clone());
    }
    let unused_file = if has_reader { None } else { file.as_deref() };
    // Each removal is durable before the next, so that a crash cannot restore an older segment
    // without the newer segment.
    recycled.dispose(segment.header.seq, unused_file, pool_files_max)
}
