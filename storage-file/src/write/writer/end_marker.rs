//! End markers: empty batches that prove to recovery that everything before them is durable, which
//! distinguishes damage from a torn write. A marker must survive damage to the data that it covers,
//! so it extends into another sector or page.

use std::time::Duration;

use quorate_consensus_api::StorageError;
use quorate_mutation::mutated;

use super::{EMPTY_BATCH_BYTES, Writer};
use crate::format::batch::{self, BatchHeader, BatchPosition, PAGE_BYTES};

const SECTOR_BYTES: u64 = 512;
/// Number of batches in an end marker.
pub(super) const BATCHES: u64 = 2;

/// Kind of end marker. Each marker consists of two empty batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EndMarker {
    /// The log is idle. The first batch pads the current sector, so that the second batch is in the
    /// next sector.
    Idle,
    /// The log is closed. The second batch begins a page, at least one page after the end of the
    /// data.
    Closed,
}

/// Appends an end marker to `file`, the bytes of a new segment that end with the batch `copied`,
/// whose header has `checksum`. Returns the checksum of the last header.
///
/// The batch holds acknowledged votes and entries, so damage to it must never look like a torn
/// write. The marker may call it durable, because the file is synced before it gets its name.
pub(super) fn append_to_copy(copied: &BatchPosition, checksum: u32, file: &mut Vec<u8>) -> u32 {
    let end = file.len() as u64 + EMPTY_BATCH_BYTES;
    let paddings = [end.next_multiple_of(SECTOR_BYTES) - end, 0];
    let batches = (copied.header.seq + 1..).zip(paddings);
    batches.fold(checksum, |prev_checksum, (seq, padding)| {
        let position = BatchPosition {
            seed: copied.seed,
            offset: file.len() as u64,
            header: BatchHeader {
                seq,
                durable_seq: copied.header.seq,
                prev_checksum,
                ..copied.header
            },
        };
        batch::encode(&[], padding as usize, &position, file)
    })
}

impl Writer {
    /// Pads the last sector of the write group with an empty batch. The next batch will record the
    /// group as durable, and one damaged sector must not destroy both. Skipped if hard state and
    /// compactions need the space.
    pub(super) fn fill_sector(&mut self) {
        let filled = (self.end + EMPTY_BATCH_BYTES).next_multiple_of(SECTOR_BYTES);
        let ends_mid_sector =
            !self.staged_bytes.is_empty() && !self.end.is_multiple_of(SECTOR_BYTES);
        if ends_mid_sector
            && self.staged_bytes.end == self.group.bytes().len()
            && self.fits(filled - self.end + self.reserved_bytes() / 4)
        {
            let position = self.position(false);
            let checksum = self
                .group
                .push_padding_batch((filled - self.end - EMPTY_BATCH_BYTES) as usize, &position);
            self.staged_bytes.end = self.group.bytes().len();
            self.advance(filled - self.end, checksum);
        }
    }

    /// Durably records the last sync in an empty batch, so that damage to that write is never taken
    /// for a torn write. A node may lose its last entries, but never a vote. On a full disk the
    /// batch may be omitted.
    pub(super) fn confirm_sync(&mut self) -> Result<(), StorageError> {
        if mutated("file/vote-not-confirmed") {
            return Ok(());
        }
        if self.ensure_space(EMPTY_BATCH_BYTES)? {
            self.stage_internal_batch(&[], 0, false);
            self.sync()?;
        }
        Ok(())
    }

    /// Returns the time since the last sync, or `None` if an end marker already confirms that sync.
    pub(crate) fn unmarked_for(&self) -> Option<Duration> {
        self.unmarked_since.map(|since| since.elapsed())
    }

    /// Writes an end marker without syncing. Until the marker is written, damage to the last write
    /// group looks like a torn write.
    ///
    /// The two batches of the marker are in different blocks, so that damage to the end of the log
    /// leaves one of them. On a full disk the marker may be omitted.
    pub(crate) fn write_end_marker(&mut self, marker: EndMarker) -> Result<(), StorageError> {
        self.unmarked_since = None;
        if !self.retry_pending_write()? {
            return Ok(());
        }
        let (distance_bytes, block_bytes) = match marker {
            EndMarker::Idle => (EMPTY_BATCH_BYTES, SECTOR_BYTES),
            EndMarker::Closed => (PAGE_BYTES, PAGE_BYTES),
        };
        if self.ensure_space(distance_bytes + block_bytes + EMPTY_BATCH_BYTES)? {
            let second = (self.end + distance_bytes).next_multiple_of(block_bytes);
            self.stage_internal_batch(&[], (second - self.end - EMPTY_BATCH_BYTES) as usize, false);
            self.stage_internal_batch(&[], 0, marker == EndMarker::Closed);
        }
        self.flush().map(drop)
    }
}
