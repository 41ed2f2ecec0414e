//! [`Watcher`]: one watcher of a stream.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use coordination::{Event, KeyRange, Refusal, Revision, Watch};
use futures::future::{AbortHandle, Abortable, Pending, abortable, pending};
use futures::{FutureExt, Stream};
use tokio::sync::OwnedSemaphorePermit;

use crate::watch::answer::{Answer, event_bytes};
use crate::wire::watch_create_request::FilterType;
use crate::wire::{WatchCreateRequest, WatchResponse};

/// Events of one answer, in bytes, unless a single revision has more.
const ANSWER_BYTES: u64 = 1 << 20;
/// A client that accepts fragments gets none that is larger, unless a single event is.
const FRAGMENT_BYTES_MAX: u64 = 2 << 20;

/// One watcher of a stream. It is a stream itself, which ends once the watcher was cancelled.
#[expect(clippy::struct_excessive_bools, reason = "most are wishes of the client, as it sent them")]
pub(super) struct Watcher {
    pub(super) id: i64,
    pub(super) range: KeyRange,
    /// `None` once its changes are gone.
    watch: Option<Watch>,
    /// Resolves once it was cancelled.
    cancelled: Abortable<Pending<()>>,
    shows_previous: bool,
    hides_puts: bool,
    hides_deletes: bool,
    accepts_fragments: bool,
    /// It gets an answer without events now and then, to know how far it is.
    pub(super) is_notified: bool,
    /// It had no events since the last such answer was due.
    pub(super) is_idle: bool,
    _room: OwnedSemaphorePermit,
}

/// What a watcher has to say.
pub(super) enum Notice {
    /// These answers, which still lack a header, show all changes up to the revision.
    Changes(Revision, Vec<Answer>),
    /// The changes that it is to show next are gone, because the store was compacted up to this revision. The watcher has ended.
    Compacted(Revision),
}

impl Watcher {
    /// A watcher, and what cancels it.
    pub(super) fn new(
        id: i64,
        range: KeyRange,
        watch: Watch,
        request: &WatchCreateRequest,
        room: OwnedSemaphorePermit,
    ) -> (Self, AbortHandle) {
        let (cancelled, canceller) = abortable(pending());
        let hides = |filter: FilterType| request.filters.contains(&filter.into());
        let watcher = Self {
            id,
            range,
            watch: Some(watch),
            cancelled,
            shows_previous: request.prev_kv,
            hides_puts: hides(FilterType::Noput),
            hides_deletes: hides(FilterType::Nodelete),
            accepts_fragments: request.fragment,
            is_notified: request.progress_notify,
            is_idle: false,
            _room: room,
        };
        (watcher, canceller)
    }

    /// Whether its client still hears of it. If not, its id may be another one's already.
    pub(super) fn is_live(&self) -> bool {
        self.watch.is_some() && !self.cancelled.is_aborted()
    }

    /// Up to which revision its client has seen everything; `None` while there is more to show. A cancelled one holds nobody up.
    pub(super) fn progress(&self) -> Option<Revision> {
        self.watch.as_ref().filter(|_| self.is_live()).map_or(Some(Revision(u64::MAX)), Watch::progress)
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

impl Stream for Watcher {
    type Item = (i64, Notice);

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let Some(watch) = &mut this.watch else { return Poll::Ready(None) };
        if this.cancelled.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        let notice = match ready!(watch.poll_next(cx)) {
            Ok(changes) => {
                // The store's revision, unless more changes wait: a client may go on behind what it heard last.
                let revision = watch.progress().unwrap_or(changes.revision);
                let events = this.shown(changes.events);
                if events.is_empty() {
                    // A long history of hidden events would hold up all others.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                this.is_idle = false;
                Notice::Changes(revision, packed(this.id, events, this.accepts_fragments))
            }
            Err(refusal) => {
                this.watch = None;
                let Refusal::Compacted { compacted, .. } = refusal else { return Poll::Ready(None) };
                Notice::Compacted(compacted)
            }
        };
        Poll::Ready(Some((this.id, notice)))
    }
}

/// Puts events into answers of bounded size. Those of one revision stay together, unless the client accepts fragments.
fn packed(watch_id: i64, events: Vec<Event>, accepts_fragments: bool) -> Vec<Answer> {
    let fields = || WatchResponse { watch_id, ..WatchResponse::default() };
    let mut last = Answer { fields: fields(), events: Vec::with_capacity(events.len()), events_bytes: 0 };
    let mut answers = Vec::new();
    for event in events {
        let bytes = event_bytes(&event);
        if let Some(before) = last.events.last() {
            let continues = before.now.mod_revision == event.now.mod_revision;
            let bytes_max = if continues { FRAGMENT_BYTES_MAX } else { ANSWER_BYTES };
            if last.events_bytes + bytes > bytes_max && (accepts_fragments || !continues) {
                last.fields.fragment = continues;
                answers.push(std::mem::replace(&mut last, fields().into()));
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
        assert_eq!(shape(packed(0, events(), false)), whole);
        let parts = [(vec![2], false), (vec![3], true), (vec![3], true), (vec![3], false), (vec![4], false)];
        assert_eq!(shape(packed(0, events(), true)), parts);
        let small = vec![event(2, 10), event(2, 10), event(3, 10)];
        assert_eq!(shape(packed(0, small, true)), [(vec![2, 2, 3], false)]);
    }
}
