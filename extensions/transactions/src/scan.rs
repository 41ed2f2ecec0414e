//! [`Scan`]: a paged read of a key range at one timestamp, and [`Entry`], a key with its value.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::Payload;
use quorate_partitions::{Key, KeyRange};

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::range::Cursor;
use crate::time::HybridTime;
use crate::view::decode_stored;

/// A key and its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    key: Key,
    value: Bytes,
}

impl Entry {
    pub(crate) const fn new(key: Bytes, value: Bytes) -> Self {
        Self {
            key: Key(key),
            value,
        }
    }

    /// Returns the key.
    pub const fn key(&self) -> &Key {
        &self.key
    }

    /// Decodes the value.
    ///
    /// # Errors
    /// [`Error::Encoding`] if the value is not a `V`.
    pub fn value<V: Payload>(&self) -> Result<V, Error> {
        decode_stored(self.value.clone()).map_err(|problem| Error::of_key(&self.key.0, problem))
    }

    /// Returns the key and the encoded value, as [`BulkLoad::write`](crate::BulkLoad::write) takes
    /// them.
    pub fn into_raw(self) -> (Key, Bytes) {
        (self.key, self.value)
    }
}

/// A read of a key range at one timestamp, one page at a time. It takes no locks, and splits and
/// moves do not affect its result.
///
/// With range partitions, the entries are sorted by key. With hash partitions, they come partition
/// by partition, and are sorted within each.
pub struct Scan {
    coordinator: Arc<Coordinator>,
    timestamp: HybridTime,
    cursor: Cursor,
}

impl Scan {
    pub(crate) fn new(
        coordinator: Arc<Coordinator>,
        timestamp: HybridTime,
        range: KeyRange,
    ) -> Self {
        Self {
            coordinator,
            timestamp,
            cursor: Cursor::new(range),
        }
    }

    /// Returns the timestamp of the scan.
    pub const fn timestamp(&self) -> HybridTime {
        self.timestamp
    }

    /// Returns the next entries, or `None` at the end of the range. A page has 1 to 1,024 entries,
    /// and ends after about 1 MiB.
    ///
    /// If the call fails or is cancelled, the next call returns the same page.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a partition does not respond. [`Error::Collected`] if the scan has
    /// outlasted the history: use [`Table::hold`](crate::Table::hold) for a long scan.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        let Self {
            coordinator,
            timestamp,
            cursor,
        } = self;
        while let Some(page) = coordinator
            .scan_page(*timestamp, cursor, coordinator.deadline())
            .await?
        {
            if !page.is_empty() {
                return Ok(Some(
                    page.into_iter()
                        .map(|(key, value)| Entry::new(key, value))
                        .collect(),
                ));
            }
        }
        Ok(None)
    }
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan")
            .field("timestamp", &self.timestamp)
            .field("cursor", &self.cursor)
            .finish_non_exhaustive()
    }
}
