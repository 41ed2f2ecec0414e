//! [`Events`]: what a shard records about the events in the user's outbox.
//!
//! The idempotency key of an event is the cluster ID of the group that has created it (its
//! *origin*), and its sequence number. A group that receives keys inherits the origins of their
//! events. Its own events continue after the last event that it has received, so their numbers may
//! repeat those of the old group. The inherited origins must therefore end at exactly that event.
//!
//! A database cannot be read inside a command. So the group does not serve after it has received
//! the keys, until a host has read the numbers of its events, and has *bounded* the origins.

use std::ops::RangeInclusive;

use quorate_consensus_api::{ClusterId, Failure, Index};
use quorate_node::internal::{PendingEvents, origins_of};
use serde::{Deserialize, Serialize};

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::partitioned_outbox::PartitionedOutbox;
use crate::shard::apply::{Applying, UserState};
use crate::shard::import::Import;
use crate::shard::metadata::Metadata;
use crate::shard::request::Reply;
use crate::shard::transfer::Progress;
use crate::shard::{Shard, Storage};
use crate::span::Span;

/// The groups that have created events, oldest first. Each has the number of its last event.
pub(crate) type Origins = Vec<(ClusterId, u64)>;

/// The numbers of the oldest and the newest event of an outbox, or `None` if it is empty.
pub(crate) type Numbers = Option<RangeInclusive<u64>>;

/// A shard's record of its outbox. Snapshots and databases store this struct.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Events {
    /// The origins of the received events. This group has created all later events.
    origins: Origins,
    stage: Stage,
    /// True after the first acknowledgement, which proves that all hosts know this record.
    has_deliverer: bool,
    /// The last event that `split_off` has not copied to an upper half. Up to this number, the group
    /// also delivers the events of keys that it has given up.
    stranded_upto: u64,
}

/// The progress of inheriting the origins.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
enum Stage {
    /// The shard has inherited no origins.
    #[default]
    Own,
    /// The origins also cover numbers that the shard will use for its own events.
    Unbounded,
    /// The new group of a split has all keys of this span, and opens once the origins are bounded.
    Received(Span),
    Bounded,
}

impl Events {
    /// Takes the origins of the events that the shard receives. All senders have the same origins.
    pub(super) fn inherit(&mut self, origins: Origins) {
        if self.stage == Stage::Own && !mutated("shard/origins-not-inherited") {
            self.origins = origins;
            self.stage = Stage::Unbounded;
        }
    }

    /// Returns true if the shard must not begin to serve yet.
    pub(super) const fn is_unbounded(&self) -> bool {
        matches!(self.stage, Stage::Unbounded | Stage::Received(_))
    }

    /// Returns true if only the bound of the origins keeps the new group of a split from opening.
    pub(super) const fn has_received(&self) -> bool {
        matches!(self.stage, Stage::Received(_))
    }

    pub(super) fn set_received(&mut self, span: Span) {
        self.stage = Stage::Received(span);
    }

    /// Returns true if a new group can be told the origins, whatever this host's map says.
    pub(super) fn is_used(&self) -> bool {
        *self != Self::default()
    }

    /// Returns the origins of all events, if this group has the ID `own`.
    pub(super) fn origins_with(&self, own: Option<ClusterId>) -> Origins {
        with_own(self.origins.clone(), own)
    }

    /// Forgets the events of a state that an import has replaced.
    pub(super) fn clear(&mut self) {
        *self = Self {
            has_deliverer: self.has_deliverer,
            ..Self::default()
        };
    }
}

/// Appends the group `own`, which has created all events after those of `inherited`.
pub(crate) fn with_own(mut inherited: Origins, own: Option<ClusterId>) -> Origins {
    inherited.extend(own.map(|own| (own, u64::MAX)));
    inherited
}

/// Returns the numbers of the events in `state`.
pub(crate) fn numbers_of<S: Partition>(state: &S) -> Result<Numbers, Failure> {
    S::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(state))
}

