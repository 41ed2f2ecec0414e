//! [`Jobs`]: the background work that a sweep starts and does not wait for.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_api::GroupId;
use tokio::task::{AbortHandle, JoinSet};

/// Key of a background job that may block for long. At most one job per key is in flight.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    BreakLocks { primary: GroupId },
    Collect(Bytes),
    AskLogTime,
    Trim(Bytes),
    Maintain(Bytes),
}

#[derive(Default)]
pub(super) struct Jobs {
    pub(super) tasks: JoinSet<()>,
    in_flight: BTreeMap<Job, AbortHandle>,
}

impl Jobs {
    pub(super) fn start(&mut self, job: Job, work: impl Future<Output = ()> + Send + 'static) {
        self.in_flight
            .entry(job)
            .or_insert_with(|| self.tasks.spawn(work));
    }

    pub(super) fn forget_finished(&mut self) {
        self.in_flight.retain(|_, task| !task.is_finished());
        while self.tasks.try_join_next().is_some() {}
    }
}
