//! [`SlowReplicas`]: the replicas that a host's requests try last, because they have timed out.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_consensus_api::{GroupId, NodeId, Time};
use quorate_lock::lock;
use quorate_retry::SlowTargets;

use crate::error::Error;
use crate::retry::failure_kind;

/// A replica as the target of a class of requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) group: GroupId,
    pub(crate) host: NodeId,
    /// A replica that reaches no leader still serves stale reads, so those are judged separately.
    pub(crate) needs_leader: bool,
}

/// The [`SlowTargets`] that all requests of a host share.
#[derive(Default)]
pub(crate) struct SlowReplicas {
    targets: Mutex<SlowTargets<Target>>,
    /// The time from which no replica is avoided, so that requests usually need no lock.
    avoided_until: AtomicU64,
}

impl SlowReplicas {
    pub(crate) fn is_avoided(&self, target: Target, now: Time) -> bool {
        now < Time(self.avoided_until.load(Ordering::Relaxed))
            && lock(&self.targets).is_avoided(&target, now)
    }

    /// Records an attempt from `began` until `now` that has failed.
    pub(crate) fn record_failure(&self, target: Target, error: &Error, began: Time, now: Time) {
        let until = lock(&self.targets).record_failure(target, failure_kind(error), began, now);
        self.avoided_until.fetch_max(until.0, Ordering::Relaxed);
    }
}
