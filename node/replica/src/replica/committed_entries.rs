//! Keeps a [`Replica`]'s committed entries: records its commit index, and compares its entries with
//! those of its peers.

use quorate_consensus_api::{Engine, Entry, NodeId, Op, StorageError, StoreId};
use quorate_mutation::mutated;

use crate::commit_check::{Gate, Released, conflict_remedy};
use crate::context::outputs::LoadPurpose;
use crate::format::hard_state;
use crate::message::attachment::Attachment;
use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Handles an engine message, unless the comparison with its sender holds or drops it.
    #[inline]
    pub(super) fn engine_message_received(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: E::Message,
        attachment: Attachment,
    ) {
        let members = self.engine.membership();
        let checks = &mut self.commit_checks;
        match checks.gate((from, store), &message, members, &self.log, &mut self.cx) {
            Gate::Hold if !self.members.versions.runs_last_release(from) => {
                checks.hold(from, message, attachment);
            }
            Gate::Pass | Gate::Hold => self.handle_engine_message(from, store, message, attachment),
            Gate::Drop => {}
        }
    }

    /// Handles a member's query for checksums.
    pub(super) fn checksum_query_received(
        &mut self,
        from: NodeId,
        store: StoreId,
        body: Attachment,
    ) {
        self.commit_checks.query_received(
            (from, store),
            body,
            self.engine.membership(),
            &mut self.cx,
        );
    }

    /// Handles the checksums of a member's committed entries.
    pub(super) fn checksums_received(&mut self, from: NodeId, store: StoreId, body: Attachment) {
        self.commit_checks.checksums_received(
            (from, store),
            body,
            self.engine.membership(),
            &mut self.cx,
        );
    }

    /// Advances the comparisons, and then stops this node or handles the messages that were held.
    #[cold]
    pub(super) fn advance_commit_checks(&mut self) {
        let members = self.engine.membership();
        if let Some(conflict) = self.commit_checks.advance(members, &self.log, &mut self.cx) {
            return self.stop_for_conflict(&conflict.finding(self.cx.identity.node));
        }
        while let Some(Released {
            from,
            store,
            messages,
        }) = self.commit_checks.release()
        {
            for (message, attachment) in messages {
                // The store may have been replaced since the message was admitted.
                let recorded = self.engine.membership().store(from);
                if recorded.is_none_or(|recorded| recorded == store) {
                    self.handle_engine_message(from, store, message, attachment);
                }
            }
        }
    }

    /// Handles the result of a read for a comparison. Entries that cannot be read are not compared.
    #[cold]
    pub(super) fn loaded_for_commit_check(
        &mut self,
        purpose: LoadPurpose,
        entries: Result<Vec<Entry>, StorageError>,
    ) {
        let entries = entries.unwrap_or_default();
        self.commit_checks
            .loaded(purpose, &entries, self.engine.membership(), &mut self.cx);
    }

    /// Stops this node, after a last write that prevents any further start.
    #[cold]
    pub(super) fn stop_for_conflict(&mut self, finding: &str) {
        self.log.writes.drop_held();
        // A recovery from this log must know which entries are committed.
        self.effects.write(Op::Watermark(self.log.commit()));
        if !mutated("node/conflict-not-recorded") {
            let mark = hard_state::with_conflict(self.cx.origin.get());
            self.effects.write(Op::HardState(mark));
        }
        self.log.take_writes(&mut self.effects, &mut self.cx.origin);
        self.out.write = Some(self.log.writes.last_write(self.out.write.take()));
        let remedy = conflict_remedy(self.cx.identity.node);
        self.stop(format!("{finding}; {remedy}"));
    }

    /// Queues a write of the commit index, if that is due.
    #[inline]
    pub(super) fn write_watermark_if_due(&mut self) {
        let snapshot = self.apply.snapshot();
        if self.watermark_timer.poll(&self.log, snapshot, &self.cx) && self.stopped.is_none() {
            self.effects.write(Op::Watermark(self.log.commit()));
            self.log.take_writes(&mut self.effects, &mut self.cx.origin);
        }
    }
}
