//! Passes events to the engine, and executes the engine's effects.

use quorate_consensus_api::{
    After, Effects, Engine, Event, Index, NodeId, Outcome, Outgoing, ProposalId, Sent, SnapshotMark,
};
use quorate_mutation::mutated;

use crate::context::outputs::{Action, ApplyWork};
use crate::log::entry_blocks::{Block, OnDiskOnly};
use crate::members::admin_requests::AdminRequests;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{ForwardRefusal, PeerMessage};
use crate::replica::Replica;
use crate::requests::forwarding;

/// A message that the engine sends to itself in order to read its own log.
#[derive(Debug)]
pub(crate) struct OwnEntries<M> {
    message: M,
    attachment: Attachment,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Passes an event to the engine, and executes the resulting effects.
    pub(super) fn step(&mut self, event: Event<'_, E::Message>) {
        if self.stopped.is_some() || self.members.is_bootstrapping() {
            return;
        }
        self.step_engine(event);
        self.execute();
        // Executing effects may cause further events, whose steps have effects of their own.
        loop {
            if !self.buffers.sent.is_empty() {
                let mut sent = std::mem::take(&mut self.buffers.sent);
                let last = self.cx.engine_status.last;
                // A leader sends entries that nobody has asked for.
                let is_requested = !(E::CAPABILITIES.leader && self.cx.leads());
                for block in &sent {
                    let retention = &mut self.apply.retention;
                    retention.record_sent(self.cx.now, block, last, is_requested);
                }
                self.step_engine(Event::Sent(&sent));
                sent.clear();
                self.buffers.sent = sent;
            } else if let Some(OwnEntries {
                message,
                attachment,
            }) = self.buffers.own_entries.pop()
            {
                let from = self.cx.identity.node;
                let Some(mut entries) = self.decode(from, attachment) else {
                    continue;
                };
                self.step_engine(Event::Message {
                    from,
                    message,
                    entries: &mut entries,
                });
            } else {
                break;
            }
            self.execute();
        }
    }

    /// Steps the engine. No other function does, so the cached engine status is always current.
    fn step_engine(&mut self, event: Event<'_, E::Message>) {
        self.engine.step(self.cx.now, event, &mut self.effects);
        self.cx.set_engine_status(self.engine.standing());
        self.members
            .engine_stepped(&self.cx.engine_status, self.engine.membership());
    }

    #[inline]
    fn execute(&mut self) {
        if !self.effects.is_empty() {
            self.execute_effects();
        }
    }

    /// Executes and clears all effects of the engine's last step.
    fn execute_effects(&mut self) {
        if let Some((seq, batch)) = self.effects.take_batch() {
            let proposals = &mut self.requests.proposals;
            proposals.mark_writing(seq, &batch, E::CAPABILITIES.leader, self.cx.now);
            self.log.queue_write(seq, batch, &mut self.cx.origin);
        }
        if let Some(mark) = self.effects.restore.take() {
            self.install_snapshot(mark);
        }
        self.log.commit_upto(self.effects.committed);
        self.requests.take_limits(&self.effects, self.log.commit());
        self.execute_each(
            |effects| &mut effects.proposals,
            |replica, (id, end)| replica.proposal_outcome(id, end),
        );
        self.execute_each(
            |effects| &mut effects.reads,
            |replica, (id, index)| {
                replica
                    .members
                    .admin_read_ended(replica.cx.now, id, index.ok());
                replica.requests.read_ended(id, index, &mut replica.cx);
            },
        );
        self.execute_each(|effects| &mut effects.sends, Self::send);
        self.execute_each(
            |effects| &mut effects.snapshots_needed,
            Self::provide_snapshot,
        );
        if let Some(cause) = self.effects.fatal.take() {
            if self.effects.is_conflict {
                self.stop_for_conflict(&cause);
            } else {
                self.stop(cause);
            }
        }
        self.effects.clear();
    }

    /// Executes all effects of one kind, and keeps their buffer for reuse.
    fn execute_each<T>(
        &mut self,
        kind: impl Fn(&mut Effects<E::Message>) -> &mut Vec<T>,
        execute: impl Fn(&mut Self, T),
    ) {
        if kind(&mut self.effects).is_empty() {
            return;
        }
        let mut pending = std::mem::take(kind(&mut self.effects));
        for effect in pending.drain(..) {
            execute(self, effect);
        }
        *kind(&mut self.effects) = pending;
    }

    /// Starts or delegates a snapshot transfer to `to`.
    fn provide_snapshot(&mut self, to: NodeId) {
        let peers = self.peer_progress();
        self.transfers.provide(
            to,
            &peers,
            self.log.compacted(),
            self.engine.membership(),
            &mut self.cx,
        );
    }

