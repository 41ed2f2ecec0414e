//! [`HistoryIndex`]: finds the revisions of the history that have changed a key range.
//!
//! The first watch that reads a [`Segment`] of the history sorts its events by key, and all further
//! watches search them. So writes pay nothing, and clients that reconnect together do not each scan
//! the history. An event takes 4 bytes, until it is compacted.

use std::sync::Arc;

use imbl::OrdMap;

use crate::event_list::EventList;
use crate::history::History;
use crate::key_range::KeyRange;
use crate::revision::Revision;
use crate::watch::dispatcher::RevisionEvents;

/// Maximum number of events in a segment, which bounds the time to sort it.
const SEGMENT_LEN_MAX: u16 = if cfg!(test) { 4 } else { 2048 };
/// Maximum number of matching revisions in a batch.
const READ_MAX: usize = if cfg!(test) { 2 } else { 1000 };
/// Number of visited events after which a batch ends, so that the watch yields to other tasks.
const VISITED_MAX: usize = if cfg!(test) { 12 } else { 10_000 };

/// The segments that watches have sorted, by their first revision. Cloning is cheap.
///
/// A segment has at most `LEN_MAX` events. It also ends at each multiple of `LEN_MAX` revisions, so
/// that its start does not depend on any watch. The index is valid for a history that has all
/// revisions of its segments.
#[derive(Clone, Default, Debug)]
pub(super) struct HistoryIndex<const LEN_MAX: u16 = SEGMENT_LEN_MAX>(
    OrdMap<Revision, Arc<Segment>>,
);

/// The events of consecutive revisions, sorted by key. The *offset* of a revision is the number of
/// stored revisions from `first` up to it.
#[derive(Debug)]
pub(super) struct Segment {
    first: Revision,
    /// The revision after the segment. It has events.
    end: Revision,
    /// For each event, the offset of its revision, and its index in that revision.
    sorted: Box<[(u16, u16)]>,
    /// The offsets of the revisions that exceed a segment. An [`EventList`] searches them itself.
    unsorted: Box<[u16]>,
}

/// A batch of the history that a watch has read.
#[derive(Default)]
pub(super) struct Batch {
    /// The revisions that have changed the range, in order.
    pub(super) found: Vec<RevisionEvents>,
    /// The first revision of the next batch, or `None` at the end of the history.
    pub(super) next: Option<Revision>,
    /// The segments that were sorted for this batch.
    pub(super) sorted: Vec<Arc<Segment>>,
    /// Number of events that were sorted or compared.
    pub(super) visited: usize,
}

impl<const LEN_MAX: u16> HistoryIndex<LEN_MAX> {
    /// Reads the next batch of the revisions from `first` on that have changed `range`. `history`
    /// is readable from the revision `compacted` on.
    pub(super) fn read(
        &mut self,
        history: &History,
        compacted: Revision,
        range: &KeyRange,
        first: Revision,
    ) -> Batch {
        let mut batch = Batch::default();
        let mut next = first;
        while batch.visited < VISITED_MAX {
            let previous = self.0.get_prev(&next).map(|(_, segment)| segment);
            if let Some(segment) = previous.filter(|segment| next < segment.end) {
                let found = segment.search(history, range, &mut batch.visited);
                if batch.extend(found.filter(|(revision, _)| *revision >= next)) {
                    return batch;
                }
                next = segment.end;
                continue;
            }
            let aligned = Revision(next.0 - next.0 % u64::from(LEN_MAX));
            let start = previous.map_or(compacted, |segment| segment.end);
            let start = start.max(compacted).max(aligned);
            let segment = Self::lags_far(history, next).then(|| self.sort(history, start));
            let Some(segment) = segment.flatten() else {
                // At most `LEN_MAX` revisions are left.
                let mut visited = 0;
                let rest = history.since(next).inspect(|_| visited += 1);
                batch.extend(rest.filter(|(_, events)| events.touches(range)));
                batch.visited += visited;
                return batch;
            };
            batch.visited += segment.sorted.len() + segment.unsorted.len();
            let segment = Arc::new(segment);
            self.0.insert(start, segment.clone());
            batch.sorted.push(segment);
        }
        batch.next = Some(next);
        batch
    }

