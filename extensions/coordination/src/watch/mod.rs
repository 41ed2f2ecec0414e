//! [`Watches`]: change notifications. *Patterns of Distributed Systems*, "State Watch".

pub(crate) mod dispatcher;
mod history_index;
mod index;
#[cfg(test)]
mod tests;
pub(crate) mod unread;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use quorate_lock::lock;

use crate::contents::Contents;
use crate::event::Event;
use crate::event_list::EventList;
use crate::key_range::KeyRange;
use crate::mutation::mutated;
use crate::refusal::Refusal;
use crate::revision::Revision;
use crate::watch::dispatcher::{Dispatcher, Inbox, RevisionEvents};
use crate::watch::index::WatchId;
use crate::watch::unread::UnreadChanges;

/// A handle for watching the changes that a node applies to a [`Store`](crate::Store). Get the
/// handle before moving the store into the node:
///
/// ```no_run
/// # async fn example() -> Result<(), quorate_coordination::Refusal> {
/// use quorate_coordination::{KeyRange, Store};
///
/// let store = Store::default();
/// let watches = store.watches();
/// // Node::builder("settings", 1, [1, 2, 3], store).engine::<Raft>() ...
/// // let read = node.read(|store| store.contents().clone()).await?;
/// # let read = quorate_coordination::Contents::default();
/// let mut watch = watches.watch(KeyRange::prefix("settings/"), Some(read.revision().next()));
/// loop {
///     for event in watch.next().await?.events {
///         println!("{:?} is now {:?}", event.now.key, event.now.value);
///     }
/// }
/// # }
/// ```
///
/// # Guarantees
///
/// A watch delivers every change of its keys exactly once and in order, with all changes of a
/// revision together. A watch reflects its node's applied state, which may lag. A slow watch delays
/// neither writes nor other watches. It needs no growing buffer, because it catches up from the
/// history.
#[derive(Clone, Default, Debug)]
pub struct Watches(Arc<Dispatcher>);

impl Watches {
    /// Watches `range`, starting at revision `first`, or with the next change that this node
    /// applies if `first` is `None`.
    ///
    /// A restarted node replays its log. To avoid seeing old changes, read first, and watch from
    /// the revision after that of the response.
    pub fn watch(&self, range: impl Into<KeyRange>, first: Option<Revision>) -> Watch {
        let range = range.into();
        let first = first.unwrap_or_else(|| self.0.state().revision.next());
        let (id, inbox) = self.0.register(&range, first);
        Watch {
            dispatcher: self.0.clone(),
            id,
            range,
            first,
            inbox,
        }
    }

    /// Returns the revision that this node has applied. A watch from the next revision sees every
    /// later change.
    pub fn revision(&self) -> Revision {
        self.0.state().revision
    }

    /// Delivers the revisions that `contents` has gained since the last call.
    pub(crate) fn dispatch(&self, contents: &Contents) {
        self.0.dispatch(contents);
    }

    /// Replaces the events of `revision` for the watches that read it from the history.
    pub(crate) fn replace_events(&self, revision: Revision, events: EventList) {
        self.0.replace_events(revision, events);
    }

    /// Frees the history before a snapshot is restored.
    pub(crate) fn suspend(&self) {
        self.0.suspend();
    }

    /// Switches to the history of a restored snapshot.
    pub(crate) fn reset(&self, contents: &Contents) {
        self.0.reset(contents);
    }
}

/// A watch on a key range, active until it is dropped.
#[derive(Debug)]
pub struct Watch {
    dispatcher: Arc<Dispatcher>,
    id: WatchId,
    range: KeyRange,
    /// The first revision to deliver.
    first: Revision,
    inbox: Arc<Inbox>,
}

/// A batch of changes that a [`Watch`] delivers.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Changes {
    /// The revision of the last change. To resume on another node, watch from the next revision.
    pub revision: Revision,
    /// The events of one or more complete revisions, in order. The revision of an event is the
    /// `mod_revision` of [`Event::now`].
    pub events: Vec<Event>,
}

