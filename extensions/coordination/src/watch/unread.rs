//! [`UnreadChanges`]: a batch of changes whose events are copied on demand.

use std::collections::VecDeque;
use std::ops::Range;

use crate::event::Event;
use crate::event_list::EventList;
use crate::key_range::KeyRange;
use crate::revision::Revision;

/// An iterator over the events of one or more complete revisions, in order. A server reads a large
/// delete in steps, and runs other tasks in between.
#[derive(Default, Debug)]
pub struct UnreadChanges {
    revision: Revision,
    /// The positions of the remaining events in their lists. No range is empty.
    remaining: VecDeque<(EventList, Range<usize>)>,
}

impl UnreadChanges {
    /// Returns the revision of the last change.
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns true if no event is left.
    pub fn is_read(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Appends the events of `revision` whose keys are in `range`.
    pub(super) fn push(&mut self, revision: Revision, events: &EventList, range: &KeyRange) {
        self.revision = revision;
        for positions in events.positions(range) {
            self.remaining.push_back((events.clone(), positions));
        }
    }
}

impl Iterator for UnreadChanges {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        let (events, positions) = self.remaining.front_mut()?;
        let event = events.get(positions.start).cloned();
        positions.start += 1;
        if positions.start == positions.end {
            self.remaining.pop_front();
        }
        event
    }
}
