//! [`Watches`]: follows changes. *Patterns of Distributed Systems*, "State Watch".

pub(crate) mod hub;
mod interests;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::contents::Contents;
use crate::event::Event;
use crate::key_range::KeyRange;
use crate::mutation::mutated;
use crate::refusal::Refusal;
use crate::revision::Revision;
use crate::watch::hub::{Changed, Hub, Inbox, lock};
use crate::watch::interests::WatchId;

/// How many revisions a watch that is behind reads at once.
const READ_MAX: usize = if cfg!(test) { 2 } else { 1000 };
/// How many it looks through at once. Then other tasks have a turn.
const SCANNED_MAX: usize = if cfg!(test) { 5 } else { 10_000 };

/// Follows the changes of a [`Store`](crate::Store), on the node that applies them. Get it from the store before a node takes that:
///
/// ```no_run
/// # async fn example() -> Result<(), quorate_coordination::Refusal> {
/// use quorate_coordination::{KeyRange, Store};
///
/// let store = Store::default();
/// let watches = store.watches();
/// // Node::builder("settings", 1, [1, 2, 3], store) ...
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
/// A watch sees every change of its keys once, in order, and all changes of a revision together. It may lag: it sees what its node has
/// applied. A slow one delays neither others nor writes, and takes no memory: it reads what it missed from the history.
#[derive(Clone, Default, Debug)]
pub struct Watches(Arc<Hub>);

impl Watches {
    /// Watches these keys: from this revision on, or without one for the changes that this node applies from now on.
    ///
    /// A node that has just started applies its log again. So read first, and watch from the revision after that of the answer.
    pub fn watch(&self, range: impl Into<KeyRange>, first: Option<Revision>) -> Watch {
        let range = range.into();
        let first = first.unwrap_or_else(|| self.0.state().revision.next());
        let (id, inbox) = self.0.register(&range, first);
        Watch { hub: self.0.clone(), id, range, first, inbox }
    }

    /// The revision that this node has reached. A watch from the next one on sees every later change.
    pub fn revision(&self) -> Revision {
        self.0.state().revision
    }

    pub(crate) fn follow(&self, contents: &Contents) {
        self.0.follow(contents);
    }

    pub(crate) fn reset(&self, contents: &Contents) {
        self.0.reset(contents);
    }
}

/// Follows some keys, until it is dropped.
#[derive(Debug)]
pub struct Watch {
    hub: Arc<Hub>,
    id: WatchId,
    range: KeyRange,
    /// Earlier changes are not shown.
    first: Revision,
    inbox: Arc<Inbox>,
}

/// Changes that a [`Watch`] saw.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Changes {
    /// The revision of the last one. To continue elsewhere, watch from the next one on.
    pub revision: Revision,
    /// The changes, in order: whole revisions, each with its number as `mod_revision` of [`Event::now`].
    pub events: Vec<Event>,
}

impl Watch {
    /// The next changes. Dropping the future loses none.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] if changes that it has not seen are gone. Then read the keys anew, and watch from the next revision on.
    pub async fn next(&mut self) -> Result<Changes, Refusal> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Like [`next`](Self::next), for futures of your own.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Changes, Refusal>> {
        self.inbox.waker.register(cx.waker());
        loop {
            let changed: Vec<_> = {
                let mut waiting = lock(&self.inbox.waiting);
                match waiting.behind_from {
                    None if waiting.queue.is_empty() => return Poll::Pending,
                    None => waiting.queue.drain(..).collect(),
                    Some(first) => {
                        drop(waiting);
                        self.read_history(first)?
                    }
                }
            };
            let Some((revision, _)) = changed.last() else {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            };
            let mut events = Vec::with_capacity(changed.len());
            for (_, all) in &changed {
                events.extend(all.iter().filter(|event| self.shows(event)).cloned());
            }
            if mutated("watch/revision-cut-short") {
                events.truncate(2);
            }
            if !events.is_empty() {
                return Poll::Ready(Ok(Changes { revision: *revision, events }));
            }
        }
    }

    fn shows(&self, event: &Event) -> bool {
        let mut has_begun = event.now.mod_revision >= self.first;
        has_begun |= mutated("watch/begins-at-once");
        let mut is_watched = self.range.contains(&event.now.key);
        is_watched |= mutated("watch/whole-revision-shown");
        has_begun && is_watched
    }

    /// The revision up to which this watch has seen everything. `None` while changes wait for it.
    pub fn progress(&self) -> Option<Revision> {
        let state = self.hub.state();
        let waiting = lock(&self.inbox.waiting);
        let mut is_done = waiting.behind_from.is_none() && waiting.queue.is_empty();
        if mutated("watch/progress-overtakes") {
            is_done = waiting.behind_from.is_none();
        }
        Some(state.revision).filter(|revision| is_done && *revision >= self.first.prev())
    }

    /// Reads some revisions that concern the watch. Once there are no more, the hub hands it the next ones.
    fn read_history(&self, first: Revision) -> Result<Vec<Changed>, Refusal> {
        let first = first.max(self.first);
        let (changes, newest, compacted) = {
            let state = self.hub.state();
            (state.changes.clone(), state.revision, state.compacted)
        };
        let mut is_gone = first < compacted;
        is_gone &= !mutated("watch/compaction-unnoticed");
        if mutated("watch/refused-at-the-compaction") {
            is_gone = first <= compacted;
        }
        if is_gone {
            return Err(Refusal::Compacted { asked: first, compacted });
        }
        let concerns = |events: &[Event]| events.iter().any(|event| self.range.contains(&event.now.key));
        let (mut found, mut read_upto) = (Vec::new(), newest);
        for (scanned, (revision, events)) in (1..).zip(changes.since(first)) {
            if concerns(events) {
                found.push((revision, events.clone()));
            }
            if found.len() == READ_MAX || scanned == SCANNED_MAX {
                read_upto = revision;
                break;
            }
        }
        // The hub is locked, so that nothing comes between the last revision read and the first one handed out.
        let state = self.hub.state();
        let mut waiting = lock(&self.inbox.waiting);
        waiting.behind_from = Some(read_upto.next()).filter(|_| read_upto < state.revision);
        if mutated("watch/history-read-twice") {
            waiting.behind_from = waiting.behind_from.map(Revision::prev);
        }
        Ok(found)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.hub.remove(self.id, &self.range);
    }
}
