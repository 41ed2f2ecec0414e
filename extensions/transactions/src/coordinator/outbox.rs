//! [`Outbox`]: pending lock resolutions, piggybacked on the next command to their partition. Under load, finishing a transaction
//! needs no log entry and no sync of its own.
//!
//! Delivery is best effort. A resolution that is lost or dropped is recreated by the next request that finds the lock, or by a sweeper.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consensus_api::{GroupId, Time};
use smallvec::{SmallVec, smallvec};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::coordinator::{Coordinator, locked};
use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{Chore, HeldKey, Keys, Step};
use crate::time::{HybridTime, within};

/// Time that the resolutions of a commit wait to be piggybacked. Readers are not delayed meanwhile: they get the outcome from the primary.
const LINGER: Duration = Duration::from_millis(10);
const OUTBOX_BYTES_MAX: usize = 16 << 20;
/// Size at which a command takes no further resolution.
const RIDE_BYTES_MAX: usize = 64 << 10;
/// Approximate size of a resolution without its keys.
const CHORE_BYTES: usize = 128;
/// Maximum number of in-flight commands that carry only resolutions.
const DELIVERIES_MAX: usize = 1024;
/// Number of the newest resolutions that are searched for a duplicate of a new resolution.
const SEARCHED_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Outbox {
    queues: Mutex<Queues>,
    /// Wakes the flush task when a resolution is due before `Queues::flush_at`.
    bell: Notify,
}

#[derive(Default)]
struct Queues {
    /// The queue of each partition. An empty queue is kept for reuse until the flush task runs.
    by_group: BTreeMap<GroupId, Queue>,
    bytes: usize,
    /// Next wake-up of the flush task; `None` if the task waits for `Outbox::notify` only.
    alarm: Option<Time>,
}

struct Queue {
    due: Time,
    chores: VecDeque<(Chore, Option<Arc<Settlement>>)>,
}

/// The resolutions that are piggybacked on one command.
#[derive(Default)]
pub(super) struct Errands {
    pub(super) chores: Vec<Chore>,
    pub(super) settlements: SmallVec<[Arc<Settlement>; 2]>,
}

/// Counter of the secondary partitions that have yet to finish a commit.
pub(super) struct Settlement {
    name: TransactionName,
    left: AtomicUsize,
}

fn bytes_of(chore: &Chore) -> usize {
    let home = if let Chore::Finish { attempt, .. } = chore { attempt.name.home.len() } else { 0 };
    CHORE_BYTES + home + chore.keys().iter().map(|key| key.len() + size_of::<Bytes>()).sum::<usize>()
}

impl Outbox {
    fn push(&self, group: GroupId, chore: Chore, settlement: Option<Arc<Settlement>>, due: Time) {
        let mut queues = locked(&self.queues);
        let Queues { by_group, bytes, alarm } = &mut *queues;
        if *bytes >= OUTBOX_BYTES_MAX {
            return;
        }
        let queue = by_group.entry(group).or_insert(Queue { due, chores: VecDeque::new() });
        queue.due = queue.due.min(due);
        let is_repeated = |(queued, _): &(Chore, _)| match (queued, &chore) {
            (Chore::Finish { attempt: one, .. }, Chore::Finish { attempt: other, .. }) => one == other,
            _ => false,
        };
        if settlement.is_some() || !queue.chores.iter().rev().take(SEARCHED_MAX).any(is_repeated) {
            *bytes += bytes_of(&chore);
            queue.chores.push_back((chore, settlement));
        }
        if alarm.is_none_or(|alarm| due < alarm) {
            *alarm = Some(due);
            self.bell.notify_one();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        locked(&self.queues).bytes == 0
    }

    /// Removes and returns the oldest resolutions for `group`, up to about `BATCH_BYTES_MAX`.
    pub(super) fn take(&self, group: GroupId) -> Errands {
        let mut queues = locked(&self.queues);
        let (mut errands, mut bytes) = (Errands::default(), 0);
        let Some(queue) = queues.by_group.get_mut(&group) else { return errands };
        while bytes < RIDE_BYTES_MAX
            && let Some((chore, settlement)) = queue.chores.pop_front()
        {
            bytes += bytes_of(&chore);
            errands.chores.push(chore);
            errands.settlements.extend(settlement);
        }
        if queue.chores.is_empty() {
            queue.due = Time::MAX;
        }
        queues.bytes -= bytes;
        errands
    }

    /// Returns the groups whose resolutions are due, and the next flush deadline.
    fn due(&self, now: Time) -> (Vec<GroupId>, Option<Time>) {
        let mut queues = locked(&self.queues);
        queues.by_group.retain(|_, queue| !queue.chores.is_empty());
        // Keep the flush deadline even if its resolutions were piggybacked. Otherwise every new resolution would wake the flush task.
        let pending = queues.alarm.filter(|alarm| *alarm > now);
        queues.alarm = queues.by_group.values().map(|queue| queue.due).chain(pending).min();
        let due = queues.by_group.iter().filter(|(_, queue)| queue.due <= now);
        (due.map(|(group, _)| *group).collect(), queues.alarm)
    }
}

impl Coordinator {
    /// Queues the commit of the attempt's prepared writes in the partitions of `keys`. The primary is notified once all have finished.
    pub(super) fn finish_commit(&self, attempt: &Attempt, keys: Keys, time: HybridTime) {
        if keys.is_empty() {
            return;
        }
        let groups = self.by_group(keys, |key| key).unwrap_or_default();
        let left = AtomicUsize::new(groups.len());
        let settlement = Arc::new(Settlement { name: attempt.name.clone(), left });
        for (group, keys) in groups {
            let chore = Chore::Finish { attempt: attempt.clone(), keys, committed: Some(time) };
            self.outbox.push(group, chore, Some(settlement.clone()), self.clock.now() + LINGER);
        }
    }

