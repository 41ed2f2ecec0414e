//! [`EventQueue`]: virtual time, and the events that are scheduled in it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::Time;

/// The due time and the sequence number of a scheduled event. Events with the same due time run in
/// the order of scheduling.
pub(crate) type EventKey = (Duration, u64);

/// A queue of events ordered by due time. Virtual time advances only when an event is popped.
#[derive(Debug)]
pub(crate) struct EventQueue<E> {
    now: Duration,
    events: BTreeMap<EventKey, E>,
    last_sequence: u64,
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        Self {
            now: Duration::ZERO,
            events: BTreeMap::new(),
            last_sequence: 0,
        }
    }
}

impl<E> EventQueue<E> {
    /// Returns the virtual time since the start of the run.
    pub(crate) const fn elapsed(&self) -> Duration {
        self.now
    }

    /// Returns the virtual time as an instant. A run starts at [`Time::ZERO`].
    pub(crate) fn now(&self) -> Time {
        Time::ZERO + self.now
    }

    /// Returns a number that is greater than all sequence numbers so far.
    pub(crate) const fn next_sequence(&mut self) -> u64 {
        self.last_sequence += 1;
        self.last_sequence
    }

    /// Schedules an event for `due`, measured from the start of the run. A time in the past means
    /// now.
    pub(crate) fn schedule_at(&mut self, due: Duration, event: E) -> EventKey {
        let key = (due.max(self.now), self.next_sequence());
        self.events.insert(key, event);
        key
    }

    pub(crate) fn schedule_in(&mut self, delay: Duration, event: E) -> EventKey {
        self.schedule_at(self.now.saturating_add(delay), event)
    }

    pub(crate) fn cancel(&mut self, key: EventKey) -> Option<E> {
        self.events.remove(&key)
    }

    /// Removes the next event, and advances time to its due time.
    pub(crate) fn pop(&mut self) -> Option<(EventKey, E)> {
        let (key, event) = self.events.pop_first()?;
        self.now = key.0;
        Some((key, event))
    }

    /// Pops the next event if it is due by `end`. Advances time to `end` if no event is due by
    /// then.
    pub(crate) fn pop_until(&mut self, end: Duration) -> Option<(EventKey, E)> {
        if self
            .events
            .first_key_value()
            .is_some_and(|((due, _), _)| *due <= end)
        {
            return self.pop();
        }
        self.now = self.now.max(end);
        None
    }

    /// Cancels the events for which `keep` returns false.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&E) -> bool) {
        self.events.retain(|_, event| keep(event));
    }

    pub(crate) fn events_mut(&mut self) -> impl Iterator<Item = &mut E> {
        self.events.values_mut()
    }

    /// Removes and returns all events, so that the caller can drop them outside a lock.
    pub(crate) fn take_all(&mut self) -> BTreeMap<EventKey, E> {
        std::mem::take(&mut self.events)
    }
}
