//! [`Events`]: what a shard records about the events in the user's outbox.
//!
//! The idempotency key of an event is the cluster ID of the group that has created it (its
//! *origin*), and its sequence number. A group that receives keys inherits the origins of their
//! events. Its own events continue after the last event that it has received, so their numbers may
//! repeat those of the old group. The inherited origins must therefore end at exactly that event.
//!
//! A database cannot be read inside a command. So the group does not serve after it has received
//! the keys, until a host has read the numbers of its events, and has *bounded* the origins.
//!
//! In memory, both halves of a split have a copy of all events. A group skips an event only if its
//! record proves that the group of the event's key has a copy.

use std::ops::RangeInclusive;

use quorate_consensus_api::{ClusterId, Failure, GroupId, Index};
use quorate_node::internal::{PendingEvents, origins_of};
use serde::{Deserialize, Serialize};

use crate::chunks::chunks_of;
use crate::key::{Key, KeyRange};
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

/// Size in bytes of the chunks of the snapshot that reverts a split.
const CHUNK_BYTES: usize = 256 << 10;

/// The events that a split in memory has copied: each group that serves a part of `keys` has those
/// up to the number `last`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Copied {
    pub(super) last: u64,
    pub(super) keys: KeyRange,
}

/// A shard's record of its outbox. Snapshots and databases store this struct.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Events {
    /// The origins of the received events. This group has created all later events.
    origins: Origins,
    stage: Stage,
    copied: Vec<Copied>,
    /// True once a command has proved that all hosts know this record.
    is_known: bool,
    /// No event can have this number or a lower number, unless the state uses a number again.
    floor: u64,
    /// Number of times that the group has taken a new origin for its own events.
    renewals: u64,
    /// The new group of the last split that was abandoned, because `split_off` changed the outbox.
    pub(super) abandoned: Option<GroupId>,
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

    pub(super) fn inherit_copied(&mut self, copied: Copied) {
        if !self.copied.contains(&copied) && !mutated("shard/copies-not-inherited") {
            self.copied.push(copied);
        }
    }

    pub(super) fn copied(&self) -> &[Copied] {
        &self.copied
    }

    /// Returns true if the group that serves `key` has a copy of the event `sequence`.
    fn is_copied(&self, sequence: u64, key: &[u8]) -> bool {
        let covers = |copied: &Copied| sequence <= copied.last && copied.keys.contains(key);
        self.copied.iter().any(covers) || mutated("shard/uncopied-event-skipped")
    }

    pub(super) const fn set_known(&mut self) {
        self.is_known = true;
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
        let renewed = |ClusterId(id)| {
            ClusterId((u128::from_be_bytes(id) ^ u128::from(self.renewals)).to_be_bytes())
        };
        with_own(self.origins.clone(), own.map(renewed))
    }

    /// Forgets the events of a state that an import has replaced.
    pub(super) fn clear(&mut self) {
        *self = Self {
            is_known: self.is_known,
            renewals: self.renewals,
            abandoned: self.abandoned,
            ..Self::default()
        };
    }
}

/// Appends the group `own`, which has created all events after those of `inherited`.
pub(crate) fn with_own(mut inherited: Origins, own: Option<ClusterId>) -> Origins {
    inherited.extend(own.map(|own| (own, u64::MAX)));
    inherited
}

/// The header of the command of an acknowledgement.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Acknowledged {
    pub(crate) epoch: u64,
    /// The number of the last delivered event.
    pub(crate) sequence: u64,
}

/// Returns the numbers of the events in `state`.
pub(crate) fn numbers_of<S: Partition>(state: &S) -> Result<Numbers, Failure> {
    S::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(state))
}

