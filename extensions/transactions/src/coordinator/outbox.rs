//! [`Outbox`]: pending lock resolutions, piggybacked on the next command to their partition. Under
//! load, finishing a transaction needs no log entry and no sync of its own.
//!
//! Delivery is best effort. A resolution that is lost or dropped is recreated by the next request
//! that finds the lock, or by a sweeper.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{GroupId, Time};
use quorate_lock::lock;
use quorate_partitions::KeyRange;
use smallvec::{SmallVec, smallvec};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::coordinator::{ByGroup, Coordinator};
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{HeldKey, Keys, Resolution, Step};
use crate::time::{HybridTime, within};

/// Time that the resolutions of a commit wait to be piggybacked. Readers are not delayed meanwhile:
/// they get the outcome from the primary.
const FLUSH_DELAY: Duration = Duration::from_millis(10);
/// Size of all queued resolutions from which further resolutions are dropped.
const OUTBOX_BYTES_MAX: usize = 16 << 20;
/// Size at which a command takes no further resolution.
const BATCH_BYTES_MAX: usize = 64 << 10;
/// Approximate size of a resolution without its keys.
const RESOLUTION_BYTES: usize = 128;
/// Maximum number of in-flight commands that carry only resolutions.
const FLUSHES_MAX: usize = 1024;
/// Number of the newest resolutions that are searched for a duplicate of a new resolution.
const SEARCHED_MAX: usize = 32;

/// The queues of pending lock resolutions, one for each partition.
#[derive(Default)]
pub(super) struct Outbox {
    queues: Mutex<OutboxState>,
    /// Wakes the flush task when a resolution is due before `OutboxState::flush_at`.
    notify: Notify,
}

#[derive(Default)]
struct OutboxState {
    /// The queue of each partition. An empty queue is kept for reuse until the flush task runs.
    by_group: BTreeMap<GroupId, Queue>,
    /// Approximate size of all queued resolutions.
    bytes: usize,
    /// Next wake-up of the flush task; `None` if the task waits for `Outbox::notify` only.
    flush_at: Option<Time>,
}

/// The pending resolutions of one partition, oldest first.
struct Queue {
    /// The time at which the flush task sends the resolutions.
    due: Time,
    resolutions: VecDeque<QueuedResolution>,
}

/// A resolution that waits for the next command to its partition.
struct QueuedResolution {
    resolution: Resolution,
    /// The counter to decrement once the partition has applied the resolution.
    settlement: Option<Arc<Settlement>>,
}

/// The resolutions that are piggybacked on one command.
#[derive(Default)]
pub(super) struct ResolutionBatch {
    pub(super) resolutions: Vec<Resolution>,
    /// The counters to decrement once the command has succeeded.
    pub(super) settlements: SmallVec<[Arc<Settlement>; 2]>,
}

impl From<Resolution> for ResolutionBatch {
    fn from(resolution: Resolution) -> Self {
        Self {
            resolutions: vec![resolution],
            settlements: SmallVec::new(),
        }
    }
}

/// Counter of the secondary partitions that have yet to finish a commit.
pub(super) struct Settlement {
    name: TransactionName,
    unfinished: AtomicUsize,
}

fn bytes_of(resolution: &Resolution) -> usize {
    let primary = if let Resolution::Finish { attempt, .. } = resolution {
        attempt.name.primary.len()
    } else {
        0
    };
    RESOLUTION_BYTES
        + primary
        + resolution
            .keys()
            .iter()
            .map(|key| key.len() + size_of::<Bytes>())
            .sum::<usize>()
}

