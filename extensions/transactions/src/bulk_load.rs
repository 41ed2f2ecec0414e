//! [`BulkLoad`]: fills an empty table without transactions, for example from a backup.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_partitions::Key;

use crate::access_set::{check_key, check_limit};
use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::protocol::{LoadAction, TRANSACTION_BYTES_MAX};
use crate::time::HybridTime;

/// A load of many entries into an empty table. Create it with
/// [`Table::bulk_load`](crate::Table::bulk_load).
///
/// From [`begin`](Self::begin) to [`finish`](Self::finish), reads and transactions fail with
/// [`Error::Unavailable`], so no client sees a part of the data. The partitions store the state of
/// the load: every call can be repeated, on any host, also after a crash.
#[derive(Clone)]
pub struct BulkLoad {
    coordinator: Arc<Coordinator>,
    id: u64,
}

impl BulkLoad {
    pub(crate) const fn new(coordinator: Arc<Coordinator>, id: u64) -> Self {
        Self { coordinator, id }
    }

    /// Stops all partitions from serving, and advances their clocks to `timestamp`. Pass the
    /// timestamp of the backup, so that later commits follow those in the backup. `timestamp` is
    /// trusted: it may be ahead of the wall clocks, unless the table uses the clock-bound wait.
    /// Transaction names up to `timestamp` get [`Error::Forgotten`] from then on.
    ///
    /// # Errors
    /// [`Error::Refused`] if the table is not empty, or another load is in progress; the table then
    /// serves as before. After any other error some partitions may have stopped serving: repeat the
    /// call, or [`abort`](Self::abort).
    pub async fn begin(&self, timestamp: HybridTime) -> Result<(), Error> {
        self.coordinator.begin_load(self.id, timestamp).await
    }

    /// Writes keys with encoded values, in any order. Pass several MiB in each call, because its
    /// commands run concurrently. A partition that has finished the load ignores the entries.
    ///
    /// # Errors
    /// [`Error::TooLarge`] for an entry that no transaction could write; [`Error::Refused`] if the
    /// load has not begun; [`Error::Full`]; [`Error::Unavailable`]. Some of the entries may have
    /// been written.
    pub async fn write(
        &self,
        entries: impl IntoIterator<Item = (Key, Bytes)>,
    ) -> Result<(), Error> {
        let checked = |(Key(key), value): (Key, Bytes)| {
            check_key(&key)?;
            check_limit(key.len() + value.len(), TRANSACTION_BYTES_MAX, "bytes")?;
            Ok((key, value))
        };
        let entries = entries
            .into_iter()
            .map(checked)
            .collect::<Result<_, Error>>()?;
        self.coordinator.write_load(self.id, entries).await
    }

    /// Makes all partitions serve the loaded entries. Call it after every [`write`](Self::write)
    /// has succeeded.
    ///
    /// # Errors
    /// [`Error::Refused`] if the load has not begun; [`Error::Unavailable`] if a partition does not
    /// respond. Repeat the call then.
    pub async fn finish(&self) -> Result<(), Error> {
        self.coordinator
            .step_load(self.id, LoadAction::Finish)
            .await
    }

    /// Removes the loaded entries, and makes all partitions serve again.
    ///
    /// # Errors
    /// [`Error::Refused`] if a partition has already finished the load; [`Error::Unavailable`] if a
    /// partition does not respond.
    pub async fn abort(&self) -> Result<(), Error> {
        self.coordinator.abort_load(self.id).await
    }
}

impl fmt::Debug for BulkLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BulkLoad")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
