//! [`HistoryHold`]: a lease that keeps one timestamp readable, for a long scan or a backup.

use std::fmt;
use std::sync::Arc;

use futures::channel::oneshot;
use quorate_partitions::KeyRange;
use tokio::task::JoinHandle;

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::protocol::HoldScope;
use crate::scan::Scan;
use crate::time::HybridTime;

/// A lease that keeps a key range readable at one timestamp, beyond the limits of the history.
/// Create it with [`Table::hold`](crate::Table::hold).
///
/// The partitions keep only the versions that are visible at that timestamp, so a hold costs at
/// most one more version of each key in its range. A background task renews the lease, and releases
/// it when the hold is dropped. If the process dies, the lease expires after six times
/// [`request_deadline`](crate::TableConfig::request_deadline). A hold also ends if its versions
/// would make a host exceed [`host_data_bytes_max`](crate::TableConfig::host_data_bytes_max). A
/// scan that has lost its hold fails with [`Error::Collected`].
pub struct HistoryHold {
    coordinator: Arc<Coordinator>,
    timestamp: HybridTime,
    range: KeyRange,
    /// Dropping the sender makes the task release the lease.
    keep: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl HistoryHold {
    /// Holds the range of `scope` at a current timestamp.
    pub(crate) async fn acquire(
        coordinator: &Arc<Coordinator>,
        scope: HoldScope,
    ) -> Result<Self, Error> {
        let deadline = coordinator.deadline();
        let range = &scope.range;
        let try_acquire = || async {
            let timestamp = coordinator.timestamp_of(range, deadline).await?;
            let id = coordinator.random();
            let (keep, dropped) = oneshot::channel();
            // The task starts first, so that it also releases a hold that only some partitions have
            // granted.
            let task = coordinator.runtime().spawn(coordinator.clone().keep_hold(
                id,
                timestamp,
                scope.clone(),
                dropped,
            ));
            let hold = Self {
                coordinator: coordinator.clone(),
                timestamp,
                range: range.clone(),
                keep,
                task,
            };
            match coordinator
                .renew_hold(id, timestamp, &scope, deadline)
                .await
            {
                // A partition collected the timestamp before the hold arrived. The retry chooses a
                // newer timestamp.
                Err(Error::Collected { .. }) => {
                    hold.release().await;
                    Err(Error::Conflict)
                }
                renewed => renewed.map(|()| hold),
            }
        };
        coordinator.retry(deadline, try_acquire).await
    }

    /// Returns the held timestamp. It includes every commit in the range that was acknowledged
    /// before the hold was requested.
    pub const fn timestamp(&self) -> HybridTime {
        self.timestamp
    }

    /// Returns a scan of the held range at the held timestamp. Keep the hold until the scan has
    /// ended.
    pub fn scan(&self) -> Scan {
        Scan::new(self.coordinator.clone(), self.timestamp, self.range.clone())
    }

    /// Releases the hold, and waits for the partitions. In a partition that does not respond, the
    /// lease expires later.
    pub async fn release(self) {
        drop(self.keep);
        let _ = self.task.await;
    }
}

impl fmt::Debug for HistoryHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HistoryHold")
            .field("timestamp", &self.timestamp)
            .field("range", &self.range)
            .finish_non_exhaustive()
    }
}
