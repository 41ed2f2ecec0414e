//! Removes damaged segments from the log, so that the next start does not read them.
//!
//! A segment's *checkpoint* is its first batch, which repeats all state except entries.

use quorate_consensus_api::StorageError;

use super::Writer;

impl Writer {
    /// Rotates if the current segment is damaged, and removes the damaged segments once they have
    /// no live entries. The new segment's checkpoint repeats the hard state from memory.
    pub(crate) fn evict_damaged(&mut self) -> Result<(), StorageError> {
        let Some(damaged) = self.shared.damage.newest_segment() else {
            return Ok(());
        };
        if damaged < self.oldest_recorded || !self.group.is_done() || self.write_lacked_space {
            return Ok(());
        }
        if damaged == self.segment.header.seq {
            if !self.spare.is_ready() {
                self.request_whole_spare();
                return Ok(());
            }
            if !self.rotate_to_spare()? || !self.sync()? {
                return Ok(());
            }
        }
        // The write group is completely indexed, so it needs no earlier segment.
        self.group_began_in = self.segment.header.seq;
        self.has_compacted |= self.oldest_needed() > damaged;
        self.free_compacted()
    }
}
