//! The idempotency keys in the records of a state on disk.
//!
//! Each page of a queue is a record, and the progress record has the ranges of both queues. A
//! transaction writes the pages that have grown, and empties the records of the dropped pages. So
//! the size of a transaction does not depend on the number of keys.
//!
//! A queue reuses its records as a ring. Once the keys outgrow that ring, their further pages go to
//! a *large ring*, so no stored page has to move.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::Failure;

use crate::applier::keys::paged_queue::{PagedQueue, page_numbers};
use crate::applier::keys::use_queue::UseQueue;
use crate::applier::keys::{KeyQueues, Keys};

/// The first record of the queue of the keys. The journal of the sessions stays far below it.
const USES_RECORD: u32 = 0x4000_0000;
/// The first record of the large ring.
const LARGE_RING_RECORD: u32 = 0x4800_0000;
/// The first record of the queue of the responses.
const RESPONSES_RECORD: u32 = 0x5000_0000;

/// The positions of the queues that a database holds. The default is a database without keys.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct StoredKeys {
    uses: Range<u64>,
    responses: Range<u64>,
    large_ring: Option<LargeRing>,
}

/// The use of the large ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct LargeRing {
    /// The first page that is stored in the large ring.
    first_page: u64,
    /// The first page whose record was not emptied. It lags after many keys have expired at once.
    emptied_end: u64,
}

impl StoredKeys {
    /// Returns whether the keys use the large ring, which release 0.1.3 cannot read.
    pub const fn has_large_ring(&self) -> bool {
        self.large_ring.is_some()
    }

    /// Appends the start and the end (`u64` each) of both queues. With a large ring, its first page
    /// and the end of the emptied pages follow.
    pub fn encode(&self, out: &mut impl BufMut) {
        for range in [&self.uses, &self.responses] {
            out.put_u64_le(range.start);
            out.put_u64_le(range.end);
        }
        if let Some(ring) = self.large_ring {
            out.put_u64_le(ring.first_page);
            out.put_u64_le(ring.emptied_end);
        }
    }

    /// Reverses [`encode`](Self::encode).
    pub fn decode(from: &mut impl Buf, has_large_ring: bool) -> Option<Self> {
        let mut next = || from.try_get_u64_le().ok();
        let mut stored = Self {
            uses: next()?..next()?,
            responses: next()?..next()?,
            large_ring: None,
        };
        if has_large_ring {
            stored.large_ring = Some(LargeRing {
                first_page: next()?,
                emptied_end: next()?,
            });
        }
        Some(stored)
    }
}

/// Returns the pages of a queue that were dropped while its positions changed from `old` to `new`.
fn dropped_pages(old: &Range<u64>, new: &Range<u64>) -> Range<u64> {
    let pages = page_numbers(old);
    pages.start..pages.end.min(page_numbers(new).start)
}

/// Returns the pages of a queue that have grown while its positions changed from `old` to `new`.
fn grown_pages(old: &Range<u64>, new: &Range<u64>) -> Range<u64> {
    if new.end > old.end {
        page_numbers(&(new.start.max(old.end)..new.end))
    } else {
        0..0
    }
}

impl Keys {
    /// Returns the records that have changed since `stored`, and updates `stored`.
    pub fn changed_records(&self, stored: &mut StoredKeys) -> BTreeMap<u32, Vec<u8>> {
        let KeyQueues { uses, responses } = &self.queues;
        let mut records = BTreeMap::new();
        for page in self.pages_to_empty(stored) {
            records.insert(self.use_record(stored, page), Vec::new());
        }
        for page in dropped_pages(&stored.responses, responses.range()) {
            records.insert(self.record_of(RESPONSES_RECORD, page), Vec::new());
        }
        // A new page may replace a dropped page in the same record.
        for page in grown_pages(&stored.uses, &uses.range()) {
            records.insert(self.use_record(stored, page), uses.bytes_in_page(page));
        }
        for page in grown_pages(&stored.responses, responses.range()) {
            let bytes = responses.bytes_in_page(page).to_vec();
            records.insert(self.record_of(RESPONSES_RECORD, page), bytes);
        }
        stored.uses = uses.range();
        stored.responses.clone_from(responses.range());
        records
    }

    /// Returns the dropped pages of the keys whose records the next transaction empties, and
    /// updates the large ring of `stored`.
    fn pages_to_empty(&self, stored: &mut StoredKeys) -> Range<u64> {
        let range = self.queues.uses.range();
        let pages = page_numbers(&range);
        let Some(ring) = &mut stored.large_ring else {
            if range.end - range.start > self.limits.ring_bytes() {
                stored.large_ring = Some(LargeRing {
                    first_page: page_numbers(&stored.uses).end,
                    emptied_end: pages.start,
                });
            }
            return dropped_pages(&stored.uses, &range);
        };
        // The record of an earlier page belongs to a later page by now.
        let reused_end = pages.end.saturating_sub(self.limits.large_ring_pages);
        let start = ring
            .emptied_end
            .clamp(reused_end.min(pages.start), pages.start);
        let grown = grown_pages(&stored.uses, &range);
        let count_max = self.limits.emptied_pages_max + (grown.end - grown.start);
        ring.emptied_end = pages.start.min(start + count_max);
        start..ring.emptied_end
    }

    /// Replaces the keys with those that a database has `stored`. `record` reads a record, and
    /// `damaged` returns the error for a record.
    pub fn load(
        &mut self,
        stored: &StoredKeys,
        record: impl Fn(u32) -> Result<Bytes, Failure>,
        damaged: impl Fn(u32) -> Failure,
    ) -> Result<(), Failure> {
        let uses_bytes_max = if stored.has_large_ring() {
            self.limits.large_ring_bytes()
        } else {
            self.limits.ring_bytes()
        };
        for (first_record, range, bytes_max) in [
            (USES_RECORD, &stored.uses, uses_bytes_max),
            (
                RESPONSES_RECORD,
                &stored.responses,
                self.limits.ring_bytes(),
            ),
        ] {
            if range.end.saturating_sub(range.start) > bytes_max {
                return Err(damaged(first_record));
            }
        }
        let fill = |key, bytes: &mut [u8]| {
            let record = record(key)?;
            // The record begins with the bytes that were dropped since it was written.
            let dropped = record.len().checked_sub(bytes.len());
            bytes.copy_from_slice(&record[dropped.ok_or_else(|| damaged(key))?..]);
            Ok(())
        };
        let uses = UseQueue::filled(stored.uses.clone(), damaged(USES_RECORD), |page, bytes| {
            fill(self.use_record(stored, page), bytes)
        })?;
        let invalid = damaged(RESPONSES_RECORD);
        let responses = PagedQueue::filled(stored.responses.clone(), invalid, |page, bytes| {
            fill(self.record_of(RESPONSES_RECORD, page), bytes)
        })?;
        let queues = KeyQueues { uses, responses };
        *self = Self::from_queues(self.limits, queues).ok_or_else(|| damaged(USES_RECORD))?;
        Ok(())
    }

    /// Returns the key of the record for a `page` of the queue of the keys.
    const fn use_record(&self, stored: &StoredKeys, page: u64) -> u32 {
        match stored.large_ring {
            Some(ring) if page >= ring.first_page => {
                LARGE_RING_RECORD + (page % self.limits.large_ring_pages) as u32
            }
            _ => self.record_of(USES_RECORD, page),
        }
    }

    /// Returns the key of the record for a `page` of the ring that begins at `first_record`.
    const fn record_of(&self, first_record: u32, page: u64) -> u32 {
        first_record + (page % self.limits.ring_pages) as u32
    }
}
