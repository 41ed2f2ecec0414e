//! [`EventList`]: the events of one revision, searchable by key.
//!
//! A *run* is a sequence of consecutive events in key order. A delete creates a single run, so a
//! revision has at most as many runs as its request had operations.

use std::iter::from_fn;
use std::ops::{Deref, Range};
use std::sync::Arc;

use crate::event::Event;
use crate::key_range::KeyRange;

/// Number of events from which a list is long, and records its runs.
const LONG_LEN_MIN: usize = if cfg!(test) { 2 } else { 256 };

/// The events of a revision, in the order of execution. Cloning is cheap.
///
/// A watch finds its events by binary search, so a large delete costs a watch only the events that
/// the watch delivers.
#[derive(Clone, Default, Debug)]
pub(crate) struct EventList {
    events: Arc<[Event]>,
    /// The length of each run. A short list has `None`, and each of its events counts as a run. The
    /// pointer is thin, because the history stores it for every revision.
    run_lengths: Option<Arc<Vec<usize>>>,
}

impl From<Vec<Event>> for EventList {
    fn from(events: Vec<Event>) -> Self {
        let run_lengths = (events.len() >= LONG_LEN_MIN).then(|| {
            let runs = events.chunk_by(|event, next| event.now.key <= next.now.key);
            Arc::new(runs.map(<[Event]>::len).collect::<Vec<_>>())
        });
        Self {
            events: events.into(),
            run_lengths,
        }
    }
}

impl Deref for EventList {
    type Target = [Event];

    fn deref(&self) -> &[Event] {
        &self.events
    }
}

impl EventList {
    /// Returns true if the list is so long that it should not be freed under a lock.
    pub(crate) const fn is_long(&self) -> bool {
        self.run_lengths.is_some()
    }

    /// Returns the number of runs that a search visits.
    pub(crate) fn run_count(&self) -> usize {
        self.run_lengths
            .as_ref()
            .map_or(self.events.len(), |lengths| lengths.len())
    }

    /// Returns true if any event has a key in `range`.
    pub(crate) fn touches(&self, range: &KeyRange) -> bool {
        self.positions(range).next().is_some()
    }

    /// Returns the positions of the events whose keys are in `range`, as non-empty ranges in
    /// ascending order.
    pub(crate) fn positions(&self, range: &KeyRange) -> impl Iterator<Item = Range<usize>> {
        let mut lengths = self.run_lengths.iter().flat_map(|lengths| lengths.iter());
        let mut run_start = 0;
        let in_each_run = from_fn(move || {
            let length = lengths.next().copied().unwrap_or(1);
            let run = self.events.get(run_start..run_start + length)?;
            let below = run.partition_point(|event| event.now.key < range.start);
            let within = run[below..].partition_point(|event| range.contains(&event.now.key));
            let first = run_start + below;
            run_start += length;
            Some(first..first + within)
        });
        in_each_run.filter(|positions| !positions.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::key_value::KeyValue;

    fn event(key: &str) -> Event {
        let now = KeyValue {
            key: key.to_owned().into(),
            ..KeyValue::default()
        };
        Event {
            now: now.into(),
            before: None,
            is_delete: true,
        }
    }

    proptest! {
        #[test]
        fn positions_match_a_scan(
            keys in vec("[a-c]{1,2}", 0..12),
            start in "[a-c]{0,2}",
            end in "[a-c]{1,2}",
        ) {
            let list = EventList::from(keys.iter().map(|key| event(key)).collect::<Vec<_>>());
            for range in [
                KeyRange::key(start.clone()),
                KeyRange::prefix(start.clone()),
                KeyRange::between(start, end),
            ] {
                let scanned = (0..keys.len()).filter(|at| range.contains(keys[*at].as_bytes()));
                let found = list.positions(&range).flatten().collect::<Vec<_>>();
                prop_assert_eq!(found, scanned.collect::<Vec<_>>());
            }
        }
    }
}
