//! [`Export`]: the keys and their history, read out for a store of another kind.

use std::sync::Arc;

use crate::contents::Contents;
use crate::event::Event;
use crate::history::History;
use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::revision::Revision;

/// The changes that give some [`Contents`], in the order of their revisions: the last put of each key from before the compaction, without
/// its predecessor, and then every change since. An [`Import`](crate::Import) takes them back. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Export {
    /// The keys just before the oldest revision that can be read.
    oldest: Arc<[Arc<KeyValue>]>,
    oldest_taken: usize,
    history: History,
    /// The changes of the revision before `next`.
    events: Arc<[Event]>,
    events_taken: usize,
    next: Revision,
}

impl Contents {
    /// Reads out the keys and their history. It sorts the keys from before the compaction, so call it where nobody waits.
    pub fn export(&self) -> Export {
        let mut oldest = Vec::new();
        self.visit(&KeyRange::all(), self.compacted().prev(), |pair| oldest.push(pair.clone()));
        oldest.sort_by_key(|pair| pair.mod_revision);
        Export {
            oldest: oldest.into(),
            oldest_taken: 0,
            history: self.history().clone(),
            events: Arc::new([]),
            events_taken: 0,
            next: self.compacted(),
        }
    }
}

impl Export {
    /// How many keys it has sorted. Each takes 8 bytes; all else is shared with the contents.
    pub fn sorted_keys(&self) -> usize {
        self.oldest.len()
    }
}

impl Iterator for Export {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        if let Some(pair) = self.oldest.get(self.oldest_taken) {
            self.oldest_taken += 1;
            return Some(Event { now: pair.clone(), before: None, is_delete: false });
        }
        while self.events_taken == self.events.len() {
            let (revision, events) = self.history.since(self.next).next()?;
            (self.events, self.events_taken, self.next) = (events.clone(), 0, revision.next());
        }
        self.events_taken += 1;
        Some(self.events[self.events_taken - 1].clone())
    }
}
