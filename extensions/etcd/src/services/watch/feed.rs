//! [`Feed`]: turns a watch on the store into responses for one or more watchers.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use futures::future::{AbortHandle, Abortable, Pending, abortable, pending};
use futures::{FutureExt, Stream};
use quorate_coordination::internal::{UnreadChanges, poll_unread};
use quorate_coordination::{Event, KeyRange, Refusal, Revision, Watch};
use quorate_lock::lock;

use crate::services::watch::batch::{ResponseBatch, event_bytes};
use crate::wire::WatchCreateRequest;
use crate::wire::watch_create_request::FilterType;

/// Maximum size of the events in a response, unless a single revision is larger.
const RESPONSE_BYTES: u64 = 1 << 20;
/// Maximum size of a fragment, for clients that accept fragments, unless a single event is larger.
const FRAGMENT_BYTES_MAX: u64 = 2 << 20;
/// Maximum number of events that a feed converts in one poll. The node runs on the same thread, and
/// a large delete must not delay its heartbeats.
const EVENTS_PER_POLL_MAX: usize = 1000;

/// Identifies a feed within a stream. IDs are never reused.
pub(super) type FeedId = u64;

/// The parameters of a watcher, except for its start revision.
#[derive(Clone, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "as the client sent them")]
pub(super) struct WatchOptions {
    pub(super) range: KeyRange,
    includes_previous: bool,
    omits_puts: bool,
    omits_deletes: bool,
    pub(super) accepts_fragments: bool,
    /// Whether the watcher gets periodic progress notifications while it has no events.
    pub(super) progress_notify: bool,
}

impl WatchOptions {
    pub(super) fn new(range: KeyRange, request: &WatchCreateRequest) -> Self {
        let omits = |filter: FilterType| request.filters.contains(&filter.into());
        Self {
            range,
            includes_previous: request.prev_kv,
            omits_puts: omits(FilterType::Noput),
            omits_deletes: omits(FilterType::Nodelete),
            accepts_fragments: request.fragment,
            progress_notify: request.progress_notify,
        }
    }

    /// Returns `event` as the client has requested it, or `None` if the client omits its kind.
    fn filter(&self, mut event: Event) -> Option<Event> {
        if !self.includes_previous {
            event.before = None;
        }
        let is_omitted = if event.is_delete {
            self.omits_deletes
        } else {
            self.omits_puts
        };
        (!is_omitted).then_some(event)
    }
}

/// The watch of a feed, with the changes that the feed has taken from the watch but not yielded.
struct Source {
    watch: Watch,
    conversion: Option<Conversion>,
}

/// The conversion of a batch of changes into responses, which may take several polls.
struct Conversion {
    /// The revision that the responses report.
    revision: Revision,
    unread: UnreadChanges,
    responses: Vec<ResponseBatch>,
}

/// A stream of updates for the watchers that share the same options and position. It ends when its
/// [`FeedHandle`] is dropped.
pub(super) struct Feed {
    id: FeedId,
    options: WatchOptions,
    source: Arc<Mutex<Source>>,
    cancelled: Abortable<Pending<()>>,
}

/// Reports the progress of a [`Feed`], and ends the feed when dropped.
pub(super) struct FeedHandle {
    source: Arc<Mutex<Source>>,
    canceller: AbortHandle,
}

/// An item of a [`Feed`].
pub(super) enum FeedUpdate {
    /// Responses with all changes up to this revision. Their headers and watcher IDs are not set
    /// yet.
    Changes(Revision, Vec<ResponseBatch>),
    /// The next changes are lost, because the store was compacted up to this revision. The feed's
    /// watchers must be cancelled.
    Compacted(Revision),
}

impl Feed {
    pub(super) fn new(id: FeedId, options: &WatchOptions, watch: Watch) -> (Self, FeedHandle) {
        let (cancelled, canceller) = abortable(pending());
        let source = Arc::new(Mutex::new(Source {
            watch,
            conversion: None,
        }));
        (
            Self {
                id,
                options: options.clone(),
                source: source.clone(),
                cancelled,
            },
            FeedHandle { source, canceller },
        )
    }
}

impl FeedHandle {
    /// Returns the revision up to which the feed has delivered all events, or `None` while events
    /// are pending.
    pub(super) fn progress(&self) -> Option<Revision> {
        let source = lock(&self.source);
        if source.conversion.is_some() {
            return None;
        }
        source.watch.progress()
    }
}

