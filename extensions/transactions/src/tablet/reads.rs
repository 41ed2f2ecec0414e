//! A tablet's responses to reads of keys and scans of ranges.
//!
//! A timestamp is open while the tablet still accepts new writes at or before it, and *collected*
//! once versions that are visible at it may have been removed.

use bytes::Bytes;
use quorate_partitions::KeyRange;

use crate::mutation::mutated;
use crate::protocol::{Answer, PAGE_BYTES_MAX, PAGE_ROWS_MAX, Page, Row, ScanQuery};
use crate::range::{covers, successor};
use crate::tablet::Tablet;
use crate::time::HybridTime;

/// Maximum number of keys that one page visits, including keys without a value at the read
/// timestamp. A query delays the tablet's commands.
const VISITED_KEYS_MAX: usize = 4 * PAGE_ROWS_MAX;

impl Tablet {
    /// Returns the timestamp to read at, or the response if the tablet cannot serve the read.
    /// `None` reads the newest versions. `fits` tells whether the range of a hold has all keys of
    /// the read.
    fn readable(
        &self,
        timestamp: Option<HybridTime>,
        fits: impl Fn(&KeyRange) -> bool,
    ) -> Result<HybridTime, Answer> {
        if self.is_loading() {
            return Err(Answer::Loading);
        }
        let mut is_open = timestamp.is_some_and(|timestamp| timestamp > self.clock.last());
        is_open &= !mutated("tablet/open-moment-read");
        if is_open {
            return Err(Answer::Open);
        }
        let timestamp = timestamp.unwrap_or(HybridTime::MAX);
        if self.is_collected(timestamp, fits) {
            Err(Answer::Collected(self.versions.horizon()))
        } else {
            Ok(timestamp)
        }
    }

    /// Returns true if `timestamp` is below the oldest readable timestamp, and no hold on it has a
    /// range that `fits`.
    pub(super) fn is_collected(
        &self,
        timestamp: HybridTime,
        fits: impl Fn(&KeyRange) -> bool,
    ) -> bool {
        timestamp < self.versions.horizon() && !self.holds.covers(timestamp, fits)
    }

    /// Returns the version of `key` at `timestamp`, and the intent that may replace that version.
    fn row(&self, key: Bytes, timestamp: HybridTime) -> Row {
        let mut intent = self.locks.intent(&key, timestamp);
        if mutated("tablet/intent-hidden") {
            intent = None;
        }
        let held = self.holds.version(&key, timestamp).cloned();
        Row {
            version: held.unwrap_or_else(|| self.versions.at(&key, timestamp)),
            intent,
            key,
        }
    }

    /// Reads `keys` at `timestamp`, or their newest versions if that is `None`.
    pub(super) fn read(
        &self,
        keys: Vec<Bytes>,
        timestamp: Option<HybridTime>,
    ) -> Result<Answer, Answer> {
        let timestamp =
            self.readable(timestamp, |held| keys.iter().all(|key| held.contains(key)))?;
        let rows = keys
            .into_iter()
            .map(|key| self.row(key, timestamp))
            .collect();
        Ok(Answer::Rows {
            closed: self.clock.last(),
            rows,
        })
    }

    /// Returns the first rows of a range that have a value or a prepared write.
    pub(super) fn scan(&self, query: ScanQuery) -> Result<Answer, Answer> {
        let ScanQuery {
            part,
            moment,
            rows_max,
            only_intents,
        } = query;
        let timestamp = self.readable(moment, |held| covers(held, &part.range))?;
        let rows_max = (rows_max as usize).clamp(1, PAGE_ROWS_MAX);
        // Returns the lowest key of the range, at or above `from`, that has a version or a lock.
        let next_key = |from: &Bytes| {
            let mut locked = self.locks.next_key(from);
            if mutated("scan/prepared-insert-missed") {
                locked = None;
            }
            let stored = if only_intents {
                [None; 2]
            } else {
                [
                    self.versions.next_key(from),
                    self.holds.next_key(from, timestamp),
                ]
            };
            stored
                .into_iter()
                .chain([locked])
                .flatten()
                .min()
                .filter(|key| part.range.contains(key))
                .cloned()
        };
        let mut page = Page {
            closed: self.clock.last(),
            rows: Vec::new(),
            resume: next_key(&part.range.start.0),
        };
        let mut visited = 0;
        let mut bytes = 0;
        while visited < VISITED_KEYS_MAX
            && bytes < PAGE_BYTES_MAX
            && page.rows.len() < rows_max
            && let Some(key) = page.resume.take()
        {
            page.resume = next_key(&successor(&key));
            visited += 1;
            let row = self.row(key, timestamp);
            if row.intent.is_some() || (row.version.value.is_some() && !only_intents) {
                bytes += row.bytes();
                page.rows.push(row);
            }
        }
        Ok(Answer::Page(page))
    }
}