impl Watch {
    /// Waits for the next changes. Cancel safe.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] if undelivered changes were compacted. Read the keys again, and watch
    /// from the revision after that read.
    pub async fn next(&mut self) -> Result<Changes, Refusal> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next changes. The poll-based form of [`next`](Self::next).
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Changes, Refusal>> {
        let unread = ready!(self.poll_unread(cx))?;
        let revision = unread.revision();
        let mut events: Vec<_> = unread.collect();
        if mutated("watch/revision-cut-short") {
            events.truncate(2);
        }
        Poll::Ready(Ok(Changes { revision, events }))
    }

    /// Polls for the next changes without copying their events. [`progress`](Self::progress) counts
    /// the returned changes as delivered.
    pub(crate) fn poll_unread(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<UnreadChanges, Refusal>> {
        self.inbox.waker.register(cx.waker());
        loop {
            let changed: Vec<_> = {
                let mut pending = lock(&self.inbox.pending);
                match pending.behind_from {
                    None if pending.queue.is_empty() => return Poll::Pending,
                    None => pending.queue.drain(..).collect(),
                    Some(first) => {
                        drop(pending);
                        ready!(self.read_history(first))?
                    }
                }
            };
            if changed.is_empty() {
                // This batch of the history had no match. Yield to other tasks before the next
                // batch.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let unread = self.select(&changed);
            if !unread.is_read() {
                return Poll::Ready(Ok(unread));
            }
        }
    }

    /// Returns the events of `changed` that the watch delivers.
    fn select(&self, changed: &[RevisionEvents]) -> UnreadChanges {
        let mut unread = UnreadChanges::default();
        for (revision, events) in changed {
            let mut is_early = *revision < self.first;
            is_early &= !mutated("watch/begins-at-once");
            if is_early {
                continue;
            }
            if mutated("watch/whole-revision-shown") {
                unread.push(*revision, events, &KeyRange::all());
            } else {
                unread.push(*revision, events, &self.range);
            }
        }
        unread
    }

    /// Returns the revision up to which all changes were delivered, or `None` while changes are
    /// pending.
    pub fn progress(&self) -> Option<Revision> {
        let state = self.dispatcher.state();
        let pending = lock(&self.inbox.pending);
        let mut is_done = pending.behind_from.is_none() && pending.queue.is_empty();
        if mutated("watch/progress-overtakes") {
            is_done = pending.behind_from.is_none();
        }
        if !is_done || state.revision < self.first.prev() {
            return None;
        }
        Some(state.revision)
    }

    /// Reads a batch of matching revisions from the history. Once the watch has caught up, the
    /// dispatcher queues further revisions for it. Is pending during a restore, whose end wakes
    /// every watch.
    fn read_history(&self, first: Revision) -> Poll<Result<Vec<RevisionEvents>, Refusal>> {
        let first = first.max(self.first);
        let state = self.dispatcher.state();
        if state.is_suspended {
            return Poll::Pending;
        }
        let changes = state.changes.clone();
        let mut index = state.changes_index.clone();
        let restores = state.restores;
        let newest = state.revision;
        // The watch has seen the revision before `first`.
        let gap_end = changes.end_of_gap(first.prev());
        let oldest = state.compacted;
        let compacted = oldest.max(gap_end.unwrap_or_default());
        drop(state);
        let mut is_gone = first < compacted;
        is_gone &= !mutated("watch/compaction-unnoticed");
        if mutated("watch/refused-at-the-compaction") {
            is_gone = first <= compacted;
        }
        if is_gone {
            return Poll::Ready(Err(Refusal::Compacted {
                asked: first,
                compacted,
            }));
        }
        let batch = index.read(&changes, oldest, &self.range, first.max(oldest));
        let read_upto = batch.next.map_or(newest, Revision::prev);
        // Hold the dispatcher's lock, so that no revision is lost between the history and the
        // queue.
        let mut state = self.dispatcher.state();
        if state.restores == restores {
            let compacted = state.compacted;
            for segment in batch.sorted {
                state.changes_index.insert(segment, compacted);
            }
        }
        let mut pending = lock(&self.inbox.pending);
        pending.behind_from = if read_upto < state.revision {
            Some(read_upto.next())
        } else {
            None
        };
        if mutated("watch/history-read-twice") {
            pending.behind_from = pending.behind_from.map(Revision::prev);
        }
        Poll::Ready(Ok(batch.found))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.dispatcher.remove(self.id, &self.range);
    }
}
