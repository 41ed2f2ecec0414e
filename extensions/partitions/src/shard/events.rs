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

use quorate_consensus_api::{ClusterId, Failure, GroupId};
use serde::{Deserialize, Serialize};

use crate::key::KeyRange;
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::span::Span;

/// The groups that have created events, oldest first. Each has the number of its last event.
pub(crate) type Origins = Vec<(ClusterId, u64)>;

/// The numbers of the oldest and the newest event of an outbox, or `None` if it is empty.
pub(crate) type Numbers = Option<RangeInclusive<u64>>;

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
    pub(super) origins: Origins,
    pub(super) stage: Stage,
    pub(super) copied: Vec<Copied>,
    /// True once a command has proved that all hosts know this record.
    is_known: bool,
    /// No event can have this number or a lower number, unless the state uses a number again.
    pub(super) floor: u64,
    /// Number of times that the group has taken a new origin for its own events.
    pub(super) renewals: u64,
    /// The new group of the last split that was abandoned, because `split_off` changed the outbox.
    pub(super) abandoned: Option<GroupId>,
}

/// The progress of inheriting the origins.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) enum Stage {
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
        if mutated("shard/origins-not-inherited") {
            return;
        }
        if self.stage == Stage::Own {
            self.origins = origins;
            self.stage = Stage::Unbounded;
        }
    }

    pub(super) fn inherit_copied(&mut self, copied: Copied) {
        if mutated("shard/copies-not-inherited") {
            return;
        }
        if !self.copied.contains(&copied) {
            self.copied.push(copied);
        }
    }

    pub(super) fn copied(&self) -> &[Copied] {
        &self.copied
    }

    /// Returns true if the group that serves `key` has a copy of the event `sequence`.
    pub(super) fn is_copied(&self, sequence: u64, key: &[u8]) -> bool {
        if mutated("shard/uncopied-event-skipped") {
            return true;
        }
        let covers = |copied: &Copied| sequence <= copied.last && copied.keys.contains(key);
        self.copied.iter().any(covers)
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
