//! [`Hub`]: hands each change to the watches that it concerns, where commands are applied, and never waits for one.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::task::AtomicWaker;

use crate::contents::Contents;
use crate::event::Event;
use crate::history::History;
use crate::key_range::KeyRange;
use crate::mutation::mutated;
use crate::revision::Revision;
use crate::watch::interests::{Interests, WatchId};

/// Changes of one revision.
pub(super) type Changed = (Revision, Arc<[Event]>);

/// How many revisions wait for a watch. One that falls further behind reads them from the history again, so that it takes no memory.
pub(crate) const WAITING_MAX: usize = if cfg!(test) { 3 } else { 1000 };

/// What has changed, and who watches it.
#[derive(Debug)]
pub(crate) struct Hub {
    state: Mutex<State>,
}

impl Default for Hub {
    fn default() -> Self {
        Self { state: Mutex::new(State { revision: Revision::FIRST, ..State::default() }) }
    }
}

#[derive(Default, Debug)]
pub(super) struct State {
    /// Everything up to here was handed out.
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    pub(super) changes: History,
    interests: Interests,
    inboxes: HashMap<WatchId, Arc<Inbox>, BuildHasherDefault<IdHasher>>,
    newest: WatchId,
}

/// Hashes the number of a watch, which is looked up for each of its changes. The hub chooses the numbers, so nobody can make them collide.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = (self.0 ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// What waits for one watch. Locked only while the hub is, or for a moment by the watch itself.
#[derive(Default, Debug)]
pub(super) struct Inbox {
    pub(super) waiting: Mutex<Waiting>,
    pub(super) waker: AtomicWaker,
}

#[derive(Default, Debug)]
pub(super) struct Waiting {
    /// Revisions that concern the watch.
    pub(super) queue: VecDeque<Changed>,
    /// The watch has to read the history from here on. Until then the queue stays empty.
    pub(super) behind_from: Option<Revision>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No panic leaves the state half-changed.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Hub {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Hands out what has changed since the last call.
    pub(crate) fn follow(&self, contents: &Contents) {
        let mut state = self.state();
        state.compacted = contents.compacted();
        for (revision, events) in contents.changes_from(state.revision.next()) {
            for id in state.interests.of(events) {
                if let Some(inbox) = state.inboxes.get(&id) {
                    inbox.receive((revision, events.clone()));
                }
            }
        }
        state.revision = contents.revision();
        state.changes.follow(contents.history());
    }

    /// The store was replaced by a snapshot. Each watch goes on where it is, with the snapshot's history.
    pub(crate) fn reset(&self, contents: &Contents) {
        let mut state = self.state();
        let next = state.revision.next();
        state.changes = contents.history().clone();
        (state.revision, state.compacted) = (contents.revision(), contents.compacted());
        if mutated("watch/snapshot-skipped") {
            return;
        }
        for inbox in state.inboxes.values() {
            let mut waiting = lock(&inbox.waiting);
            let first = waiting.queue.front().map_or(next, |(revision, _)| *revision);
            waiting.behind_from.get_or_insert(first);
            waiting.queue.clear();
            drop(waiting);
            inbox.waker.wake();
        }
    }

    /// Begins a watch, which sees the changes from this revision on.
    pub(super) fn register(&self, range: &KeyRange, first: Revision) -> (WatchId, Arc<Inbox>) {
        let mut state = self.state();
        state.newest += 1;
        let (id, inbox) = (state.newest, Arc::<Inbox>::default());
        if first <= state.revision {
            lock(&inbox.waiting).behind_from = Some(first);
        }
        state.interests.add(id, range);
        state.inboxes.insert(id, inbox.clone());
        (id, inbox)
    }

    pub(super) fn remove(&self, id: WatchId, range: &KeyRange) {
        let mut state = self.state();
        state.interests.remove(id, range);
        state.inboxes.remove(&id);
    }
}

impl Inbox {
    fn receive(&self, changed: Changed) {
        let mut waiting = lock(&self.waiting);
        if waiting.behind_from.is_some() {
            return; // it will find this in the history
        }
        // The first change has woken the watch, which takes all at once.
        let is_woken = !waiting.queue.is_empty();
        if waiting.queue.len() == WAITING_MAX {
            waiting.behind_from = waiting.queue.front().map(|(revision, _)| *revision);
            if mutated("watch/full-queue-dropped") {
                waiting.behind_from = Some(changed.0);
            }
            waiting.queue = VecDeque::new();
        } else {
            waiting.queue.push_back(changed);
            if mutated("watch/newest-first") {
                waiting.queue.rotate_right(1);
            }
        }
        drop(waiting);
        if mutated("watch/nobody-woken") {
            return;
        }
        if !is_woken {
            self.waker.wake();
        }
    }
}