impl Outbox {
    /// Queues `resolution`, to be sent by `due` at the latest. Drops the resolution if the outbox
    /// is full, or if it repeats a recent resolution and has no `settlement`.
    fn push(
        &self,
        group: GroupId,
        resolution: Resolution,
        settlement: Option<Arc<Settlement>>,
        due: Time,
    ) {
        let mut queues = lock(&self.queues);
        let OutboxState {
            by_group,
            bytes,
            flush_at,
        } = &mut *queues;
        if *bytes >= OUTBOX_BYTES_MAX {
            return;
        }
        let queue = by_group.entry(group).or_insert(Queue {
            due,
            resolutions: VecDeque::new(),
        });
        queue.due = queue.due.min(due);
        let is_repeated = |queued: &QueuedResolution| match (&queued.resolution, &resolution) {
            (
                Resolution::Finish { attempt: one, .. },
                Resolution::Finish { attempt: other, .. },
            ) => one == other,
            _ => false,
        };
        if settlement.is_some()
            || !queue
                .resolutions
                .iter()
                .rev()
                .take(SEARCHED_MAX)
                .any(is_repeated)
        {
            *bytes += bytes_of(&resolution);
            queue.resolutions.push_back(QueuedResolution {
                resolution,
                settlement,
            });
        }
        if flush_at.is_none_or(|flush_at| due < flush_at) {
            *flush_at = Some(due);
            self.notify.notify_one();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.queues).bytes == 0
    }

    /// Removes and returns the oldest resolutions for `group`, up to about `BATCH_BYTES_MAX`.
    pub(super) fn take(&self, group: GroupId) -> ResolutionBatch {
        let mut queues = lock(&self.queues);
        let mut batch = ResolutionBatch::default();
        let mut bytes = 0;
        let Some(queue) = queues.by_group.get_mut(&group) else {
            return batch;
        };
        while bytes < BATCH_BYTES_MAX
            && let Some(QueuedResolution {
                resolution,
                settlement,
            }) = queue.resolutions.pop_front()
        {
            bytes += bytes_of(&resolution);
            batch.resolutions.push(resolution);
            batch.settlements.extend(settlement);
        }
        if queue.resolutions.is_empty() {
            queue.due = Time::MAX;
        }
        queues.bytes -= bytes;
        batch
    }

    /// Returns the groups whose resolutions are due, and the next flush deadline.
    fn due(&self, now: Time) -> (Vec<GroupId>, Option<Time>) {
        let mut queues = lock(&self.queues);
        queues
            .by_group
            .retain(|_, queue| !queue.resolutions.is_empty());
        // Keep the flush deadline even if its resolutions were piggybacked. Otherwise every new
        // resolution would wake the flush task.
        let pending = queues.flush_at.filter(|flush_at| *flush_at > now);
        queues.flush_at = queues
            .by_group
            .values()
            .map(|queue| queue.due)
            .chain(pending)
            .min();
        let due = queues.by_group.iter().filter(|(_, queue)| queue.due <= now);
        (due.map(|(group, _)| *group).collect(), queues.flush_at)
    }
}

impl Coordinator {
    /// Returns the routing keys of the resolutions that together reach all locks on `keys` and
    /// `ranges`, even if partitions split meanwhile.
    fn locked_keys(&self, keys: Keys, ranges: &[KeyRange]) -> Result<ByGroup<Keys>, Error> {
        let mut groups: ByGroup<Keys> = self.by_group(keys, |key| key)?;
        for range in ranges {
            for part in self.parts(range)? {
                groups.push((self.group_of(&part.key())?, part.keys));
            }
        }
        Ok(groups)
    }

    /// Queues the commit of the attempt's prepared writes, and the release of its locks on `keys`
    /// and `ranges`. The primary is notified once all partitions have finished.
    pub(super) fn finish_commit(
        &self,
        attempt: &Attempt,
        keys: Keys,
        ranges: &[KeyRange],
        time: HybridTime,
    ) {
        if keys.is_empty() && ranges.is_empty() {
            return;
        }
        let groups = self.locked_keys(keys, ranges).unwrap_or_default();
        let unfinished = AtomicUsize::new(groups.len());
        let settlement = Arc::new(Settlement {
            name: attempt.name.clone(),
            unfinished,
        });
        for (group, keys) in groups {
            let resolution = Resolution::Finish {
                attempt: attempt.clone(),
                keys,
                committed: Some(time),
            };
            self.outbox.push(
                group,
                resolution,
                Some(settlement.clone()),
                self.clock.now() + FLUSH_DELAY,
            );
        }
    }

