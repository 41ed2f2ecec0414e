//! [`HostBudget`]: limits the bytes of requests in flight in all groups of a host.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Mutex, Weak};

use quorate_lock::lock;

/// A host-wide semaphore of bytes. A request acquires its group's [`Budget`](super::budget::Budget)
/// first, and then this budget.
pub(crate) struct HostBudget {
    bytes_max: usize,
    taken: AtomicUsize,
    /// The groups whose first request waits for capacity, with that request's bytes, in FIFO order.
    waiting: Mutex<VecDeque<(usize, Weak<dyn HostWaiter>)>>,
    /// Length of `waiting`, readable without the lock. It follows the same `SeqCst` protocol as
    /// `Budget::queued`.
    queued: AtomicUsize,
}

/// A group's budget that waits for the host's budget.
pub(crate) trait HostWaiter: Send + Sync {
    /// Notifies the group that it has left the queue with `bytes` acquired. Returns the bytes that
    /// the group no longer needs.
    fn grant(&self, bytes: usize) -> usize;
}

impl HostBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            taken: AtomicUsize::new(0),
            waiting: Mutex::new(VecDeque::new()),
            queued: AtomicUsize::new(0),
        }
    }

    /// Returns whether any group waits. A new request must not overtake a waiting group.
    pub(crate) fn is_contended(&self) -> bool {
        self.queued.load(SeqCst) > 0
    }

    /// Acquires `bytes` if they fit, regardless of the queue.
    pub(crate) fn take(&self, bytes: usize) -> bool {
        // A request that is larger than the budget runs alone, instead of waiting forever.
        let with_more = |taken: usize| {
            taken
                .checked_add(bytes)
                .filter(|sum| *sum <= self.bytes_max || taken == 0)
        };
        self.taken.try_update(SeqCst, SeqCst, with_more).is_ok()
    }

    /// Acquires `bytes` if capacity is free and no group waits. Otherwise queues `group`, sets
    /// `is_queued`, and returns `false`.
    pub(crate) fn take_or_queue(
        &self,
        bytes: usize,
        group: Weak<dyn HostWaiter>,
        is_queued: &AtomicBool,
    ) -> bool {
        let mut waiting = lock(&self.waiting);
        // Store the count first, so that every later release checks the queue.
        self.queued.store(waiting.len() + 1, SeqCst);
        let is_taken = waiting.is_empty() && self.take(bytes);
        if is_taken {
            self.queued.store(0, SeqCst);
        } else {
            is_queued.store(true, SeqCst);
            waiting.push_back((bytes, group));
        }
        is_taken
    }

    /// Releases `bytes`, and grants capacity to the waiting groups in order.
    pub(crate) fn release(&self, bytes: usize) {
        self.taken.fetch_sub(bytes, SeqCst);
        while self.is_contended() {
            let mut waiting = lock(&self.waiting);
            // If capacity is lacking, requests are in flight, and their release runs this loop
            // again.
            let is_taken = waiting.front().is_some_and(|(bytes, _)| self.take(*bytes));
            if !is_taken {
                return;
            }
            let Some((bytes, group)) = waiting.pop_front() else {
                return;
            };
            self.queued.store(waiting.len(), SeqCst);
            drop(waiting);
            let unused = match group.upgrade() {
                Some(group) => group.grant(bytes),
                None => bytes,
            };
            self.taken.fetch_sub(unused, SeqCst);
        }
    }
}
