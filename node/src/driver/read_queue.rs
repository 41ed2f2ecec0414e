//! [`ReadQueue`]: the reads that wait for another thread.
//!
//! The reads stay in this queue, where the driver can remove them at their deadline. The other
//! thread gets [`Turn`]s in their place, each of which takes the oldest read. The turn of a removed
//! read serves a later read. So the number of turns never exceeds the peak number of pending reads,
//! which the budget limits.
//!
//! A read may run before its own turn, because it gets here only once its read index is applied.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use quorate_consensus_api::{Error, Time};
use quorate_lock::lock;

use crate::handle::completion::BatchTimer;
use crate::handle::ticket::ReadTicket;

/// The driver's end of a queue of reads. It allocates on first use, because a host has many idle
/// groups.
#[derive(Default)]
pub(super) struct ReadQueue(Option<Arc<Mutex<Waiting>>>);

/// The state that the driver shares with the turns.
#[derive(Default)]
struct Waiting {
    reads: VecDeque<ReadTicket>,
    /// Number of unused turns, which is at least the number of reads.
    turns: usize,
    /// The task to wake once a turn has taken the last read.
    waker: Option<Waker>,
}

/// The permission to take a read from a [`ReadQueue`].
pub(super) struct Turn(Arc<Mutex<Waiting>>);

impl ReadQueue {
    /// Queues `read`. Returns a turn for the other thread, unless that thread has a spare turn.
    pub(super) fn push(&mut self, read: ReadTicket) -> Option<Turn> {
        let shared = self.0.get_or_insert_default();
        let mut waiting = lock(shared);
        waiting.reads.push_back(read);
        if waiting.turns >= waiting.reads.len() {
            return None;
        }
        waiting.turns += 1;
        Some(Turn(shared.clone()))
    }

    /// Returns whether a turn is unused. Otherwise the queue is empty. Takes no lock.
    pub(super) fn has_turns(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|shared| Arc::strong_count(shared) > 1)
    }

    /// Returns `Ready` if the queue is empty. Otherwise the turn of the last read wakes `task`.
    pub(super) fn poll_empty(&self, task: &Waker) -> Poll<()> {
        if let Some(mut waiting) = self.0.as_deref().map(lock)
            && !waiting.reads.is_empty()
        {
            waiting.waker = Some(task.clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Fails the reads whose deadline is at most `now` with `error`. Returns the next deadline.
    pub(super) fn expire(&self, now: Time, error: &Error, timer: &mut BatchTimer) -> Time {
        let Some(mut waiting) = self.0.as_deref().map(lock) else {
            return Time::MAX;
        };
        let (expired, pending): (VecDeque<_>, _) = mem::take(&mut waiting.reads)
            .into_iter()
            .partition(|read| read.deadline <= now);
        let next = pending.iter().map(|read| read.deadline).min();
        waiting.reads = pending;
        drop(waiting);
        for read in expired {
            read.fail(error.clone(), timer.alone());
        }
        next.unwrap_or(Time::MAX)
    }

    /// Frees the queue's memory if no turn is unused.
    pub(super) fn shrink(&mut self) {
        if !self.has_turns() {
            self.0 = None;
        }
    }
}

impl Turn {
    /// Takes the oldest read, if any read waits.
    pub(super) fn take(self) -> Option<ReadTicket> {
        let mut waiting = lock(&self.0);
        waiting.turns -= 1;
        let read = waiting.reads.pop_front();
        if waiting.reads.is_empty()
            && let Some(waker) = waiting.waker.take()
        {
            drop(waiting);
            waker.wake();
        }
        read
    }
}