    /// Installs a snapshot from a peer, which replaces all entries up to its index.
    #[cold]
    pub(super) fn install_snapshot(&mut self, mark: SnapshotMark) {
        self.members
            .record_membership(self.cx.now, mark.index, mark.membership.clone());
        // The snapshot may contain proposals of its generation or an earlier generation. Those
        // never appear as entries.
        self.requests
            .proposals
            .end_covered_by_snapshot(mark.generation);
        self.log.commit_upto(mark.index);
        self.apply.begin_restore(mark.index, &self.log, &self.cx);
        self.out.apply.push(ApplyWork::Restore(mark));
    }

    /// Routes the outcome of a proposal to the admin requests, to this node's proposals, or to the
    /// node that forwarded it.
    fn proposal_outcome(&mut self, proposal: ProposalId, outcome: Outcome) {
        if AdminRequests::is_admin_request(proposal) {
            self.members
                .change_ended(proposal, outcome, self.engine.membership(), &mut self.cx);
        } else if self.requests.proposals.is_own_proposal(proposal) {
            self.requests
                .proposal_ended(proposal.sequence, outcome, &self.cx);
        } else if matches!(outcome, Outcome::Refused(_)) {
            forwarding::refuse(proposal, ForwardRefusal::NotLeader, &mut self.cx);
        }
    }

    /// Sends an engine message with the entries that it names. Starts a disk read instead if the
    /// entries are not cached.
    fn send(&mut self, outgoing: Outgoing<E::Message>) {
        let to = outgoing.to;
        let is_to_self = to == self.cx.identity.node;
        debug_assert!(
            !is_to_self || outgoing.entries.is_some(),
            "an engine sends itself only messages with entries"
        );
        let Some(range) = outgoing.entries else {
            return self.send_or_hold(outgoing);
        };
        let Block {
            first,
            last,
            attachment,
        } = match self.log.blocks.fill(to, range, &self.log.cache) {
            Ok(block) => block,
            Err(OnDiskOnly::NeedsLoad(load)) => return self.cx.actions.push(Action::Load(load)),
            Err(OnDiskOnly::Loading) => return,
        };
        let bytes = attachment.len();
        if is_to_self {
            self.buffers.own_entries.push(OwnEntries {
                message: outgoing.message,
                attachment,
            });
        } else if self
            .members
            .lacks_handshake(to, self.engine.membership(), &self.cx)
        {
            self.members.query_store(to, &mut self.cx);
        } else if first == Index(1) && self.needs_a_snapshot(to) {
            self.apply.queue.replace_first_entry();
        } else if !self.cx.large_paths.is_in_transit(to, first) {
            self.rollback.record_assertion(
                to,
                &outgoing.message,
                &self.engine,
                &self.log,
                &mut self.cx,
            );
            self.cx
                .send_with(to, &PeerMessage::Engine(outgoing.message), attachment, None);
            self.cx.large_paths.record_entries(to, first, last);
        }
        self.buffers.sent.push(Sent {
            to,
            first,
            last,
            bytes,
        });
    }

    /// Sends a message without entries, or holds it until the write that it depends on is durable.
    fn send_or_hold(&mut self, outgoing: Outgoing<E::Message>) {
        if mutated("node/nothing-is-held-back") {
            return self.cx.send_engine_message(outgoing);
        }
        if let After::Durable(seq) = outgoing.after
            && !self.log.writes.is_durable(seq)
        {
            return self.log.writes.hold(seq, outgoing);
        }
        self.rollback.record_assertion(
            outgoing.to,
            &outgoing.message,
            &self.engine,
            &self.log,
            &mut self.cx,
        );
        self.cx.send_engine_message(outgoing);
    }

    /// Sends the held messages whose writes are durable. Drops those whose assertion is no longer
    /// true.
    #[inline]
    pub(super) fn release_held(&mut self) {
        if self.log.writes.may_release() {
            self.send_released();
        }
    }

    fn send_released(&mut self) {
        while let Some(held) = self.log.writes.release() {
            let mut still_true = self.engine.still_true(&held.message);
            still_true |= mutated("node/held-message-sent-though-overwritten");
            if still_true {
                self.rollback.record_assertion(
                    held.to,
                    &held.message,
                    &self.engine,
                    &self.log,
                    &mut self.cx,
                );
                self.cx.send_engine_message(held);
            }
        }
    }

    /// Returns whether `member` needs a snapshot although the log still has entry 1, because the
    /// member may lack the initial state.
    fn needs_a_snapshot(&self, member: NodeId) -> bool {
        self.apply.queue.lacks_first_snapshot()
            && !self
                .members
                .before_log
                .is_initial(member, self.engine.membership())
    }
}