impl Drop for FeedHandle {
    fn drop(&mut self) {
        self.canceller.abort();
    }
}

impl Stream for Feed {
    type Item = (FeedId, FeedUpdate);

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.cancelled.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        let mut source = lock(&this.source);
        let mut conversion = match source.conversion.take() {
            Some(conversion) => conversion,
            None => match ready!(poll_unread(&mut source.watch, cx)) {
                Ok(unread) => Conversion {
                    // Report the store's revision only if no changes are pending: a client may
                    // resume after the last revision that it received.
                    revision: source.watch.progress().unwrap_or(unread.revision()),
                    unread,
                    responses: Vec::new(),
                },
                Err(Refusal::Compacted { compacted, .. }) => {
                    return Poll::Ready(Some((this.id, FeedUpdate::Compacted(compacted))));
                }
                Err(_) => return Poll::Ready(None),
            },
        };
        let events = conversion.unread.by_ref().take(EVENTS_PER_POLL_MAX);
        for event in events.filter_map(|event| this.options.filter(event)) {
            push_event(
                &mut conversion.responses,
                event,
                this.options.accepts_fragments,
            );
        }
        if !conversion.unread.is_read() {
            source.conversion = Some(conversion);
        } else if !conversion.responses.is_empty() {
            let update = FeedUpdate::Changes(conversion.revision, conversion.responses);
            return Poll::Ready(Some((this.id, update)));
        }
        // Yield, so that neither a large revision nor a long history of filtered events starves
        // other tasks.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Appends an event to responses of bounded size. The events of a revision stay together, unless
/// the client accepts fragments.
fn push_event(responses: &mut Vec<ResponseBatch>, event: Event, accepts_fragments: bool) {
    let bytes = event_bytes(&event);
    if let Some(last) = responses.last_mut()
        && let Some(before) = last.events.last()
    {
        let is_same_revision = before.now.mod_revision == event.now.mod_revision;
        let bytes_max = if is_same_revision {
            FRAGMENT_BYTES_MAX
        } else {
            RESPONSE_BYTES
        };
        if last.events_bytes + bytes <= bytes_max || (is_same_revision && !accepts_fragments) {
            last.events.push(event);
            last.events_bytes += bytes;
            return;
        }
        last.fields.fragment = is_same_revision;
    }
    responses.push(ResponseBatch {
        events: vec![event],
        events_bytes: bytes,
        ..ResponseBatch::default()
    });
}

#[cfg(test)]
mod tests {
    use quorate_coordination::KeyValue;

    use super::*;

    fn event(revision: u64, bytes: u64) -> Event {
        let value = vec![0; bytes as usize].into();
        let now = KeyValue {
            mod_revision: Revision(revision),
            value,
            ..KeyValue::default()
        };
        Event {
            now: now.into(),
            before: None,
            is_delete: false,
        }
    }

    fn split_into_responses(events: Vec<Event>, accepts_fragments: bool) -> Vec<ResponseBatch> {
        let mut responses = Vec::new();
        for event in events {
            push_event(&mut responses, event, accepts_fragments);
        }
        responses
    }

    /// Returns the revisions of the events in each response, and its `fragment` flag.
    fn shape(responses: Vec<ResponseBatch>) -> Vec<(Vec<u64>, bool)> {
        let revisions = |response: &ResponseBatch| {
            response
                .events
                .iter()
                .map(|event| event.now.mod_revision.0)
                .collect()
        };
        responses
            .iter()
            .map(|response| (revisions(response), response.fields.fragment))
            .collect()
    }

    #[test]
    fn revision_is_split_only_if_client_accepts_fragments() {
        let half = FRAGMENT_BYTES_MAX / 2;
        let events = || {
            vec![
                event(2, 10),
                event(3, half),
                event(3, half),
                event(3, half),
                event(4, 10),
            ]
        };
        let whole = [(vec![2], false), (vec![3, 3, 3], false), (vec![4], false)];
        assert_eq!(shape(split_into_responses(events(), false)), whole);
        let parts = [
            (vec![2], false),
            (vec![3], true),
            (vec![3], true),
            (vec![3], false),
            (vec![4], false),
        ];
        assert_eq!(shape(split_into_responses(events(), true)), parts);
        let small = vec![event(2, 10), event(2, 10), event(3, 10)];
        assert_eq!(
            shape(split_into_responses(small, true)),
            [(vec![2, 2, 3], false)]
        );
    }
}
