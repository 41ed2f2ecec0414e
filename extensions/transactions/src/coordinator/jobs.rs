//! [`Jobs`]: the background work that a sweep starts and does not wait for.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::GroupId;
use tokio::task::{AbortHandle, JoinSet};

/// Key of a background job that may block for long. At most one job per key is in flight.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    /// Resolves the stuck locks whose holders have this primary partition.
    BreakLocks { primary: GroupId },
    /// Collects garbage in the partition of the key.
    Collect(Bytes),
    /// Reads the log time, after the wall clock was stepped.
    AskLogTime,
    /// Shrinks the history and the outcomes in the partition of the key, to fit the host's limit.
    Trim(Bytes),
    /// Updates an alarm, or removes expired tickets and leases, in the partition of the key.
    Maintain(Bytes),
}

/// The running jobs. Dropping the value aborts them.
#[derive(Default)]
pub(super) struct Jobs {
    pub(super) tasks: JoinSet<()>,
    in_flight: BTreeMap<Job, AbortHandle>,
}

impl Jobs {
    /// Spawns `work`, unless `job` is still in flight.
    pub(super) fn start(&mut self, job: Job, work: impl Future<Output = ()> + Send + 'static) {
        self.in_flight
            .entry(job)
            .or_insert_with(|| self.tasks.spawn(work));
    }

    /// Removes the jobs that have ended, so that they can be started again.
    pub(super) fn forget_finished(&mut self) {
        self.in_flight.retain(|_, task| !task.is_finished());
        while self.tasks.try_join_next().is_some() {}
    }
}
