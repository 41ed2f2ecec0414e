//! [`Feed`]: turns a watch on the store into responses for one or more watchers.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use consensus_api::internal::lock;
use coordination::{Event, KeyRange, Refusal, Revision, Watch};
use futures::future::{AbortHandle, Abortable, Pending, abortable, pending};
use futures::{FutureExt, Stream};

use crate::services::watch::batch::{ResponseBatch, event_bytes};
use crate::wire::WatchCreateRequest;
use crate::wire::watch_create_request::FilterType;

/// Maximum size of the events in a response, unless a single revision is larger.
const RESPONSE_BYTES: u64 = 1 << 20;
/// Maximum size of a fragment, for clients that accept fragments, unless a single event is larger.
const FRAGMENT_BYTES_MAX: u64 = 2 << 20;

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

    /// Drops the events and previous values that the client did not request.
    fn filter(&self, mut events: Vec<Event>) -> Vec<Event> {
        events.retain_mut(|event| {
            if !self.includes_previous {
                event.before = None;
            }
            if event.is_delete {
                !self.omits_deletes
            } else {
                !self.omits_puts
            }
        });
        events
    }
}

/// A stream of updates for the watchers that share the same options and position. It ends when its
/// [`FeedHandle`] is dropped.
pub(super) struct Feed {
    id: FeedId,
    options: WatchOptions,
    watch: Arc<Mutex<Watch>>,
    cancelled: Abortable<Pending<()>>,
}

/// Reports the progress of a [`Feed`], and ends the feed when dropped.
pub(super) struct FeedHandle {
    watch: Arc<Mutex<Watch>>,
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
        let watch = Arc::new(Mutex::new(watch));
        (
            Self {
                id,
                options: options.clone(),
                watch: watch.clone(),
                cancelled,
            },
            FeedHandle { watch, canceller },
        )
    }
}

impl FeedHandle {
    /// Returns the revision up to which the feed has delivered all events, or `None` while events
    /// are pending.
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
    type Item = (FeedId, FeedUpdate);

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.cancelled.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        let mut watch = lock(&this.watch);
        let update = match ready!(watch.poll_next(cx)) {
            Ok(changes) => {
                // Report the store's revision only if no changes are pending: a client may resume
                // after the last revision that it received.
                let revision = watch.progress().unwrap_or(changes.revision);
                let events = this.options.filter(changes.events);
                if events.is_empty() {
                    // Yield, so that a long history of filtered events does not starve other tasks.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                FeedUpdate::Changes(
                    revision,
                    split_into_responses(events, this.options.accepts_fragments),
                )
            }
            Err(Refusal::Compacted { compacted, .. }) => FeedUpdate::Compacted(compacted),
            Err(_) => return Poll::Ready(None),
        };
        Poll::Ready(Some((this.id, update)))
    }
}

/// Splits events into responses of bounded size. The events of a revision stay together, unless the
/// client accepts fragments.
fn split_into_responses(events: Vec<Event>, accepts_fragments: bool) -> Vec<ResponseBatch> {
    let mut last = ResponseBatch {
        events: Vec::with_capacity(events.len()),
        ..ResponseBatch::default()
    };
    let mut responses = Vec::new();
    for event in events {
        let bytes = event_bytes(&event);
        if let Some(before) = last.events.last() {
            let is_same_revision = before.now.mod_revision == event.now.mod_revision;
            let bytes_max = if is_same_revision {
                FRAGMENT_BYTES_MAX
            } else {
                RESPONSE_BYTES
            };
            if last.events_bytes + bytes > bytes_max && (accepts_fragments || !is_same_revision) {
                last.fields.fragment = is_same_revision;
                responses.push(std::mem::take(&mut last));
            }
        }
        last.events.push(event);
        last.events_bytes += bytes;
    }
    responses.push(last);
    responses
}

#[cfg(test)]
mod tests {
    use coordination::KeyValue;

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
