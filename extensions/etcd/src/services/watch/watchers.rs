//! [`Watchers`]: the watchers of 1 stream, by ID.
//!
//! Watchers with the same options and start revision are coalesced: they share 1 [`Feed`], whose events are encoded once.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::task::{Context, Poll, ready};

use coordination::{KeyRange, Revision, Watches};
use futures::StreamExt;
use futures::stream::SelectAll;
use tokio::sync::OwnedSemaphorePermit;

use crate::watch::feed::{Feed, FeedHandle, FeedId, Notice, Wish};

/// The watchers of 1 stream.
#[derive(Default)]
pub(super) struct Watchers {
    feeds: SelectAll<Feed>,
    groups: HashMap<FeedId, Group>,
    /// The newest feed for each set of options. Further watchers may join it.
    joinable: HashMap<Wish, FeedId>,
    /// The feed of each active watcher, and its share of the member's memory budget.
    by_id: BTreeMap<i64, (FeedId, OwnedSemaphorePermit)>,
    next_feed: FeedId,
    /// The next automatic watcher ID. It never decreases, because a client may still receive events of an earlier watcher.
    next_id: i64,
}

/// The watchers that share 1 feed.
struct Group {
    wish: Wish,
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
    pub(super) fn choose_id(&mut self) -> i64 {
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
        wish: Wish,
        first: Revision,
        watches: &Watches,
        room: OwnedSemaphorePermit,
    ) {
        let is_at_first = |group: &Group| group.feed.progress() == Some(first.prev());
        let joined = self.joinable.get(&wish).filter(|feed| self.groups.get(feed).is_some_and(is_at_first));
        let feed = joined.copied().unwrap_or_else(|| self.begin_feed(wish, first, watches));
        self.groups.entry(feed).and_modify(|group| group.ids.extend([id]));
        self.by_id.insert(id, (feed, room));
    }

    fn begin_feed(&mut self, wish: Wish, first: Revision, watches: &Watches) -> FeedId {
        let id = self.next_feed;
        self.next_feed += 1;
        let (feed, handle) = Feed::new(id, &wish, watches.watch(wish.range.clone(), Some(first)));
        self.feeds.push(feed);
        // Fragmenting watchers are not coalesced, because clients expect the fragments for 1 watcher consecutively.
        if !wish.accepts_fragments {
            self.joinable.insert(wish.clone(), id);
        }
        self.groups.insert(id, Group { wish, feed: handle, ids: BTreeSet::new(), is_idle: false });
        id
    }

    /// Removes a watcher. Returns false if it did not exist.
    pub(super) fn remove(&mut self, id: i64) -> bool {
        let Some((feed, _)) = self.by_id.remove(&id) else { return false };
        let is_last =
            self.groups.get_mut(&feed).is_some_and(|group| group.ids.remove(&id) && group.ids.is_empty());
        if is_last
            && let Some(Group { wish, .. }) = self.groups.remove(&feed)
            && self.joinable.get(&wish) == Some(&feed)
        {
            self.joinable.remove(&wish);
        }
        true
    }

    /// Returns the ID and the key range of each watcher.
    pub(super) fn ranges(&self) -> impl Iterator<Item = (i64, &KeyRange)> {
        self.by_id.iter().filter_map(|(id, (feed, _))| Some((*id, &self.groups.get(feed)?.wish.range)))
    }

    /// Polls for the next update of any feed.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<(FeedId, Notice)> {
        // Without feeds no waker is needed: only a client request can add a feed.
        let Some((feed, notice)) = ready!(self.feeds.poll_next_unpin(cx)) else { return Poll::Pending };
        self.groups.entry(feed).and_modify(|group| group.is_idle = false);
        Poll::Ready((feed, notice))
    }

    /// Returns the IDs of a feed's remaining watchers.
    pub(super) fn of(&self, feed: FeedId) -> Vec<i64> {
        self.groups.get(&feed).map(|group| group.ids.iter().copied().collect()).unwrap_or_default()
    }

    /// Returns the revision up to which all watchers have received all events. `None` without watchers, or while events are pending.
    pub(super) fn progress(&self) -> Option<Revision> {
        self.groups.values().map(|group| group.feed.progress()).min().flatten()
    }

    /// Returns the ID and progress of each watcher that requested progress notifications and had no events since the last call.
    pub(super) fn take_idle(&mut self) -> Vec<(i64, Revision)> {
        let mut idle = Vec::new();
        for group in self.groups.values_mut().filter(|group| group.wish.is_notified) {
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

    use coordination::{Command, Put, Store, Transaction};
    use futures::task::noop_waker_ref;
    use quorate::{ApplyContext, Index, LogTime, StateMachine};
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
            let room = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            let wish = Wish::of(KeyRange::key("a"), request);
            self.watchers.add(id, wish, Revision(first), &self.store.watches(), room);
        }

        fn put(&mut self) {
            let at = ApplyContext { index: Index(1), offset: 0, time: LogTime::ZERO };
            self.store.apply(at, Command::Transaction(Transaction::new().then(Put::new("a", "1")))).unwrap();
        }

        /// Returns the watchers and the event revisions of each pending update.
        fn shown(&mut self) -> BTreeSet<(Vec<i64>, Vec<u64>)> {
            let (mut shown, mut cx) = (BTreeSet::new(), Context::from_waker(noop_waker_ref()));
            while let Poll::Ready((feed, Notice::Changes(_, answers))) = self.watchers.poll_next(&mut cx) {
                let events = answers.iter().flat_map(|answer| &answer.events);
                shown
                    .insert((self.watchers.of(feed), events.map(|event| event.now.mod_revision.0).collect()));
            }
            shown
        }
    }

    #[test]
    fn watchers_share_a_feed_only_if_they_are_to_see_the_same() {
        let (mut stream, plain) = (Stream::default(), WatchCreateRequest::default());
        stream.watch(1, 2, &plain);
        stream.watch(2, 2, &plain);
        stream.watch(3, 2, &WatchCreateRequest { prev_kv: true, ..plain.clone() });
        stream.put();
        // The feed of watchers 1 and 2 has not delivered revision 2 yet, so watcher 4 cannot join it.
        stream.watch(4, 3, &plain);
        stream.put();
        assert_eq!(
            stream.shown(),
            [(vec![1, 2], vec![2, 3]), (vec![3], vec![2, 3]), (vec![4], vec![3])].into()
        );
        stream.watch(5, 4, &plain);
        stream.watch(6, 3, &plain);
        assert!([1, 3].map(|id| stream.watchers.remove(id)) == [true; 2] && !stream.watchers.remove(1));
        stream.put();
        assert_eq!(stream.shown(), [(vec![2], vec![4]), (vec![4, 5], vec![4]), (vec![6], vec![3, 4])].into());
    }

    #[test]
    fn a_feed_ends_with_its_last_watcher() {
        let (mut stream, plain) = (Stream::default(), WatchCreateRequest::default());
        for id in [1, 2] {
            stream.watch(id, 2, &plain);
        }
        assert_eq!([1, 2].map(|id| stream.watchers.remove(id)), [true; 2]);
        stream.put();
        assert!(stream.shown().is_empty());
        let Watchers { feeds, groups, joinable, .. } = stream.watchers;
        assert!(feeds.is_empty() && groups.is_empty() && joinable.is_empty());
    }
}