    /// Returns whether the events from the revision `first` on exceed a segment.
    fn lags_far(history: &History, first: Revision) -> bool {
        let mut count = 0;
        history.since(first).any(|(_, events)| {
            count += events.len();
            count > LEN_MAX.into()
        })
    }

    /// Sorts the segment that starts at `first`. Returns `None` if the history ends within it.
    fn sort(&self, history: &History, first: Revision) -> Option<Segment> {
        let len_max = u64::from(LEN_MAX);
        let aligned = Revision((first.0 - first.0 % len_max).saturating_add(len_max));
        let following = self.0.get_next(&first).map(|(following, _)| *following);
        let end_min = following.map_or(aligned, |following| following.min(aligned));
        let mut keys = Vec::new();
        let mut unsorted = Vec::new();
        for (offset, (revision, events)) in (0..=LEN_MAX).zip(history.since(first)) {
            let is_sorted = events.len() <= LEN_MAX.into();
            let is_full = is_sorted && keys.len() + events.len() > LEN_MAX.into();
            if revision >= end_min || is_full {
                keys.sort_unstable();
                return Some(Segment {
                    first,
                    end: revision,
                    sorted: keys.iter().map(|(_, event)| *event).collect(),
                    unsorted: unsorted.into(),
                });
            }
            if is_sorted {
                let events = events.iter().zip(0..);
                keys.extend(events.map(|(event, at)| (&event.now.key[..], (offset, at))));
            } else {
                unsorted.push(offset);
            }
        }
        None
    }

    /// Adds a segment that a clone of this index has sorted, unless it has compacted revisions.
    pub(super) fn insert(&mut self, segment: Arc<Segment>, compacted: Revision) {
        if segment.first >= compacted {
            self.0.insert(segment.first, segment);
        }
    }

    /// Removes the segments that have revisions before `compacted`.
    pub(super) fn compact(&mut self, compacted: Revision) {
        while let Some(&(first, _)) = self.0.get_min()
            && first < compacted
        {
            self.0.remove(&first);
        }
    }
}

impl Segment {
    /// Returns the revisions that have changed `range`, in order, and counts the `visited` events.
    fn search<'a>(
        &self,
        history: &'a History,
        range: &KeyRange,
        visited: &mut usize,
    ) -> impl Iterator<Item = (Revision, &'a EventList)> + use<'a> {
        let before = history.count_before(self.first);
        let revision = move |offset: u16| history.get(before + usize::from(offset));
        let mut key = |&(offset, at): &(u16, u16)| {
            *visited += 1;
            &revision(offset).1[usize::from(at)].now.key
        };
        let below = self.sorted.partition_point(|it| *key(it) < range.start);
        let rest = &self.sorted[below..];
        let within = &rest[..rest.partition_point(|it| range.contains(key(it)))];
        *visited += self.unsorted.len();
        let unsorted = self.unsorted.iter().copied();
        let mut offsets: Vec<_> = unsorted
            .filter(|it| revision(*it).1.touches(range))
            .collect();
        offsets.extend(within.iter().map(|(offset, _)| offset));
        offsets.sort_unstable();
        offsets.dedup();
        offsets.into_iter().map(revision)
    }
}

impl Batch {
    /// Appends matching revisions. Returns true if the batch is full.
    fn extend<'a>(&mut self, found: impl Iterator<Item = (Revision, &'a EventList)>) -> bool {
        for (revision, events) in found {
            self.found.push((revision, events.clone()));
            if self.found.len() == READ_MAX {
                self.next = Some(revision.next());
                return true;
            }
        }
        false
    }
}
