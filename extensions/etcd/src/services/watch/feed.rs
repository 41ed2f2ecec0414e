//! [`Feed`]: turns a watch on the store into responses for 1 or more watchers.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use coordination::{Event, KeyRange, Refusal, Revision, Watch};
use futures::future::{AbortHandle, Abortable, Pending, abortable, pending};
use futures::{FutureExt, Stream};

use crate::watch::answer::{Answer, event_bytes};
use crate::wire::WatchCreateRequest;
use crate::wire::watch_create_request::FilterType;

/// Maximum size of the events in 1 response, unless a single revision is larger.
const ANSWER_BYTES: u64 = 1 << 20;
/// Maximum size of a fragment, for clients that accept fragments, unless a single event is larger.
const FRAGMENT_BYTES_MAX: u64 = 2 << 20;

/// Identifies a feed within a stream. IDs are never reused.
pub(super) type FeedId = u64;

/// The parameters of a watcher, except for its start revision.
#[derive(Clone, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "as the client sent them")]
pub(super) struct Wish {
    pub(super) range: KeyRange,
    shows_previous: bool,
    hides_puts: bool,
    hides_deletes: bool,
    pub(super) accepts_fragments: bool,
    /// Whether the watcher gets periodic progress notifications while it has no events.
    pub(super) is_notified: bool,
}

impl Wish {
    pub(super) fn of(range: KeyRange, request: &WatchCreateRequest) -> Self {
        let hides = |filter: FilterType| request.filters.contains(&filter.into());
        Self {
            range,
            shows_previous: request.prev_kv,
            hides_puts: hides(FilterType::Noput),
            hides_deletes: hides(FilterType::Nodelete),
            accepts_fragments: request.fragment,
            is_notified: request.progress_notify,
        }
    }

    /// Drops the events and previous values that the client did not request.
    fn shown(&self, mut events: Vec<Event>) -> Vec<Event> {
        events.retain_mut(|event| {
            event.before.take_if(|_| !self.shows_previous);
            if event.is_delete { !self.hides_deletes } else { !self.hides_puts }
        });
        events
    }
}

/// A stream of updates for the watchers that share the same options and position. It ends when its [`FeedHandle`] is dropped.
pub(super) struct Feed {
    id: FeedId,
    wish: Wish,
    watch: Arc<Mutex<Watch>>,
    cancelled: Abortable<Pending<()>>,
}

/// Reports the progress of a [`Feed`], and ends the feed when dropped.
pub(super) struct FeedHandle {
    watch: Arc<Mutex<Watch>>,
    canceller: AbortHandle,
}

/// An item of a [`Feed`].
pub(super) enum Notice {
    /// Responses with all changes up to this revision. Their headers and watcher IDs are not set yet.
    Changes(Revision, Vec<Answer>),
    /// The next changes are lost, because the store was compacted up to this revision. The feed's watchers must be cancelled.
    Compacted(Revision),
}

/// Locks the watch. Only the stream's task calls this, so the lock is uncontended.
fn lock(watch: &Mutex<Watch>) -> MutexGuard<'_, Watch> {
    watch.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Feed {
    pub(super) fn new(id: FeedId, wish: &Wish, watch: Watch) -> (Self, FeedHandle) {
        let ((cancelled, canceller), watch) = (abortable(pending()), Arc::new(Mutex::new(watch)));
        (Self { id, wish: wish.clone(), watch: watch.clone(), cancelled }, FeedHandle { watch, canceller })
    }
}

impl FeedHandle {
    /// Returns the revision up to which the feed has delivered all events, or `None` while events are pending.
    pub(super) fn progress(&self) -> Option<Revision> {
        lock(&self.watch).progress()
    }
}

impl Drop for FeedHandle {
    fn drop(&mut self) {
        self.canceller.abort();
    }
}

impl Stream for Feed {
    type Item = (FeedId, Notice);

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.cancelled.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        let mut watch = lock(&this.watch);
        let notice = match ready!(watch.poll_next(cx)) {
            Ok(changes) => {
                // Report the store's revision only if no changes are pending: a client may resume after the last revision that it received.
                let revision = watch.progress().unwrap_or(changes.revision);
                let events = this.wish.shown(changes.events);
                if events.is_empty() {
                    // Yield, so that a long history of filtered events does not starve other tasks.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Notice::Changes(revision, packed(events, this.wish.accepts_fragments))
            }
            Err(Refusal::Compacted { compacted, .. }) => Notice::Compacted(compacted),
            Err(_) => return Poll::Ready(None),
        };
        Poll::Ready(Some((this.id, notice)))
    }
}

/// Splits events into responses of bounded size. The events of 1 revision stay together, unless the client accepts fragments.
fn packed(events: Vec<Event>, accepts_fragments: bool) -> Vec<Answer> {
    let mut last = Answer { events: Vec::with_capacity(events.len()), ..Answer::default() };
    let mut answers = Vec::new();
    for event in events {
        let bytes = event_bytes(&event);
        if let Some(before) = last.events.last() {
            let continues = before.now.mod_revision == event.now.mod_revision;
            let bytes_max = if continues { FRAGMENT_BYTES_MAX } else { ANSWER_BYTES };
            if last.events_bytes + bytes > bytes_max && (accepts_fragments || !continues) {
                last.fields.fragment = continues;
                answers.push(std::mem::take(&mut last));
            }
        }
        last.events.push(event);
        last.events_bytes += bytes;
    }
    answers.push(last);
    answers
}

#[cfg(test)]
mod tests {
    use coordination::KeyValue;

    use super::*;

    fn event(revision: u64, bytes: u64) -> Event {
        let value = vec![0; bytes as usize].into();
        let now = KeyValue { mod_revision: Revision(revision), value, ..KeyValue::default() };
        Event { now: now.into(), before: None, is_delete: false }
    }

    /// Returns the revisions of the events in each response, and its `fragment` flag.
    fn shape(answers: Vec<Answer>) -> Vec<(Vec<u64>, bool)> {
        let revisions =
            |answer: &Answer| answer.events.iter().map(|event| event.now.mod_revision.0).collect();
        answers.iter().map(|answer| (revisions(answer), answer.fields.fragment)).collect()
    }

    #[test]
    fn a_revision_is_never_parted_but_for_clients_that_accept_fragments() {
        let half = FRAGMENT_BYTES_MAX / 2;
        let events = || vec![event(2, 10), event(3, half), event(3, half), event(3, half), event(4, 10)];
        let whole = [(vec![2], false), (vec![3, 3, 3], false), (vec![4], false)];
        assert_eq!(shape(packed(events(), false)), whole);
        let parts = [(vec![2], false), (vec![3], true), (vec![3], true), (vec![3], false), (vec![4], false)];
        assert_eq!(shape(packed(events(), true)), parts);
        let small = vec![event(2, 10), event(2, 10), event(3, 10)];
        assert_eq!(shape(packed(small, true)), [(vec![2, 2, 3], false)]);
    }
}
