//! [`Export`]: reads out the keys and their history, for migration to another kind of store.

use std::sync::Arc;

use crate::contents::Contents;
use crate::event::Event;
use crate::event_list::EventList;
use crate::history::History;
use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::revision::Revision;

/// An iterator over the events that rebuild a [`Contents`], in revision order. Yields the last put
/// of each key from before the compaction, without a previous value, and then every later event. An
/// [`Import`](crate::Import) accepts these events. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Export {
    /// The keys as of the revision before the compaction revision, sorted by `mod_revision`.
    oldest: Arc<[Arc<KeyValue>]>,
    /// The number of keys in `oldest` that were yielded.
    oldest_taken: usize,
    history: History,
    /// The events of the revision before `next`.
    events: EventList,
    /// The number of `events` that were yielded.
    events_taken: usize,
    /// The next revision to read from `history`.
    next: Revision,
}

impl Contents {
    /// Exports the keys and their history. Sorts all keys from before the compaction, so call it
    /// off the latency-critical path.
    pub fn export(&self) -> Export {
        let mut oldest = Vec::new();
        self.visit(&KeyRange::all(), self.compacted().prev(), |pair| {
            oldest.push(pair.clone());
        });
        oldest.sort_by_key(|pair| pair.mod_revision);
        Export {
            oldest: oldest.into(),
            oldest_taken: 0,
            history: self.history().clone(),
            events: EventList::default(),
            events_taken: 0,
            next: self.compacted(),
        }
    }
}

impl Export {
    /// Returns the number of keys that the export has sorted. Each key takes 8 bytes. All other
    /// data is shared with the contents.
    pub fn sorted_keys(&self) -> usize {
        self.oldest.len()
    }
}

impl Iterator for Export {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        if let Some(pair) = self.oldest.get(self.oldest_taken) {
            self.oldest_taken += 1;
            return Some(Event {
                now: pair.clone(),
                before: None,
                is_delete: false,
            });
        }
        while self.events_taken == self.events.len() {
            let (revision, events) = self.history.since(self.next).next()?;
            self.events = events.clone();
            self.events_taken = 0;
            self.next = revision.next();
        }
        self.events_taken += 1;
        Some(self.events[self.events_taken - 1].clone())
    }
}