    /// Queues the commit of another coordinator's attempt, only in the partition in which its lock
    /// was found.
    pub(super) fn finish_foreign_commit(&self, HeldKey { key, holder }: HeldKey, time: HybridTime) {
        if let Ok(group) = self.group_of(&key) {
            let resolution = Resolution::Finish {
                attempt: holder,
                keys: smallvec![key],
                committed: Some(time),
            };
            self.outbox
                .push(group, resolution, None, self.clock.now() + FLUSH_DELAY);
        }
    }

    /// Releases the attempt's locks without delay. The primary may have no record of this abort, in
    /// which case other requests wait for the locks.
    pub(super) fn finish_abort(&self, attempt: &Attempt, keys: Keys, ranges: &[KeyRange]) {
        for (group, keys) in self.locked_keys(keys, ranges).unwrap_or_default() {
            let resolution = Resolution::Finish {
                attempt: attempt.clone(),
                keys,
                committed: None,
            };
            self.outbox.push(group, resolution, None, self.clock.now());
        }
    }

    /// Records that a secondary has applied a commit. After the last secondary, queues the
    /// notification of the primary.
    pub(super) fn count_finished(&self, Settlement { name, unfinished }: &Settlement) {
        let mut is_last = unfinished.fetch_sub(1, Ordering::AcqRel) == 1;
        is_last |= mutated("coordinator/settled-by-the-first");
        if is_last && let Ok(group) = self.group_of(&name.primary) {
            self.outbox.push(
                group,
                Resolution::Settle(name.clone()),
                None,
                self.clock.now() + FLUSH_DELAY,
            );
        }
    }

    /// Runs the flush task, which sends the resolutions that were not piggybacked in time. Never
    /// returns.
    pub(crate) async fn run_flush_task(self: Arc<Self>) {
        let mut in_flight = JoinSet::new();
        loop {
            let (due, flush_at) = self.outbox.due(self.clock.now());
            if due.is_empty() {
                match flush_at {
                    Some(flush_at) => {
                        _ = within(&*self.clock, flush_at, self.outbox.notify.notified()).await;
                    }
                    None => self.outbox.notify.notified().await,
                }
            }
            for group in due {
                while in_flight.try_join_next().is_some() {}
                if in_flight.len() >= FLUSHES_MAX {
                    in_flight.join_next().await;
                }
                let batch = self.outbox.take(group);
                let Some(key) = batch
                    .resolutions
                    .iter()
                    .flat_map(Resolution::keys)
                    .next()
                    .cloned()
                else {
                    continue;
                };
                let this = self.clone();
                in_flight.spawn(async move {
                    this.send_with(batch, Step::Collect(key), this.deadline())
                        .await
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn outbox_piggybacked_resolutions_wake_flush_task_once_per_delay() {
        let outbox = Outbox::default();
        let group = GroupId(1);
        let name = TransactionName {
            created_at: HybridTime::ZERO,
            nonce: 0,
            primary: Bytes::new(),
        };
        let notifies_at = |now: Time| {
            outbox.push(
                group,
                Resolution::Settle(name.clone()),
                None,
                now + FLUSH_DELAY,
            );
            assert_eq!(outbox.take(group).resolutions.len(), 1);
            outbox.notify.notified().now_or_never().is_some()
        };
        let flush_at = Time::ZERO + FLUSH_DELAY;
        assert!(notifies_at(Time::ZERO));
        assert_eq!(outbox.due(Time::ZERO), (Vec::new(), Some(flush_at)));
        assert!(!notifies_at(Time::ZERO + FLUSH_DELAY / 2));
        assert_eq!(outbox.due(flush_at), (Vec::new(), None));
        assert!(notifies_at(flush_at));

        outbox.push(
            group,
            Resolution::Settle(name.clone()),
            None,
            flush_at + 2 * FLUSH_DELAY,
        );
        assert_eq!(
            outbox.due(flush_at + FLUSH_DELAY).0,
            [],
            "a resolution must not inherit the deadline of a sent resolution"
        );
    }
}
