//! [`Watchers`]: the watchers of a stream, by ID.
//!
//! Watchers with the same options and start revision are coalesced, unless they accept fragments:
//! they share one [`Feed`], whose events are encoded once.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::task::{Context, Poll, ready};

use futures::StreamExt;
use futures::stream::SelectAll;
use quorate_coordination::{KeyRange, Revision, Watches};
use tokio::sync::OwnedSemaphorePermit;

use crate::services::watch::feed::{Feed, FeedHandle, FeedId, FeedUpdate, WatchOptions};

/// The watchers of a stream.
#[derive(Default)]
pub(super) struct Watchers {
    feeds: SelectAll<Feed>,
    groups: HashMap<FeedId, Group>,
    /// The newest feed for each set of options. Further watchers may join it.
    joinable: HashMap<WatchOptions, FeedId>,
    /// The feed of each active watcher, and its share of the member's memory budget.
    by_id: BTreeMap<i64, (FeedId, OwnedSemaphorePermit)>,
    next_feed: FeedId,
    /// The next automatic watcher ID. It never decreases, because a client may still receive events
    /// of an earlier watcher.
    next_id: i64,
}

/// The watchers that share a feed.
struct Group {
    options: WatchOptions,
    feed: FeedHandle,
    ids: BTreeSet<i64>,
    /// Whether the feed had no events since the last progress notification was due.
    is_idle: bool,
}