impl<S: Partition> Applying<'_, S> {
    /// Applies the command of an acknowledgement, unless an import has replaced the events that the
    /// deliverer has read. Each import changes the number of skipped indexes.
    pub(super) fn acknowledge(
        &mut self,
        skipped_indexes: u64,
        command: S::Command,
        bytes: usize,
    ) -> Result<Reply<S::Response>, Failure> {
        let mut is_current = skipped_indexes == self.metadata.skipped_indexes;
        is_current |= mutated("shard/old-acknowledgement-applied");
        if self.metadata.served().is_none() || !is_current {
            return Ok(Reply::NotServed);
        }
        self.metadata.events.has_deliverer = true;
        self.execute(command, bytes)?;
        Ok(Reply::Step(Progress::Acknowledged(self.at.index)))
    }

    /// Ends the inherited origins at the `received` events, and opens the new group of a split.
    pub(super) fn bound_origins(&mut self, received: Numbers) -> Progress {
        if self.metadata.span.is_none() && self.metadata.abandoned.is_some() {
            return Progress::Abandoned;
        }
        if !self.metadata.awaits_bound() {
            return match self.metadata.span {
                Some(_) => Progress::Done,
                None => Progress::Refused("the group has not received its keys".to_owned()),
            };
        }
        let events = &mut self.metadata.events;
        if !mutated("shard/origins-not-bounded") {
            events.origins = origins_of(received, &events.origins, None);
        }
        match std::mem::replace(&mut events.stage, Stage::Bounded) {
            Stage::Received(span) => self.open(span),
            _ => Progress::Done,
        }
    }

    /// Keeps this group responsible for all pending events, if a `split_off` that has just run has
    /// left the upper half without them. Both groups would skip them otherwise.
    pub(super) fn keep_stranded_events(&mut self) {
        if let UserState::Memory {
            state,
            half: Some(half),
            ..
        } = &self.user
            && self.metadata.events.has_deliverer
            && !mutated("shard/stranded-events-skipped")
            && let (Ok(Some(kept)), Ok(None)) = (numbers_of(&**state), numbers_of(half))
        {
            self.metadata.events.stranded_upto = *kept.end();
        }
    }
}

impl Metadata {
    /// Returns true if the shard has all its events, and has not bounded their origins.
    fn awaits_bound(&self) -> bool {
        let is_loaded = matches!(self.import, Some(Import::Loaded { .. }));
        self.events.has_received() || is_loaded && self.events.is_unbounded()
    }
}

/// A read of a shard's outbox.
pub(crate) enum OutboxRead<E> {
    /// The shard serves no keys, so it delivers nothing.
    NotServed,
    /// A split or an import has overlapped the read.
    Outdated,
    Read {
        /// The value that an acknowledgement of these events must name.
        skipped_indexes: u64,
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

    /// Reads up to `count_max` of the oldest events.
    pub(crate) fn read_outbox(&self, count_max: usize) -> Result<OutboxRead<S::Event>, String>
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
        let is_moving = self.metadata.outgoing.is_some();
        let select = |(sequence, event)| {
            let is_served = span.contains(S::event_key(&event).as_ref());
            match self.storage {
                _ if is_served || mutated("shard/any-event-delivered") => {
                    Some((sequence, Some(event)))
                }
                // The upper half has a copy.
                Storage::Memory(_) if sequence > record.stranded_upto => Some((sequence, None)),
                // An acknowledgement would delete the event before it is copied.
                Storage::Disk(_) if is_moving => {
                    mutated("shard/sealed-event-acknowledged").then_some((sequence, None))
                }
                // The split has left the event here, so no other group delivers it.
                _ => Some((sequence, Some(event))),
            }
        };
        Ok(OutboxRead::Read {
            skipped_indexes: self.metadata.skipped_indexes,
            oldest,
            pending: PendingEvents {
                events: all.into_iter().map_while(select).collect(),
                origins: record.origins.clone(),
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
