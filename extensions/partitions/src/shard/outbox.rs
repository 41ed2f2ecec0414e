//! Reads the events that a shard must deliver.

use quorate_consensus_api::{ClusterId, Failure, Index};
use quorate_node::internal::PendingEvents;

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::partitioned_outbox::PartitionedOutbox;
use crate::shard::events::{Numbers, numbers_of};
use crate::shard::request::Reply;
use crate::shard::transfer::Progress;
use crate::shard::{Shard, Storage};
use crate::span::Span;

/// A read of a shard's outbox.
pub(crate) enum OutboxRead<E> {
    /// The shard serves no keys, so it delivers nothing.
    NotServed,
    /// A split or an import has overlapped the read.
    Outdated,
    Read {
        /// The value that an acknowledgement of these events must name.
        epoch: u64,
        oldest: Option<u64>,
        /// The events up to the first event that a split is moving.
        pending: PendingEvents<E>,
    },
}

impl<S: Partition> Shard<S> {
    /// Returns the numbers of the received events, if the shard waits for them.
    pub(super) fn unbounded_numbers(&self) -> Result<Option<Numbers>, Failure> {
        let awaits = self.metadata.awaits_bound();
        awaits.then(|| numbers_of(&self.state)).transpose()
    }

    /// Returns the numbers of the events whose keys are in `span`.
    pub(crate) fn numbers_in(&self, span: &Span) -> Result<Numbers, Failure>
    where
        S: PartitionedOutbox<S::Command>,
    {
        // A database may allocate for the limit, so it grows only as far as necessary.
        let mut count_max = 256;
        loop {
            let all = self.state.pending(count_max);
            let all = all.map_err(|error| Failure::with_sources(&*error))?;
            if all.len() < count_max {
                let mut within = all
                    .iter()
                    .filter(|(_, event)| span.contains(S::event_key(event).as_ref()));
                let first = within.next();
                let ends = first.zip(within.next_back().or(first));
                return Ok(ends.map(|((first, _), (last, _))| *first..=*last));
            }
            count_max = count_max.saturating_mul(4);
        }
    }

    /// Reads up to `count_max` of the oldest events. `own` is the ID of this group.
    pub(crate) fn read_outbox(
        &self,
        count_max: usize,
        own: Option<ClusterId>,
    ) -> Result<OutboxRead<S::Event>, String>
    where
        S: PartitionedOutbox<S::Command>,
    {
        let Some(span) = self.metadata.served() else {
            return Ok(OutboxRead::NotServed);
        };
        let all = self.state.pending(count_max);
        let all = all.map_err(|error| error.to_string())?;
        if !self.is_current() {
            return Ok(OutboxRead::Outdated);
        }
        let oldest = all.first().map(|(sequence, _)| *sequence);
        let record = &self.metadata.events;
        let mut is_reused = oldest.is_some_and(|it| it <= record.floor);
        is_reused &= !mutated("shard/reused-number-accepted");
        // An acknowledgement would delete this event, and another event may have its idempotency key.
        if is_reused && let Some(oldest) = oldest {
            let floor = record.floor;
            return Err(format!(
                "event {oldest} uses a number again; keep the outbox's counter, raise it when a page is applied, and give this event a number above {floor}"
            ));
        }
        let is_moving = self.metadata.outgoing.is_some();
        let select = |(sequence, event)| {
            let (mut is_served, is_copied) = {
                let key = S::event_key(&event);
                (
                    span.contains(key.as_ref()),
                    record.is_copied(sequence, key.as_ref()),
                )
            };
            is_served |= mutated("shard/any-event-delivered");
            match self.storage {
                _ if is_served => Some((sequence, Some(event))),
                Storage::Memory(_) if is_copied => Some((sequence, None)),
                Storage::Disk(_) if is_moving => {
                    if mutated("shard/sealed-event-acknowledged") {
                        return Some((sequence, None));
                    }
                    // An acknowledgement would delete the event before it is copied.
                    None
                }
                // The event has the wrong key, or a split has left it here. No other group has it.
                _ => Some((sequence, Some(event))),
            }
        };
        Ok(OutboxRead::Read {
            epoch: self.metadata.outbox_epoch(),
            oldest,
            pending: PendingEvents {
                events: all.into_iter().map_while(select).collect(),
                origins: record.origins_with(own),
            },
        })
    }
}

/// Returns the fencing token in the reply to an acknowledgement, unless the shard has refused it.
pub(crate) const fn token_of<T>(reply: &Reply<T>) -> Option<Index> {
    match reply {
        Reply::Step(Progress::Acknowledged(index)) => Some(*index),
        _ => None,
    }
}
