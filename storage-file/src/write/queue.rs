//! The queue of encoded batches between the submitting threads and the writer thread.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use quorate_consensus_api::{Batch, WriteSeq};
use quorate_lock::{ignore_poison, lock};

use crate::format::operation::{LogOp, Seed};
use crate::write::write_group::WriteGroup;

/// Approximate maximum size of a write group in bytes. Further batches go into the next group.
const GROUP_BYTES: usize = 4 << 20;
/// Number of empty write groups kept for reuse: one group is written while another is filled.
const FREE_GROUPS_MAX: usize = 2;

/// Queue of [`WriteGroup`]s. Submitting threads fill the groups, and the writer drains them.
/// Buffers are reused, so a batch needs no allocation.
#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    condvar: Condvar,
}

#[derive(Default)]
struct State {
    /// Queued groups, oldest first. The last group is being filled.
    groups: VecDeque<WriteGroup>,
    free_groups: Vec<WriteGroup>,
    is_closed: bool,
    writer: WriterState,
    /// Whether the writer thread must recompute its deadline before it sleeps without a deadline.
    needs_deadline: bool,
}

/// Sleep state of the writer thread.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum WriterState {
    #[default]
    Awake,
    /// Sleeping until a deadline or a notification.
    SleepingUntilDeadline,
    /// Sleeping until a notification.
    Sleeping,
}

/// Reason why [`Queue::wait`] returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WakeReason {
    Batches,
    /// The deadline passed without a batch, or must be recomputed.
    Deadline,
    /// The log is being closed.
    End,
}

impl Queue {
    /// Encodes `batch` at the end of the queue, with checksums for a segment with `seed`.
    pub(crate) fn push(&self, seq: WriteSeq, log_op: Option<LogOp>, batch: &Batch, seed: Seed) {
        let mut state = lock(&self.state);
        if state
            .groups
            .back()
            .is_none_or(|last| last.bytes().len() >= GROUP_BYTES)
        {
            let empty = state.free_groups.pop().unwrap_or_default();
            state.groups.push_back(empty);
        }
        if let Some(last) = state.groups.back_mut() {
            last.push(seq, log_op, batch, seed);
        }
    }

    /// Wakes the writer thread, if it is sleeping, to write the queued batches.
    pub(crate) fn wake_for_batches(&self) {
        if lock(&self.state).writer != WriterState::Awake {
            self.condvar.notify_one();
        }
    }

    /// Makes the writer thread recompute its deadline, if it sleeps without a deadline or is about
    /// to. Needed after another thread has written batches.
    pub(crate) fn wake_for_deadline(&self) {
        let mut state = lock(&self.state);
        let was_requested = std::mem::replace(&mut state.needs_deadline, true);
        if !was_requested && state.writer == WriterState::Sleeping {
            drop(state);
            self.condvar.notify_one();
        }
    }

    /// Signals the writer thread to close the log and exit.
    pub(crate) fn close(&self) {
        lock(&self.state).is_closed = true;
        self.condvar.notify_one();
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.state).groups.is_empty()
    }

    /// Replaces `group` by the oldest queued group if `group` is completely written. Returns
    /// whether `group` then has batches to write.
    pub(crate) fn refill(&self, group: &mut WriteGroup) -> bool {
        if !group.is_done() {
            return true;
        }
        let mut state = lock(&self.state);
        // Recycle the buffer even if nothing is queued, so that the next batch uses memory that is
        // still in the CPU cache.
        if !group.batches().is_empty() {
            let mut done = std::mem::take(group);
            done.clear();
            if state.free_groups.len() < FREE_GROUPS_MAX {
                state.free_groups.push(done);
            }
        }
        let Some(next) = state.groups.pop_front() else {
            return false;
        };
        *group = next;
        true
    }

    /// Sleeps until there is work or `timeout` expires. Queued batches end the sleep only if
    /// `wants_batches` is set.
    pub(crate) fn wait(&self, timeout: Option<Duration>, wants_batches: bool) -> WakeReason {
        let until = timeout.map(|timeout| Instant::now() + timeout);
        let mut state = lock(&self.state);
        loop {
            if wants_batches && !state.groups.is_empty() {
                return WakeReason::Batches;
            }
            if state.is_closed {
                return WakeReason::End;
            }
            if std::mem::take(&mut state.needs_deadline) && until.is_none() {
                return WakeReason::Deadline;
            }
            state.writer = if until.is_some() {
                WriterState::SleepingUntilDeadline
            } else {
                WriterState::Sleeping
            };
            state = match until.map(|until| until.saturating_duration_since(Instant::now())) {
                Some(Duration::ZERO) => {
                    state.writer = WriterState::Awake;
                    return WakeReason::Deadline;
                }
                Some(left) => ignore_poison(self.condvar.wait_timeout(state, left)).0,
                None => ignore_poison(self.condvar.wait(state)),
            };
            state.writer = WriterState::Awake;
        }
    }
}
