//! The methods of [`Replica`] that connect snapshot transfers with the engine and the driver.
//!
//! The *driver* is the task that runs a node's replica and does its I/O. A snapshot's *mark* names
//! its last entry, and the membership as of that entry.

use std::cmp::Reverse;

use quorate_consensus_api::{Engine, Event, Index, NodeId, SnapshotMark, Time};

use crate::config::SnapshotSource;
use crate::context::outputs::Chunk;
use crate::members::stores::lacks_stores;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{NodeMessage, PeerMessage};
use crate::replica::Replica;
use crate::transfer::deferred::DelegatedTransfer;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Starts a snapshot transfer to `to`. A leader delegates it to a follower if `snapshot_source`
    /// says so, or if the leader cannot read its own snapshot.
    pub(crate) fn provide_snapshot(&mut self, to: NodeId) {
        if self.transfers.delegations.is_delegated(to) {
            return;
        }
        let follower = self.best_follower(to);
        let failures = &self.succession.snapshot_failures;
        if follower.is_some_and(|by| failures.is_turn_of(by, &self.cx)) {
            // No follower may have been up to date when this node's own transfer was postponed.
            self.transfers.sending.cancel_postponed(to);
        }
        // A transfer in flight from this node continues, even if a former leader delegated it.
        if let Some(by) = follower
            && !self.transfers.sending.is_sending(to)
        {
            self.transfers
                .delegate(to, by, self.log.compacted, &mut self.cx);
            self.succession
                .snapshot_failures
                .record_delegation(by, &self.cx);
        } else {
            self.transfers.send(to, &mut self.cx);
        }
    }

    /// Returns the follower to delegate a transfer to. It must have all entries that the leader has
    /// compacted. Followers with fewer delegated transfers are preferred, and then followers with a
    /// higher match index. While the leader's own reads fail, the followers take turns.
    fn best_follower(&self, to: NodeId) -> Option<NodeId> {
        let failures = &self.succession.snapshot_failures;
        let sends_itself = self.cx.config.snapshot_source == SnapshotSource::Leader
            && !failures.are_lasting(&self.cx);
        if sends_itself || !self.cx.leads() {
            return None;
        }
        let members = self.engine.membership();
        let mut peers = Vec::new();
        self.progress(&mut peers);
        let candidates = peers.iter().filter(|peer| {
            let is_up_to_date = !peer.needs_snapshot && peer.matched >= self.log.compacted;
            is_up_to_date && peer.peer != to && members.contains(peer.peer)
        });
        let load = |follower| self.transfers.delegations.load(follower);
        let best = candidates.min_by_key(|peer| {
            let delegated_at = failures.delegated_at(peer.peer, &self.cx);
            (
                delegated_at,
                load(peer.peer),
                Reverse(peer.matched),
                peer.peer,
            )
        });
        best.map(|peer| peer.peer)
    }

    /// Handles a leader's request to send `to` a snapshot that reaches index `least`. A peer that
    /// has lost its state makes the same request for itself, and repeats the request.
    pub(crate) fn snapshot_delegated(&mut self, leader: NodeId, to: NodeId, least: Index) {
        let transfer = DelegatedTransfer { leader, to, least };
        if to != leader && self.apply.can_renew_snapshot(least) {
            let timeout = self.apply.snapshot_times.duration_max(&self.cx.config);
            self.transfers
                .deferred
                .insert(self.cx.now, transfer, timeout);
        } else {
            self.send_delegated(transfer);
        }
    }

    /// Starts or rejects the deferred transfers whose wait has ended. Requests a snapshot for the
    /// other deferred transfers.
    fn resume_deferred_transfers(&mut self) {
        while let Some(ended) = self.transfers.deferred.take_ended(self.cx.now, |transfer| {
            self.apply.can_renew_snapshot(transfer.least)
        }) {
            self.send_delegated(ended);
        }
        if !self.transfers.deferred.is_empty() {
            self.apply.repairs.want_for_peer();
            self.transfers.deferred.report_progress(&mut self.cx);
        }
    }

    /// Starts `transfer` with this node's newest snapshot, or reports that it cannot.
    fn send_delegated(&mut self, transfer: DelegatedTransfer) {
        let DelegatedTransfer { leader, to, least } = transfer;
        let snapshot = self.apply.snapshot;
        let is_up_to_date = snapshot >= least && snapshot > Index::ZERO;
        let is_peer = to != self.cx.identity.node && self.engine.membership().contains(to);
        if to == leader && is_peer && !is_up_to_date && self.apply.queue.applied() >= least {
            self.apply.repairs.want_for_peer();
        }
        let can_send = is_up_to_date && is_peer && !self.apply.repairs.is_damaged(snapshot);
        self.transfers.send_for(leader, to, can_send, &mut self.cx);
    }

    /// Reports the result of an [`Action::ReadChunk`](crate::Action::ReadChunk).
    pub fn chunk_read(&mut self, now: Time, to: NodeId, chunk: Result<Chunk, String>) {
        self.cx.now = now;
        match chunk {
            Ok(chunk) if lacks_stores(&chunk.mark.membership, self.engine.membership()) => {
                self.apply.repairs.want_for_peer();
                self.end_transfer(to, None);
            }
            Ok(chunk) => {
                if self.transfers.sending.record_sent(now, to, &chunk) {
                    let Chunk {
                        mark,
                        total,
                        offset,
                        bytes,
                    } = chunk;
                    let message = NodeMessage::Chunk {
                        mark,
                        total,
                        offset,
                    };
                    self.cx
                        .send_with(to, &message, Attachment::from(bytes), None);
                }
            }
            Err(cause) => {
                self.cx.warn(format!(
                    "node {to} needs a snapshot, which cannot be read: {cause}"
                ));
                self.succession
                    .snapshot_failures
                    .record(to, cause, &self.cx);
                self.end_transfer(to, None);
            }
        }
    }

    /// Reports that the snapshot at `index` from the peer `from` is written up to `offset`.
    pub fn chunk_written(&mut self, from: NodeId, index: Index, offset: u64) {
        self.cx.send(from, PeerMessage::ChunkAck { index, offset });
    }

    /// Reports that a peer's snapshot is complete and durable.
    pub fn snapshot_received(&mut self, now: Time, from: NodeId, mark: SnapshotMark, total: u64) {
        self.cx.now = now;
        let index = mark.index;
        self.step(Event::SnapshotReceived {
            from,
            mark: mark.clone(),
        });
        self.end_fetch(mark);
        self.chunk_written(from, index, total);
    }

    /// Handles a peer's acknowledgement of a snapshot chunk.
    pub(crate) fn chunk_acknowledged(&mut self, from: NodeId, index: Index, offset: u64) {
        if self.transfers.handle_ack(from, index, offset, &mut self.cx) {
            self.succession.snapshot_failures.clear();
            self.end_transfer(from, Some(index));
        }
    }

    /// Resends the chunks that have timed out, ends failed transfers, and checks the delegated
    /// transfers.
    #[cold]
    pub(crate) fn retry_transfers(&mut self) {
        // If the log may have holes, any member sends to any other member, and the leader itself
        // may lag the most.
        let only_leaders_send = E::CAPABILITIES.leader && !E::CAPABILITIES.holes;
        if only_leaders_send && !self.cx.leads() {
            self.transfers.sending.clear();
        }
        while let Some(failed) = self.transfers.retry(&mut self.cx) {
            self.end_transfer(failed, None);
        }
        self.transfers.check_delegations(&mut self.cx);
        self.resume_deferred_transfers();
    }

    /// Ends this node's transfer to `to`. `upto` is the snapshot's index, or `None` after a
    /// failure.
    fn end_transfer(&mut self, to: NodeId, upto: Option<Index>) {
        if self.transfers.end(to, upto, &mut self.cx) {
            self.snapshot_sent(to, upto);
        }
    }

    /// Reports the end of a transfer to this node's engine. `upto` is the snapshot's index, or
    /// `None` after a failure.
    pub(crate) fn snapshot_sent(&mut self, to: NodeId, upto: Option<Index>) {
        if let Some(upto) = upto {
            self.apply
                .retention
                .retain_for(self.cx.now, to, upto.next());
        }
        self.step(Event::SnapshotSent { to, upto });
    }
}
