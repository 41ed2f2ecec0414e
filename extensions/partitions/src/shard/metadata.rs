//! [`Metadata`]: the replicated record of a shard's keys, and of the split or import in progress.

use quorate_consensus_api::{GroupId, LogTime};
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::partition::Partition;
use crate::shard::events::Events;
use crate::shard::import::Import;
use crate::shard::request::ShardCommand;
use crate::shard::transfer::Incoming;
use crate::span::Span;

/// The keys of a shard, and the progress of a split or an import. Snapshots and databases store
/// this struct, so a new field needs a new format.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Metadata {
    /// The keys of the shard; `None` until it opens.
    pub(crate) span: Option<Span>,
    /// The new group of the sealed half, until that group has received the half.
    pub(crate) outgoing: Option<GroupId>,
    /// The received part of the half with which the shard will open. On disk: the received part of
    /// the next page.
    pub(crate) incoming: Option<Incoming>,
    /// The received part of the old group's responses.
    pub(crate) incoming_responses: Option<Incoming>,
    /// The first key of the next page that a new group on disk needs; `None` before the first page.
    pub(crate) next_key: Option<Key>,
    pub(crate) import: Option<Import>,
    /// The new group of the last split that was abandoned, in the old group and in that new group.
    /// Only a state on disk has this field, and its head record stores the field separately.
    #[serde(skip)]
    pub(crate) abandoned: Option<GroupId>,
    /// The number that the shard adds to the index of each `ApplyContext`. It is stored separately.
    #[serde(skip)]
    pub(crate) skipped_indexes: u64,
    /// The record of the outbox. It is stored separately.
    #[serde(skip)]
    pub(crate) events: Events,
}

impl Metadata {
    /// Returns a number that rises whenever the numbers of the events may begin again: with each
    /// import, and with each new origin.
    pub(super) const fn outbox_epoch(&self) -> u64 {
        self.skipped_indexes.saturating_add(self.events.renewals)
    }

    /// Returns true if the shard has all its events, and has not bounded their origins.
    pub(super) fn awaits_bound(&self) -> bool {
        let is_loaded = matches!(self.import, Some(Import::Loaded { .. }));
        self.events.has_received() || is_loaded && self.events.is_unbounded()
    }

    /// Returns the keys for which the shard serves commands and queries.
    pub(super) fn served(&self) -> Option<&Span> {
        self.span.as_ref().filter(|_| !self.is_fenced())
    }

    /// Returns true while an import keeps the shard from serving.
    pub(super) fn is_fenced(&self) -> bool {
        self.import.as_ref().is_some_and(Import::is_fenced)
    }

    /// Returns the ID of the import that has fenced the shard, if that import lets the shard split.
    pub(super) const fn splitting_import(&self) -> Option<u64> {
        match self.import {
            Some(Import::Splitting { id }) => Some(id),
            _ => None,
        }
    }

    /// Returns true if the split into `group` was abandoned. Group IDs rise, and the earlier splits
    /// of this shard have ended.
    pub(super) fn has_abandoned(&self, group: GroupId) -> bool {
        self.abandoned.max(self.events.abandoned) >= Some(group)
    }

    /// Returns true while the shard sends or receives the keys of a split or an import.
    pub(super) fn is_transferring(&self) -> bool {
        self.outgoing.is_some() || self.incoming.is_some() || self.is_fenced()
    }

    /// Returns the user's timer if the shard serves the keys of its command. A rejected command
    /// would leave the timer set, and it would fire without end.
    pub(super) fn served_timer<S: Partition>(
        &self,
        (due, command): (LogTime, S::Command),
    ) -> Option<(LogTime, ShardCommand<S::Command>)> {
        if !self.served()?.contains_all(S::keys(&command)) {
            return None;
        }
        Some((due, ShardCommand::of_timer(command)))
    }
}
