//! [`HostBudget`]: the bytes that the requests of all groups of a host may take together.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Mutex, Weak};

use crate::lock::lock;

/// A request takes from its group's [`Budget`](super::budget::Budget), and then from this one.
pub(crate) struct HostBudget {
    bytes_max: usize,
    taken: AtomicUsize,
    /// The groups whose first request waits for room here, with its bytes, in the order in which they came.
    waiting: Mutex<VecDeque<(usize, Weak<dyn Waiting>)>>,
    /// The length of `waiting`: see the same in a group's budget.
    queued: AtomicUsize,
}

/// A group with requests that wait.
pub(crate) trait Waiting: Send + Sync {
    /// It is no longer in the queue, and so many bytes were taken for it. Returns those that it no longer needs.
    fn grant(&self, bytes: usize) -> usize;
}

impl HostBudget {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            taken: AtomicUsize::new(0),
            waiting: Mutex::new(VecDeque::new()),
            queued: AtomicUsize::new(0),
        }
    }

    /// Whether any group waits. A new request must not overtake it.
    pub(crate) fn is_contended(&self) -> bool {
        self.queued.load(SeqCst) > 0
    }

    pub(crate) fn take(&self, bytes: usize) -> bool {
        // A request larger than the budget goes alone, instead of waiting for ever.
        let with_more =
            |taken: usize| taken.checked_add(bytes).filter(|sum| *sum <= self.bytes_max || taken == 0);
        self.taken.fetch_update(SeqCst, SeqCst, with_more).is_ok()
    }

    /// Takes so many bytes if there is room and no group waits. Otherwise queues the group for them, and sets its flag.
    pub(crate) fn take_or_queue(
        &self,
        bytes: usize,
        group: Weak<dyn Waiting>,
        is_queued: &AtomicBool,
    ) -> bool {
        let mut waiting = lock(&self.waiting);
        // First, so that whoever frees room from now on looks at the queue.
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

    /// Frees so many bytes, and grants the waiting groups theirs, in order, while there is room.
    pub(crate) fn release(&self, bytes: usize) {
        self.taken.fetch_sub(bytes, SeqCst);
        while self.is_contended() {
            let mut waiting = lock(&self.waiting);
            // If there is no room, requests are under way, and their end leads here again.
            let next = waiting.front().is_some_and(|(bytes, _)| self.take(*bytes));
            let Some((bytes, group)) = next.then(|| waiting.pop_front()).flatten() else { return };
            self.queued.store(waiting.len(), SeqCst);
            drop(waiting);
            self.taken.fetch_sub(group.upgrade().map_or(bytes, |group| group.grant(bytes)), SeqCst);
        }
    }
}
