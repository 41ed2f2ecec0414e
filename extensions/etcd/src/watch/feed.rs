//! [`Feed`]: the events of one or several watchers, as answers.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use coordination::{Event, KeyRange, Refusal, Revision, Watch};
use futures::future::{AbortHandle, Abortable, Pending, abortable, pending};
use futures::{FutureExt, Stream};

use crate::watch::answer::{Answer, event_bytes};
use crate::wire::WatchCreateRequest;
use crate::wire::watch_create_request::FilterType;

/// Events of one answer, in bytes, unless a single revision has more.
const ANSWER_BYTES: u64 = 1 << 20;
/// A client that accepts fragments gets none that is larger, unless a single event is.
const FRAGMENT_BYTES_MAX: u64 = 2 << 20;

/// Numbers the feeds of a stream. None is used again.
pub(super) type FeedId = u64;

/// What a client asks of a watcher, but for its first revision.
#[derive(Clone, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "as the client sent them")]
pub(super) struct Wish {
    pub(super) range: KeyRange,
    shows_previous: bool,
    hides_puts: bool,
    hides_deletes: bool,
    pub(super) accepts_fragments: bool,
    /// It gets an answer without events now and then, to know how far it is.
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

    /// What the client wants to see of these.
    fn shown(&self, mut events: Vec<Event>) -> Vec<Event> {
        events.retain_mut(|event| {
            event.before.take_if(|_| !self.shows_previous);
            if event.is_delete { !self.hides_deletes } else { !self.hides_puts }
        });
        events
    }
}

/// The events of one or several watchers. It ends once its handle is dropped.
pub(super) struct Feed {
    id: FeedId,
    wish: Wish,
    watch: Arc<Mutex<Watch>>,
    cancelled: Abortable<Pending<()>>,
}

/// Shows how far a [`Feed`] is, and ends it when dropped.
pub(super) struct FeedHandle {
    watch: Arc<Mutex<Watch>>,
    canceller: AbortHandle,
}

/// What a feed reports.
pub(super) enum Notice {
    /// These answers, which still lack a header and ids, show all changes up to the revision.
    Changes(Revision, Vec<Answer>),
    /// The changes that it is to show next are gone, because the store was compacted up to this revision. Its watchers have to end.
    Compacted(Revision),
}

/// Only the stream's own task locks it.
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
    /// Up to which revision the feed has shown everything; `None` while there is more to show.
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
                // The store's revision, unless more changes wait: a client may go on behind what it heard last.
                let revision = watch.progress().unwrap_or(changes.revision);
                let events = this.wish.shown(changes.events);
                if events.is_empty() {
                    // A long history of hidden events would hold up all others.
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

/// Puts events into answers of bounded size. Those of one revision stay together, unless the client accepts fragments.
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

    /// The revisions in each answer, and whether it continues.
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
