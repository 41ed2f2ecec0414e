//! Applies the commands that change a shard's [record of its events](crate::shard::events).

use quorate_consensus_api::Failure;
use quorate_node::internal::origins_of;

use crate::chunks::chunks_of;
use crate::key::Key;
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::apply::{Applying, UserState};
use crate::shard::events::{Acknowledged, Copied, Numbers, Stage, numbers_of};
use crate::shard::request::Reply;
use crate::shard::transfer::Progress;
use crate::span::Span;

/// Size in bytes of the chunks of the snapshot that reverts a split.
const CHUNK_BYTES: usize = 256 << 10;

impl<S: Partition> Applying<'_, S> {
    /// Applies the command of an acknowledgement, unless the numbers that the deliverer has read
    /// belong to an earlier [epoch](super::metadata::Metadata::outbox_epoch).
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
        let mut is_cloned = [numbers_of(&**state)?, numbers_of(&upper)?]
            .iter()
            .all(|numbers| numbers.as_ref() == Some(&pending));
        is_cloned |= mutated("shard/split-off-trusted");
        if !is_cloned {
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
