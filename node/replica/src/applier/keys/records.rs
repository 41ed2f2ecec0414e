//! The idempotency keys in the records of a state on disk.
//!
//! Each page of a queue is a record, and the progress record has the ranges of both queues. A
//! transaction writes the pages that have grown, and empties the records of the dropped pages. So
//! the size of a transaction does not depend on the number of keys.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::Failure;

use crate::applier::keys::paged_queue::{PAGE_BYTES, PagedQueue, page_numbers};
use crate::applier::keys::{KeyQueues, Keys};

/// The first record of the queue of the keys. The journal of the sessions stays far below it.
const USES_RECORD: u32 = 0x4000_0000;
/// The first record of the queue of the responses.
const RESPONSES_RECORD: u32 = 0x5000_0000;

/// The positions of the queues that a database holds. The default is a database without keys.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct StoredKeys {
    uses: Range<u64>,
    responses: Range<u64>,
}

impl StoredKeys {
    /// Appends the start and the end (`u64` each) of both queues.
    pub fn encode(&self, out: &mut impl BufMut) {
        for range in [&self.uses, &self.responses] {
            out.put_u64_le(range.start);
            out.put_u64_le(range.end);
        }
    }

    /// Reverses [`encode`](Self::encode).
    pub fn decode(from: &mut Bytes) -> Option<Self> {
        let mut range = || Some(from.try_get_u64_le().ok()?..from.try_get_u64_le().ok()?);
        Some(Self {
            uses: range()?,
            responses: range()?,
        })
    }
}

impl Keys {
    /// Returns the records that have changed since `stored`, and updates `stored`.
    pub fn changed_records(&self, stored: &mut StoredKeys) -> BTreeMap<u32, Vec<u8>> {
        let mut records = BTreeMap::new();
        for (first_record, queue, stored) in [
            (USES_RECORD, &self.queues.uses, &mut stored.uses),
            (
                RESPONSES_RECORD,
                &self.queues.responses,
                &mut stored.responses,
            ),
        ] {
            let pages = page_numbers(queue.range());
            for dropped in page_numbers(stored).take_while(|page| *page < pages.start) {
                records.insert(self.record_of(first_record, dropped), Vec::new());
            }
            if queue.range().end > stored.end {
                // A new page may replace a dropped page in the same record.
                for grown in pages.start.max(stored.end / PAGE_BYTES)..pages.end {
                    let bytes = queue.bytes_in_page(grown).to_vec();
                    records.insert(self.record_of(first_record, grown), bytes);
                }
            }
            stored.clone_from(queue.range());
        }
        records
    }

    /// Replaces the keys with those that a database has `stored`. `record` reads a record, and
    /// `damaged` returns the error for a record.
    pub fn load(
        &mut self,
        stored: &StoredKeys,
        record: impl Fn(u32) -> Result<Bytes, Failure>,
        damaged: impl Fn(u32) -> Failure,
    ) -> Result<(), Failure> {
        let load_queue = |first_record, range: &Range<u64>| {
            if range.end.saturating_sub(range.start) > self.limits.ring_bytes() {
                return Err(damaged(first_record));
            }
            PagedQueue::filled(range.clone(), damaged(first_record), |page, bytes| {
                let key = self.record_of(first_record, page);
                let record = record(key)?;
                // The record begins with the bytes that were dropped since it was written.
                let dropped = record.len().checked_sub(bytes.len());
                bytes.copy_from_slice(&record[dropped.ok_or_else(|| damaged(key))?..]);
                Ok(())
            })
        };
        let queues = KeyQueues {
            uses: load_queue(USES_RECORD, &stored.uses)?,
            responses: load_queue(RESPONSES_RECORD, &stored.responses)?,
        };
        *self = Self::from_queues(self.limits, queues).ok_or_else(|| damaged(USES_RECORD))?;
        Ok(())
    }

    /// Returns the key of the record for a `page` of the queue that begins at `first_record`.
    const fn record_of(&self, first_record: u32, page: u64) -> u32 {
        first_record + (page % self.limits.ring_pages) as u32
    }
}
