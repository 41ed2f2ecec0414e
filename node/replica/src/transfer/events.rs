//! Chooses the sender of a snapshot, and handles the requests of peers and the results of reads.

use std::cmp::Reverse;

use quorate_consensus_api::{Engine, Index, Membership, NodeId, PeerProgress};

use crate::apply::Apply;
use crate::config::SnapshotSource;
use crate::context::Context;
use crate::context::outputs::Chunk;
use crate::members::stores::lacks_stores;
use crate::message::attachment::Attachment;
use crate::message::peer_message::NodeMessage;
use crate::transfer::deferred::DelegatedTransfer;
use crate::transfer::{SnapshotTransfers, request_read};

impl SnapshotTransfers {
    /// Starts a snapshot transfer to `to`. A leader delegates it to a follower if `snapshot_source`
    /// says so, or if the leader cannot read its own snapshot.
    pub(crate) fn provide(
        &mut self,
        to: NodeId,
        peers: &[PeerProgress],
        compacted: Index,
        effective: &Membership,
        cx: &mut Context,
    ) {
        if self.delegations.is_delegated(to) {
            return;
        }
        let follower = self.best_follower(to, peers, compacted, effective, cx);
        let failures = &self.failures;
        if follower.is_some_and(|by| failures.is_turn_of(by, cx)) {
            // No follower may have been up to date when this node's own transfer was postponed.
            self.sending.cancel_postponed(to);
        }
        // A transfer in flight from this node continues, even if a former leader delegated it.
        if let Some(by) = follower
            && !self.sending.is_sending(to)
        {
            self.delegate(to, by, compacted, cx);
            self.failures.record_delegation(by, cx);
        } else {
            self.send(to, cx);
        }
    }

    /// Returns the follower to delegate a transfer to. It must have all entries that the leader has
    /// compacted. Followers with fewer delegated transfers are preferred, and then followers with a
    /// higher match index. While the leader's own reads fail, the followers take turns.
    fn best_follower(
        &self,
        to: NodeId,
        peers: &[PeerProgress],
        compacted: Index,
        effective: &Membership,
        cx: &Context,
    ) -> Option<NodeId> {
        let failures = &self.failures;
        let sends_itself =
            cx.config.snapshot_source == SnapshotSource::Leader && !failures.are_lasting(cx);
        if sends_itself || !cx.leads() {
            return None;
        }
        let candidates = peers.iter().filter(|peer| {
            let is_up_to_date = !peer.needs_snapshot && peer.matched >= compacted;
            is_up_to_date && peer.peer != to && effective.contains(peer.peer)
        });
        let load = |follower| self.delegations.load(follower);
        let best = candidates.min_by_key(|peer| {
            let delegated_at = failures.delegated_at(peer.peer, cx);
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
    pub(crate) fn delegated(
        &mut self,
        leader: NodeId,
        to: NodeId,
        least: Index,
        effective: &Membership,
        apply: &mut Apply,
        cx: &mut Context,
    ) {
        let transfer = DelegatedTransfer { leader, to, least };
        if to != leader && apply.can_renew_snapshot(least) {
            let timeout = apply.snapshot_times.duration_max(&cx.config);
            self.deferred.insert(cx.now, transfer, timeout);
        } else {
            self.send_delegated(transfer, effective, apply, cx);
        }
    }

    /// Starts or rejects the deferred transfers whose wait has ended. Requests a snapshot for the
    /// other deferred transfers.
    pub(crate) fn resume_deferred(
        &mut self,
        effective: &Membership,
        apply: &mut Apply,
        cx: &mut Context,
    ) {
        while let Some(ended) = self
            .deferred
            .take_ended(cx.now, |transfer| apply.can_renew_snapshot(transfer.least))
        {
            self.send_delegated(ended, effective, apply, cx);
        }
        if !self.deferred.is_empty() {
            apply.repairs.want_for_peer();
            self.deferred.report_progress(cx);
        }
    }

    /// Starts `transfer` with this node's newest snapshot, or reports that it cannot.
    fn send_delegated(
        &mut self,
        transfer: DelegatedTransfer,
        effective: &Membership,
        apply: &mut Apply,
        cx: &mut Context,
    ) {
        let DelegatedTransfer { leader, to, least } = transfer;
        let snapshot = apply.snapshot();
        let is_up_to_date = snapshot >= least && snapshot > Index::ZERO;
        let is_peer = to != cx.identity.node && effective.contains(to);
        if to == leader && is_peer && !is_up_to_date && apply.queue.applied() >= least {
            apply.repairs.want_for_peer();
        }
        let can_send = is_up_to_date && is_peer && !apply.repairs.is_damaged(snapshot);
        self.send_for(leader, to, can_send, cx);
    }

    /// Sends a chunk that was read for `to`. Returns `false` if the transfer has failed.
    pub(crate) fn send_chunk(
        &mut self,
        to: NodeId,
        chunk: Result<Chunk, String>,
        effective: &Membership,
        apply: &mut Apply,
        cx: &mut Context,
    ) -> bool {
        match chunk {
            Ok(chunk) if lacks_stores(&chunk.mark.membership, effective) => {
                apply.repairs.want_for_peer();
                false
            }
            Ok(chunk) => {
                if self.sending.record_sent(cx.now, to, &chunk) {
                    apply.retention.record_chunk_sent(cx.now, to);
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
                    cx.send_with(to, &message, Attachment::from(bytes), None);
                    request_read(self.sending.read_ahead(to), cx);
                }
                true
            }
            Err(cause) => {
                cx.warn(format!(
                    "node {to} needs a snapshot, which cannot be read: {cause}"
                ));
                self.failures.record(to, cause, cx);
                false
            }
        }
    }

    /// Cancels this node's own transfers if only a leader may send, and this node does not lead.
    #[cold]
    pub(crate) fn cancel_unless_sender<E: Engine>(&mut self, cx: &Context) {
        // If the log may have holes, any member sends to any other member, and the leader itself
        // may lag the most.
        let only_leaders_send = E::CAPABILITIES.leader && !E::CAPABILITIES.holes;
        if only_leaders_send && !cx.leads() {
            self.sending.end_own_transfers();
        }
    }
}