impl<S: Partition> Applying<'_, S> {
    /// Applies the command of an acknowledgement, unless the numbers that the deliverer has read
    /// belong to an earlier [epoch](Metadata::outbox_epoch).
    pub(super) fn acknowledge(
        &mut self,
        Acknowledged { epoch, sequence }: Acknowledged,
        command: S::Command,
        bytes: usize,
    ) -> Result<Reply<S::Response>, Failure> {
        let mut is_current = epoch == self.metadata.outbox_epoch();
        is_current |= mutated("shard/old-acknowledgement-applied");
        if self.metadata.served().is_none() || !is_current {
            return Ok(Reply::NotServed);
        }
        let events = &mut self.metadata.events;
        events.set_known();
        events.floor = events.floor.max(sequence);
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
        events.floor = received
            .as_ref()
            .map_or(0, |it| it.start().saturating_sub(1));
        if !mutated("shard/origins-not-bounded") {
            events.origins = origins_of(received, &events.origins, None);
        }
        match std::mem::replace(&mut events.stage, Stage::Bounded) {
            Stage::Received(span) => self.open(span),
            _ => Progress::Done,
        }
    }

    /// Sets the keys of `span` from `at` on aside. Returns false, and leaves the state as it was, if
    /// `split_off` has not given both halves the pending events with their numbers.
    pub(super) fn seal_with_events(&mut self, span: &Span, at: &Key) -> Result<bool, Failure> {
        let events = &mut self.metadata.events;
        let is_checked = events.is_used() && S::OUTBOX.is_some();
        let (
            UserState::Memory {
                state,
                half,
                version,
                ..
            },
            true,
        ) = (&mut self.user, is_checked)
        else {
            self.user.seal(at);
            return Ok(true);
        };
        let Some(pending) = numbers_of(&**state)? else {
            // Nothing shows whether this half keeps its counter, so its numbers may begin again.
            if !mutated("shard/origin-not-renewed") {
                events.clear();
                events.renewals += 1;
            }
            self.user.seal(at);
            return Ok(true);
        };
        let (version, whole) = (*version, state.snapshot_at(*version));
        let upper = state.split_off(at.as_ref());
        let is_cloned = [numbers_of(&**state)?, numbers_of(&upper)?]
            .iter()
            .all(|numbers| numbers.as_ref() == Some(&pending));
        if !is_cloned && !mutated("shard/split-off-trusted") {
            drop(upper);
            self.user.restore(version, chunks_of(whole, CHUNK_BYTES)?)?;
            return Ok(false);
        }
        **half = Some(upper);
        events
            .copied
            .retain(|copied| copied.last >= *pending.start());
        events.copied.push(Copied {
            last: *pending.end(),
            keys: span.bounds(),
        });
        Ok(true)
    }
}

impl Metadata {
    /// Returns a number that rises whenever the numbers of the events may begin again: with each
    /// import, and with each new origin.
    pub(super) const fn outbox_epoch(&self) -> u64 {
        self.skipped_indexes.saturating_add(self.events.renewals)
    }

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
        // An acknowledgement would delete this event, and another event may have its idempotency key.
        if let Some(oldest) =
            oldest.filter(|it| *it <= record.floor && !mutated("shard/reused-number-accepted"))
        {
            let floor = record.floor;
            return Err(format!(
                "event {oldest} uses a number again; keep the outbox's counter, raise it when a page is applied, and give this event a number above {floor}"
            ));
        }
        let is_moving = self.metadata.outgoing.is_some();
        let select = |(sequence, event)| {
            let (is_served, is_copied) = {
                let key = S::event_key(&event);
                (
                    span.contains(key.as_ref()),
                    record.is_copied(sequence, key.as_ref()),
                )
            };
            match self.storage {
                _ if is_served || mutated("shard/any-event-delivered") => {
                    Some((sequence, Some(event)))
                }
                Storage::Memory(_) if is_copied => Some((sequence, None)),
                // An acknowledgement would delete the event before it is copied.
                Storage::Disk(_) if is_moving => {
                    mutated("shard/sealed-event-acknowledged").then_some((sequence, None))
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
