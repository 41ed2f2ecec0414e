//! Marks after the end of the log: they prove to recovery that everything before them is durable, which tells damage from a torn write. A
//! mark must survive damage to the data that it covers, so it is in another sector or page.

use std::time::Duration;

use consensus_api::StorageError;

use super::{MARK_BYTES, Writer};
use crate::batch::PAGE_BYTES;

const SECTOR_BYTES: u64 = 512;

/// The kinds of marks. Each states that everything before it is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mark {
    /// The log is idle. The mark fills up the current sector, so that its second half is in another one.
    Idle,
    /// The log is closed. The second half begins a page, at least one page after the end.
    Closed,
}

impl Writer {
    /// Fills up the sector in which the group ends. The next batch will state that the group is durable, and damage to one sector must
    /// not hit both. Skipped where hard state and compactions need the space.
    pub(super) fn fill_sector(&mut self) {
        let filled = (self.end + MARK_BYTES).next_multiple_of(SECTOR_BYTES);
        let is_open = !self.run.is_empty() && !self.end.is_multiple_of(SECTOR_BYTES);
        if is_open
            && self.run.end == self.group.bytes().len()
            && self.fits(filled - self.end + self.kept_bytes() / 4)
        {
            let position = self.position(false);
            let checksum = self.group.fill((filled - self.end - MARK_BYTES) as usize, &position);
            self.run.end = self.group.bytes().len();
            self.advance(filled - self.end, checksum);
        }
    }

    /// How long the last sync has not been recorded by a [`mark`](Self::mark).
    pub(crate) fn unmarked_for(&self) -> Option<Duration> {
        self.unmarked_since.map(|since| since.elapsed())
    }

    /// Records, without a sync, that everything up to here is durable. Until then damage to the last group could not be distinguished from
    /// a torn write. The mark consists of two empty batches in different blocks, so that damage to the end of the log spares one of them.
    /// On a full disk it may be missing.
    pub(crate) fn mark(&mut self, mark: Mark) -> Result<(), StorageError> {
        self.unmarked_since = None;
        if !self.catch_up()? {
            return Ok(());
        }
        let (apart_bytes, block_bytes) = match mark {
            Mark::Idle => (MARK_BYTES, SECTOR_BYTES),
            Mark::Closed => (PAGE_BYTES, PAGE_BYTES),
        };
        if self.make_room(apart_bytes + block_bytes + MARK_BYTES)? {
            let second = (self.end + apart_bytes).next_multiple_of(block_bytes);
            self.encode(&[], (second - self.end - MARK_BYTES) as usize, false);
            self.encode(&[], 0, mark == Mark::Closed);
        }
        self.flush().map(drop)
    }
}