impl Watchers {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn contains(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Returns an unused watcher ID.
    pub(super) fn allocate_id(&mut self) -> i64 {
        while self.contains(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Adds a watcher that receives the changes from the revision `first` on. `id` must be unused.
    pub(super) fn add(
        &mut self,
        id: i64,
        options: WatchOptions,
        first: Revision,
        watches: &Watches,
        permit: OwnedSemaphorePermit,
    ) {
        let is_at_first = |group: &Group| group.feed.progress() == Some(first.prev());
        let feed = match self.joinable.get(&options).copied() {
            Some(feed) if self.groups.get(&feed).is_some_and(is_at_first) => feed,
            _ => self.begin_feed(options, first, watches),
        };
        if let Some(group) = self.groups.get_mut(&feed) {
            group.ids.insert(id);
        }
        self.by_id.insert(id, (feed, permit));
    }

    fn begin_feed(&mut self, options: WatchOptions, first: Revision, watches: &Watches) -> FeedId {
        let id = self.next_feed;
        self.next_feed += 1;
        let (feed, handle) = Feed::new(
            id,
            &options,
            watches.watch(options.range.clone(), Some(first)),
        );
        self.feeds.push(feed);
        // Fragmenting watchers are not coalesced, because clients expect the fragments for a
        // watcher consecutively.
        if !options.accepts_fragments {
            self.joinable.insert(options.clone(), id);
        }
        self.groups.insert(
            id,
            Group {
                options,
                feed: handle,
                ids: BTreeSet::new(),
                is_idle: false,
            },
        );
        id
    }

    /// Removes a watcher. Returns false if it did not exist.
    pub(super) fn remove(&mut self, id: i64) -> bool {
        let Some((feed, _)) = self.by_id.remove(&id) else {
            return false;
        };
        let is_last = self
            .groups
            .get_mut(&feed)
            .is_some_and(|group| group.ids.remove(&id) && group.ids.is_empty());
        if is_last
            && let Some(Group { options, .. }) = self.groups.remove(&feed)
            && self.joinable.get(&options) == Some(&feed)
        {
            self.joinable.remove(&options);
        }
        true
    }

    /// Returns the ID and the key range of each watcher.
    pub(super) fn ranges(&self) -> impl Iterator<Item = (i64, &KeyRange)> {
        self.by_id
            .iter()
            .filter_map(|(id, (feed, _))| Some((*id, &self.groups.get(feed)?.options.range)))
    }

    /// Polls for the next update of any feed.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<(FeedId, FeedUpdate)> {
        // Without feeds no waker is needed: only a client request can add a feed.
        let Some((feed, update)) = ready!(self.feeds.poll_next_unpin(cx)) else {
            return Poll::Pending;
        };
        if let Some(group) = self.groups.get_mut(&feed) {
            group.is_idle = false;
        }
        Poll::Ready((feed, update))
    }

    /// Returns the IDs of a feed's remaining watchers.
    pub(super) fn ids_of(&self, feed: FeedId) -> Vec<i64> {
        self.groups
            .get(&feed)
            .map_or_default(|group| group.ids.iter().copied().collect())
    }

    /// Returns the revision up to which all watchers have received all events. `None` without
    /// watchers, or while events are pending.
    pub(super) fn progress(&self) -> Option<Revision> {
        // `None` is the least value, so a single feed with pending events decides.
        self.groups
            .values()
            .map(|group| group.feed.progress())
            .min()
            .flatten()
    }

    /// Returns the ID and progress of each watcher that requested progress notifications and had no
    /// events since the last call.
    pub(super) fn take_idle(&mut self) -> Vec<(i64, Revision)> {
        let mut idle = Vec::new();
        for group in self
            .groups
            .values_mut()
            .filter(|group| group.options.progress_notify)
        {
            if std::mem::replace(&mut group.is_idle, true)
                && let Some(revision) = group.feed.progress()
            {
                idle.extend(group.ids.iter().map(|id| (*id, revision)));
            }
        }
        idle.sort_unstable();
        idle
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::task::noop_waker_ref;
    use quorate::machine::{Index, LogTime};
    use quorate::{ApplyContext, StateMachine};
    use quorate_coordination::{Command, Put, Store, Transaction};
    use tokio::sync::Semaphore;

    use super::*;
    use crate::wire::WatchCreateRequest;

    #[derive(Default)]
    struct Stream {
        store: Store,
        watchers: Watchers,
    }

    impl Stream {
        fn watch(&mut self, id: i64, first: u64, request: &WatchCreateRequest) {
            let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            let options = WatchOptions::new(KeyRange::key("a"), request);
            self.watchers
                .add(id, options, Revision(first), &self.store.watches(), permit);
        }

        fn put(&mut self) {
            let at = ApplyContext {
                index: Index(1),
                offset: 0,
                time: LogTime::ZERO,
            };
            self.store
                .apply(
                    at,
                    Command::Transaction(Transaction::new().then(Put::new("a", "1"))),
                )
                .unwrap();
        }

        /// Returns the watchers and the event revisions of each pending update.
        fn pending_updates(&mut self) -> BTreeSet<(Vec<i64>, Vec<u64>)> {
            let mut pending_updates = BTreeSet::new();
            let mut cx = Context::from_waker(noop_waker_ref());
            while let Poll::Ready((feed, FeedUpdate::Changes(_, responses))) =
                self.watchers.poll_next(&mut cx)
            {
                let events = responses.iter().flat_map(|response| &response.events);
                pending_updates.insert((
                    self.watchers.ids_of(feed),
                    events.map(|event| event.now.mod_revision.0).collect(),
                ));
            }
            pending_updates
        }
    }

    #[test]
    fn watchers_share_feed_only_with_same_options_and_position() {
        let mut stream = Stream::default();
        let plain = WatchCreateRequest::default();
        stream.watch(1, 2, &plain);
        stream.watch(2, 2, &plain);
        stream.watch(
            3,
            2,
            &WatchCreateRequest {
                prev_kv: true,
                ..plain.clone()
            },
        );
        stream.put();
        // The feed of watchers 1 and 2 has not delivered revision 2 yet, so watcher 4 cannot join
        // it.
        stream.watch(4, 3, &plain);
        stream.put();
        assert_eq!(
            stream.pending_updates(),
            [
                (vec![1, 2], vec![2, 3]),
                (vec![3], vec![2, 3]),
                (vec![4], vec![3])
            ]
            .into()
        );
        stream.watch(5, 4, &plain);
        stream.watch(6, 3, &plain);
        assert!(
            [1, 3].map(|id| stream.watchers.remove(id)) == [true; 2] && !stream.watchers.remove(1)
        );
        stream.put();
        assert_eq!(
            stream.pending_updates(),
            [
                (vec![2], vec![4]),
                (vec![4, 5], vec![4]),
                (vec![6], vec![3, 4])
            ]
            .into()
        );
    }

    #[test]
    fn large_revision_takes_several_polls_and_holds_back_progress() {
        let mut stream = Stream::default();
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let options = WatchOptions::new(KeyRange::all(), &WatchCreateRequest::default());
        let watches = stream.store.watches();
        stream
            .watchers
            .add(1, options, Revision(2), &watches, permit);
        let at = ApplyContext {
            index: Index(1),
            offset: 0,
            time: LogTime::ZERO,
        };
        let puts = (0..5_000).fold(Transaction::new(), |all, number| {
            all.then(Put::new(number.to_string(), ""))
        });
        stream
            .store
            .apply_with_limit(at, Command::Transaction(puts), usize::MAX)
            .unwrap();
        assert!(stream.pending_updates().is_empty());
        assert_eq!(stream.watchers.progress(), None);
        let updates: Vec<_> = (0..10).flat_map(|_| stream.pending_updates()).collect();
        assert_eq!(updates, [(vec![1], vec![2; 5_000])]);
        assert_eq!(stream.watchers.progress(), Some(Revision(2)));
    }

    #[test]
    fn feed_without_watchers_is_removed() {
        let mut stream = Stream::default();
        let plain = WatchCreateRequest::default();
        for id in [1, 2] {
            stream.watch(id, 2, &plain);
        }
        assert_eq!([1, 2].map(|id| stream.watchers.remove(id)), [true; 2]);
        stream.put();
        assert!(stream.pending_updates().is_empty());
        let Watchers {
            feeds,
            groups,
            joinable,
            ..
        } = stream.watchers;
        assert!(feeds.is_empty() && groups.is_empty() && joinable.is_empty());
    }
}