    /// Queues the commit of another coordinator's attempt, only in the partition in which its lock was found.
    pub(super) fn finish_for(&self, HeldKey { key, holder }: HeldKey, time: HybridTime) {
        if let Ok(group) = self.group_of(&key) {
            let chore = Chore::Finish { attempt: holder, keys: smallvec![key], committed: Some(time) };
            self.outbox.push(group, chore, None, self.clock.now() + LINGER);
        }
    }

    /// Releases the attempt's locks without delay. The primary may have no record of this abort, in which case other requests wait for the locks.
    pub(super) fn finish_abort(&self, attempt: &Attempt, keys: Keys) {
        for (group, keys) in self.by_group(keys, |key| key).unwrap_or_default() {
            let chore = Chore::Finish { attempt: attempt.clone(), keys, committed: None };
            self.outbox.push(group, chore, None, self.clock.now());
        }
    }

    pub(super) fn count_finished(&self, Settlement { name, left }: &Settlement) {
        let mut is_last = left.fetch_sub(1, Ordering::AcqRel) == 1;
        is_last |= mutated("coordinator/settled-by-the-first");
        if is_last && let Ok(group) = self.group_of(&name.home) {
            self.outbox.push(group, Chore::Settle(name.clone()), None, self.clock.now() + LINGER);
        }
    }

    /// Runs the flush task, which sends the resolutions that were not piggybacked in time. Never returns.
    pub(crate) async fn deliver(self: Arc<Self>) {
        let mut under_way = JoinSet::new();
        loop {
            let (due, alarm) = self.outbox.due(self.clock.now());
            if due.is_empty() {
                match alarm {
                    Some(alarm) => drop(within(&*self.clock, alarm, self.outbox.bell.notified()).await),
                    None => self.outbox.bell.notified().await,
                }
            }
            for group in due {
                while under_way.try_join_next().is_some() {}
                if under_way.len() >= DELIVERIES_MAX {
                    under_way.join_next().await;
                }
                let errands = self.outbox.take(group);
                let Some(key) = errands.chores.iter().flat_map(Chore::keys).next().cloned() else { continue };
                let this = self.clone();
                under_way
                    .spawn(async move { this.send_with(errands, Step::Collect(key), this.deadline()).await });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn chores_that_get_their_rides_wake_the_courier_once_for_each_linger() {
        let (outbox, group) = (Outbox::default(), GroupId(1));
        let name = TransactionName { born: HybridTime::ZERO, nonce: 0, home: Bytes::new() };
        let rings_at = |now: Time| {
            outbox.push(group, Chore::Settle(name.clone()), None, now + LINGER);
            assert_eq!(outbox.take(group).chores.len(), 1);
            outbox.bell.notified().now_or_never().is_some()
        };
        let alarm = Time::ZERO + LINGER;
        assert!(rings_at(Time::ZERO));
        assert_eq!(outbox.due(Time::ZERO), (Vec::new(), Some(alarm)));
        assert!(!rings_at(Time::ZERO + LINGER / 2));
        assert_eq!(outbox.due(alarm), (Vec::new(), None));
        assert!(rings_at(alarm));

        outbox.push(group, Chore::Settle(name.clone()), None, alarm + 2 * LINGER);
        assert_eq!(outbox.due(alarm + LINGER).0, [], "a chore is not due by the time of one that has left");
    }
}
