//! [`Dispatcher`]: delivers each change to the matching watches. Runs on the apply path and never
//! waits for a watch.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};

use futures::task::AtomicWaker;
use quorate_lock::lock;

use crate::contents::Contents;
use crate::event_list::EventList;
use crate::history::History;
use crate::key_range::KeyRange;
use crate::mutation::mutated;
use crate::revision::Revision;
use crate::watch::history_index::HistoryIndex;
use crate::watch::index::{WatchId, WatchIndex};

/// A revision with its events.
pub(super) type RevisionEvents = (Revision, EventList);

/// Maximum number of revisions queued per watch. On overflow, the queue is freed and the watch
/// catches up from the history.
pub(crate) const QUEUE_LEN_MAX: usize = if cfg!(test) { 3 } else { 1000 };

/// The registry of a store's watches, with a copy of the history for watches that are behind.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    state: Mutex<State>,
}

impl Default for Dispatcher {
    fn default() -> Self {
        Self {
            state: Mutex::new(State {
                revision: Revision::FIRST,
                ..State::default()
            }),
        }
    }
}

/// The state of a [`Dispatcher`], behind its lock.
#[derive(Default, Debug)]
pub(super) struct State {
    /// The latest dispatched revision.
    pub(super) revision: Revision,
    /// The oldest revision that a watch can read from `changes`.
    pub(super) compacted: Revision,
    /// A copy of the store's history.
    pub(super) changes: History,
    /// The index of the uncompacted part of `changes`.
    pub(super) changes_index: HistoryIndex,
    /// Number of times that a restore has replaced `changes`.
    pub(super) restores: u64,
    /// Whether `changes` is empty because a snapshot is being restored.
    pub(super) is_suspended: bool,
    index: WatchIndex,
    inboxes: HashMap<WatchId, Arc<Inbox>, BuildHasherDefault<IdHasher>>,
    last_id: WatchId,
}

impl State {
    fn replace_changes(&mut self, changes: History) {
        self.changes = changes;
        self.changes_index = HistoryIndex::default();
        self.restores += 1;
    }
}

/// A fast hasher for watch IDs, which are looked up for each change. The dispatcher assigns the
/// IDs, so clients cannot force collisions.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = (self.0 ^ id)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(26);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The pending changes and waker of a watch. Locked either under the dispatcher's lock, or briefly
/// by the watch.
#[derive(Default, Debug)]
pub(super) struct Inbox {
    pub(super) pending: Mutex<PendingChanges>,
    pub(super) waker: AtomicWaker,
}

/// The changes that a watch has not delivered yet.
#[derive(Default, Debug)]
pub(super) struct PendingChanges {
    /// Undelivered revisions that match the watch.
    pub(super) queue: VecDeque<RevisionEvents>,
    /// If set, the watch must catch up from the history, starting at this revision. The queue stays
    /// empty meanwhile.
    pub(super) behind_from: Option<Revision>,
}

impl Dispatcher {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Dispatches the revisions that `contents` has gained since the last call.
    pub(crate) fn dispatch(&self, contents: &Contents) {
        let mut state = self.state();
        if state.compacted != contents.compacted() {
            state.compacted = contents.compacted();
            state.changes_index.compact(contents.compacted());
        }
        for (revision, events) in contents.changes_from(state.revision.next()) {
            for id in state.index.matching(events) {
                if let Some(inbox) = state.inboxes.get(&id) {
                    inbox.receive((revision, events.clone()));
                }
            }
        }
        state.revision = contents.revision();
        state.changes.catch_up_to(contents.history());
    }

    /// Replaces the events of `revision` in the copy of the history.
    pub(crate) fn replace_events(&self, revision: Revision, events: EventList) {
        let previous = self.state().changes.replace(revision, events);
        // Freeing a large delete takes long, so the lock is released first.
        drop(previous);
    }

    /// Frees the history. Watches that are behind wait until [`reset`](Self::reset).
    pub(crate) fn suspend(&self) {
        let mut state = self.state();
        state.is_suspended = true;
        state.replace_changes(History::default());
    }

    /// Switches to the history of a restored snapshot. Each watch catches up from its current
    /// position.
    pub(crate) fn reset(&self, contents: &Contents) {
        let mut state = self.state();
        let next = state.revision.next();
        state.is_suspended = false;
        state.replace_changes(contents.history().clone());
        state.revision = contents.revision();
        state.compacted = contents.compacted();
        if mutated("watch/snapshot-skipped") {
            return;
        }
        for inbox in state.inboxes.values() {
            let mut pending = lock(&inbox.pending);
            let first = pending
                .queue
                .front()
                .map_or(next, |(revision, _)| *revision);
            pending.behind_from.get_or_insert(first);
            pending.queue.clear();
            drop(pending);
            inbox.waker.wake();
        }
    }

    /// Registers a watch on `range` that starts at revision `first`.
    pub(super) fn register(&self, range: &KeyRange, first: Revision) -> (WatchId, Arc<Inbox>) {
        let mut state = self.state();
        state.last_id += 1;
        let id = state.last_id;
        let inbox = Arc::<Inbox>::default();
        if first <= state.revision {
            lock(&inbox.pending).behind_from = Some(first);
        }
        state.index.add(id, range);
        state.inboxes.insert(id, inbox.clone());
        (id, inbox)
    }

    pub(super) fn remove(&self, id: WatchId, range: &KeyRange) {
        let mut state = self.state();
        state.index.remove(id, range);
        state.inboxes.remove(&id);
    }
}

impl Inbox {
    /// Queues a revision, and wakes the watch. If the queue is full, the watch must catch up from
    /// the history instead.
    fn receive(&self, changed: RevisionEvents) {
        let mut pending = lock(&self.pending);
        if pending.behind_from.is_some() {
            return; // the watch will read this revision from the history
        }
        // The first queued revision has already woken the watch, which drains the whole queue.
        let is_woken = !pending.queue.is_empty();
        if pending.queue.len() == QUEUE_LEN_MAX {
            pending.behind_from = pending.queue.front().map(|(revision, _)| *revision);
            if mutated("watch/full-queue-dropped") {
                pending.behind_from = Some(changed.0);
            }
            pending.queue = VecDeque::new();
        } else {
            pending.queue.push_back(changed);
            if mutated("watch/newest-first") {
                pending.queue.rotate_right(1);
            }
        }
        drop(pending);
        if mutated("watch/nobody-woken") {
            return;
        }
        if !is_woken {
            self.waker.wake();
        }
    }
}
