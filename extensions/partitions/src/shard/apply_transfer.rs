//! Applies a [`ShardStep`] to a shard: seals and releases the half of a split in the old group, and
//! receives that half in the new group.

use bytes::Bytes;
use quorate_consensus_api::{Failure, GroupId, Index};

use crate::key::Key;
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::apply::Applying;
use crate::shard::responses::Responses;
use crate::shard::transfer::{Incoming, Manifest, Progress, Received, ShardStep};
use crate::span::Span;

impl<S: Partition> Applying<'_, S> {
    pub(super) fn step(&mut self, step: ShardStep) -> Result<Progress, Failure> {
        let is_open = self.metadata.span.is_some();
        match step {
            ShardStep::Mark | ShardStep::Require(_) => {}
            ShardStep::Open(span) => _ = self.metadata.span.get_or_insert(span),
            ShardStep::Seal { at, to } => return self.seal(&at, to),
            ShardStep::TrackEvents => self.metadata.events.set_known(),
            ShardStep::Release(group) => self.release(group)?,
            // An open group has all its keys, so these steps are duplicates or late.
            ShardStep::Take { .. }
            | ShardStep::TakeResponses { .. }
            | ShardStep::TakePage { .. }
            | ShardStep::Inherit(_)
            | ShardStep::Decline(_)
                if is_open => {}
            ShardStep::Decline(group) => {
                self.metadata.abandoned = Some(group);
                self.metadata.incoming = None;
                return Ok(Progress::Abandoned);
            }
            ShardStep::TakePage { .. } if self.metadata.abandoned.is_some() => {
                return Ok(Progress::Abandoned);
            }
            ShardStep::Take { .. } | ShardStep::TakePage { .. }
                if self.metadata.events.has_received() =>
            {
                return Ok(Progress::Received);
            }
            ShardStep::Inherit(part) => {
                return Ok(self.inherit(part).err().unwrap_or(Progress::Wants(0)));
            }
            ShardStep::BoundOrigins(received) => return Ok(self.bound_origins(received)),
            ShardStep::Unseal { to, span } => {
                if self.metadata.outgoing == Some(to) {
                    self.metadata.outgoing = None;
                    self.metadata.span = Some(span);
                    self.metadata.abandoned = Some(to);
                }
            }
            ShardStep::Take {
                manifest,
                offset,
                bytes,
            } => return self.take_half(manifest, offset, bytes),
            ShardStep::TakeResponses {
                manifest,
                offset,
                bytes,
            } => {
                return self.take_responses(manifest, offset, bytes);
            }
            ShardStep::TakePage {
                start,
                next,
                manifest,
                offset,
                bytes,
            } => {
                return self.take_page(start, next, manifest, offset, bytes);
            }
            ShardStep::SkipIndexes(_) if self.metadata.served().is_some() => {}
            ShardStep::SkipIndexes(issued) => self.skip_indexes(issued),
            ShardStep::Import { id, span, step } => return self.import(id, &span, step),
        }
        Ok(Progress::Done)
    }

    /// Applies [`ShardStep::SkipIndexes`].
    pub(super) fn skip_indexes(&mut self, issued: Index) {
        let start = self.at.time.0.saturating_mul(1000).max(issued.0);
        self.metadata.skipped_indexes += start.saturating_sub(self.at.index.0);
    }

    /// Stops serving the keys from `at` on, and keeps their state for the group `to`.
    fn seal(&mut self, at: &Key, to: GroupId) -> Result<Progress, Failure> {
        let Some(span) = self.metadata.span.clone() else {
            return Ok(Progress::Refused("the group has not opened".to_owned()));
        };
        Ok(match (span.cut(at), self.metadata.outgoing) {
            (_, Some(group)) if group == to => Progress::Sealed,
            _ if self.metadata.has_abandoned(to) => Progress::Abandoned,
            // Only the abandonment of this split could have extended the range, so this split is
            // already complete.
            (None, _) => Progress::Done,
            (Some(_), Some(group)) => {
                Progress::Refused(format!("an earlier split still waits for group {group}"))
            }
            _ if self.metadata.is_fenced() && self.metadata.splitting_import().is_none() => {
                Progress::Refused("an import is in progress".to_owned())
            }
            (Some((lower, _)), None) => {
                if !self.seal_with_events(&span, at)? {
                    self.metadata.events.abandoned = Some(to);
                    return Ok(Progress::Abandoned);
                }
                self.metadata.outgoing = Some(to);
                if mutated("shard/sealed-keys-served") {
                    return Ok(Progress::Sealed);
                }
                self.metadata.span = Some(lower);
                Progress::Sealed
            }
        })
    }

    /// Drops the keys that are sealed for `group`, if there are any.
    fn release(&mut self, group: GroupId) -> Result<(), Failure> {
        let split_key = self
            .metadata
            .span
            .as_ref()
            .and_then(|span| span.bounds().end);
        match (self.metadata.outgoing.take_if(|to| *to == group), split_key) {
            (Some(_), Some(split_key)) => self.user.release(self.at, split_key),
            _ => Ok(()),
        }
    }

    /// Receives a chunk of a sealed half in memory, and opens the shard after the last chunk. A
    /// failed restore stops this replica: it may succeed on another replica, so an error response
    /// would let the replicas diverge.
    fn take_half(
        &mut self,
        manifest: Manifest,
        offset: u64,
        bytes: Bytes,
    ) -> Result<Progress, Failure> {
        match Incoming::receive(&mut self.metadata.incoming, manifest, offset, bytes) {
            Received::Part(len) => Ok(Progress::Wants(len)),
            Received::Damaged => Ok(damaged()),
            Received::Whole(Incoming {
                manifest: Manifest { span, version, .. },
                chunks,
                ..
            }) => {
                let restored = self.user.restore(version, chunks);
                restored.map_err(|failure| {
                    Failure(format!(
                        "the keys {span} of a split cannot be restored: {failure}"
                    ))
                })?;
                Ok(self.open(span))
            }
        }
    }

    /// Replaces the responses. Any copy from after the seal knows all commands of the sealed keys,
    /// so a late copy does no harm.
    fn take_responses(
        &mut self,
        manifest: Manifest,
        offset: u64,
        bytes: Bytes,
    ) -> Result<Progress, Failure> {
        match Incoming::receive(
            &mut self.metadata.incoming_responses,
            manifest,
            offset,
            bytes,
        ) {
            Received::Part(len) => Ok(Progress::Wants(len)),
            Received::Damaged => Ok(damaged()),
            Received::Whole(Incoming { chunks, len, .. }) => {
                if !mutated("shard/responses-not-inherited") {
                    *self.responses = Responses::decode(&chunks.concat())?;
                }
                Ok(Progress::Wants(len))
            }
        }
    }

    /// Receives a chunk of the page with the keys from `start` up to `next`, and opens the shard
    /// after the last page.
    fn take_page(
        &mut self,
        start: Key,
        next: Option<Key>,
        manifest: Manifest,
        offset: u64,
        bytes: Bytes,
    ) -> Result<Progress, Failure> {
        let wanted = self
            .metadata
            .next_key
            .clone()
            .unwrap_or_else(|| manifest.span.bounds().start);
        let mut is_next = start == wanted;
        is_next |= mutated("shard/page-out-of-order");
        if !is_next {
            return Ok(Progress::WantsPage(wanted, 0));
        }
        match Incoming::receive(&mut self.metadata.incoming, manifest, offset, bytes) {
            Received::Part(len) => Ok(Progress::WantsPage(wanted, len)),
            Received::Damaged => Ok(damaged()),
            Received::Whole(Incoming {
                manifest,
                chunks,
                len,
            }) => {
                if len > 0 {
                    self.user.insert_page(self.at, chunks.concat().into())?;
                }
                self.metadata.next_key.clone_from(&next);
                match next {
                    Some(next) => Ok(Progress::WantsPage(next, 0)),
                    None => Ok(self.open(manifest.span)),
                }
            }
        }
    }

    /// Starts to serve the keys `span`, unless the origins of their events need a bound first.
    pub(super) fn open(&mut self, span: Span) -> Progress {
        if self.metadata.events.is_unbounded() {
            self.metadata.events.set_received(span);
            return Progress::Received;
        }
        self.metadata.span = Some(span);
        self.metadata.incoming_responses = None;
        Progress::Done
    }
}

fn damaged() -> Progress {
    Progress::Refused("the chunks of the split's upper half do not match its checksum".to_owned())
}
