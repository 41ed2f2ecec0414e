//! [`Events`]: access to the outbox of a state whose type may have none.

use std::fmt::{self, Debug};

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, Failure};
use quorate_node::DiskError;
use quorate_partitions::{Key, Partition, PartitionedOutbox};

use crate::instance::{Instance, encode, failure};

/// Maximum number of events that are read from an outbox.
const EVENTS_MAX: usize = 1 << 16;

/// An event without its type. Two events are equal if they have the same key and debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct Event {
    pub(crate) key: Key,
    pub(crate) text: String,
}

impl Event {
    /// Returns the `count_max` oldest events of `outbox`.
    pub(crate) fn pending_in<C, O: PartitionedOutbox<C, Event: Debug>>(
        outbox: &O,
        count_max: usize,
    ) -> Result<Pending, DiskError> {
        let erase = |(sequence, event): &(u64, O::Event)| {
            let key = O::event_key(event).as_ref().into();
            let text = format!("{event:?}");
            (*sequence, Self { key, text })
        };
        Ok(outbox.pending(count_max)?.iter().map(erase).collect())
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the event {} of key {}", self.text, self.key)
    }
}

/// Events with their sequence numbers, oldest first.
pub(crate) type Pending = Vec<(u64, Event)>;

/// The functions that read and acknowledge the events of `S`.
pub(crate) struct Events<S> {
    pending: fn(&S) -> Result<Pending, Failure>,
    acknowledgement: fn(u64) -> Result<Bytes, Failure>,
}

impl<S> Clone for Events<S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Events<S> {}

impl<S: Partition> Events<S> {
    /// Returns the functions of the state's outbox.
    pub(crate) fn of_outbox() -> Self
    where
        S: PartitionedOutbox<S::Command, Event: Debug>,
    {
        Self {
            pending: |state| Event::pending_in::<S::Command, S>(state, EVENTS_MAX).map_err(failure),
            acknowledgement: |sequence| encode(&S::acknowledge(sequence)),
        }
    }

    /// Returns functions that find no event.
    pub(crate) fn ignored() -> Self {
        Self {
            pending: |_| Ok(Pending::new()),
            acknowledgement: |_| Ok(Bytes::new()),
        }
    }

    pub(crate) fn pending(self, instance: &Instance<S>) -> Result<Pending, Failure> {
        (self.pending)(&instance.state)
    }

    /// Acknowledges and returns all events.
    pub(crate) fn take(
        self,
        instance: &mut Instance<S>,
        at: ApplyContext,
    ) -> Result<Pending, Failure> {
        let events = self.pending(instance)?;
        let Some((last, _)) = events.last() else {
            return Ok(events);
        };
        instance.apply(at, &(self.acknowledgement)(*last)?)?;
        match self.pending(instance)?.first() {
            Some((left, _)) if left <= last => Err(Failure(format!(
                "the command of `Outbox::acknowledge` has not removed event {left}"
            ))),
            _ => Ok(events),
        }
    }
}
