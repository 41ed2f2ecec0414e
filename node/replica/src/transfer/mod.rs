//! [`SnapshotTransfers`]: sends snapshots to members that need compacted entries, and receives
//! snapshots.
//!
//! A leader may *delegate* a transfer to a follower, which then sends its own snapshot.

pub(crate) mod adaptive_window;
mod deferred;
pub(crate) mod delegation;
mod events;
pub(crate) mod failures;
mod fetch;
mod in_flight;
pub(crate) mod sending;

use std::time::Duration;

use quorate_consensus_api::{Index, NodeId, StoreId, Time, WriteSeq};

use self::deferred::DeferredTransfers;
use self::delegation::Delegations;
use self::fetch::Fetch;
use self::sending::{EndedTransfer, OutgoingTransfers, Overdue};
use crate::context::Context;
use crate::context::outputs::{Action, Chunk, ChunkRead, ChunkWrite};
use crate::log_field::log_field;
use crate::message::peer_message::{PeerMessage, TransferProgress};
use crate::transfer::failures::SnapshotFailures;

/// The snapshot transfers that this node makes or has delegated.
#[derive(Debug)]
pub(crate) struct SnapshotTransfers {
    pub(crate) sending: OutgoingTransfers,
    delegations: Delegations,
    deferred: DeferredTransfers,
    /// The failures to read the snapshot that another member needs.
    pub(crate) failures: SnapshotFailures,
    /// Set while the state machine waits for a snapshot from a peer.
    fetch: Option<Box<Fetch>>,
    /// The index of the snapshot that a peer has sent a needed chunk of last, or zero. This node
    /// lacks committed entries until its commit index reaches that index.
    incoming: Index,
    /// Set until the cluster ID is durable. No received chunk is written before that.
    origin_write: Option<Box<OriginWrite>>,
}

/// The write of the cluster ID to the log, while it is in flight.
#[derive(Debug)]
struct OriginWrite {
    seq: WriteSeq,
    /// The newest received chunk, which waits for the write.
    waiting: Option<ChunkWrite>,
}

impl SnapshotTransfers {
    /// Returns an empty state. All timeouts are multiples of `retry_after`.
    pub(crate) fn new(retry_after: Duration) -> Self {
        Self {
            sending: OutgoingTransfers::new(retry_after * 2),
            delegations: Delegations::new(retry_after * 4),
            deferred: DeferredTransfers::new(retry_after),
            failures: SnapshotFailures::default(),
            fetch: None,
            incoming: Index::ZERO,
            origin_write: None,
        }
    }

    /// Makes received snapshots wait for write `seq`, which stores the cluster ID. The snapshot of
    /// a backup has no cluster ID, so a node that stored only that snapshot would be rejected after
    /// a crash.
    pub(crate) fn await_origin(&mut self, seq: WriteSeq) {
        self.origin_write = Some(Box::new(OriginWrite { seq, waiting: None }));
    }

    /// Records that all writes up to `seq` are durable.
    pub(crate) fn mark_durable(&mut self, seq: WriteSeq, commit: Index, cx: &mut Context) {
        if let Some(waiting) = self
            .origin_write
            .take_if(|write| write.seq <= seq)
            .and_then(|write| write.waiting)
        {
            self.receive(waiting.from, waiting.store, waiting.chunk, commit, cx);
        }
    }

    /// Handles a snapshot chunk from a peer. `commit` is this node's commit index.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        store: StoreId,
        chunk: Chunk,
        commit: Index,
        cx: &mut Context,
    ) {
        let index = chunk.mark.index;
        let total = chunk.total;
        let is_needed = match &mut self.fetch {
            Some(fetch) => fetch.accept_chunk(index, cx),
            None => index > commit,
        };
        if !is_needed {
            // This node already has the entries, or needs a newer snapshot. The acknowledgement
            // ends the transfer.
            cx.send(
                from,
                PeerMessage::ChunkAck {
                    index,
                    offset: total,
                },
            );
        } else if chunk.bytes.is_empty() || chunk.offset >= total {
            cx.warn(format!(
                "node {from} sent an invalid snapshot chunk; it was dropped"
            ));
        } else if let Some(write) = &mut self.origin_write {
            write.waiting = Some(ChunkWrite { from, store, chunk });
        } else {
            self.incoming = index;
            cx.actions
                .push(Action::WriteChunk(ChunkWrite { from, store, chunk }));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sending.is_empty() && self.delegations.is_empty() && self.deferred.is_empty()
    }

    /// Returns the time at which a chunk is resent, a progress report is due or overdue, or a
    /// transfer fails.
    #[cold]
    pub(crate) fn next_deadline(&self) -> Time {
        self.sending
            .next_deadline()
            .min(self.delegations.next_deadline())
            .min(self.deferred.next_deadline())
    }

    /// Returns the lowest index that a peer will need after a snapshot in flight. `is_served` says
    /// whether the log is retained for a peer.
    pub(crate) fn lowest_needed_index(&self, is_served: impl Fn(NodeId) -> bool) -> Index {
        self.sending
            .lowest_needed_index(&is_served)
            .min(self.delegations.lowest_needed_index(&is_served))
    }

    /// Starts sending this node's newest snapshot to `to`, after the backoff of a failed read.
    pub(crate) fn send(&mut self, to: NodeId, cx: &mut Context) {
        if let Some(first) = self.sending.begin(to) {
            request_read(self.sending.after_backoff(cx.now, first), cx);
        }
    }

    /// Asks the follower `by` to send a snapshot that reaches at least index `least` to `to`.
    pub(crate) fn delegate(&mut self, to: NodeId, by: NodeId, least: Index, cx: &mut Context) {
        let node = log_field(cx.identity.node);
        tracing::debug!(
            node,
            to = log_field(to),
            by = log_field(by),
            "a follower is to send a snapshot"
        );
        self.delegations.insert(cx.now, to, by, least);
        cx.send(by, PeerMessage::SnapshotDelegated { to, least });
    }

    /// Starts a transfer that `leader` has delegated to this node. Reports a failure instead unless
    /// `can_send` is set.
    pub(crate) fn send_for(
        &mut self,
        leader: NodeId,
        to: NodeId,
        can_send: bool,
        cx: &mut Context,
    ) {
        // Another member can send the snapshot before this node's backoff ends.
        let can_read = self.sending.is_sending(to) || !self.sending.is_backing_off(cx.now);
        // The end of a transfer for this node's own engine is reported only to that engine.
        if can_send && can_read && !self.sending.is_sending_itself(to) {
            request_read(self.sending.begin_for(cx.now, to, leader), cx);
        } else {
            cx.send(
                leader,
                PeerMessage::SnapshotProgress {
                    to,
                    progress: TransferProgress::Failed,
                },
            );
        }
    }

    /// Handles a progress report on a delegated transfer. Returns the snapshot's index if the
    /// transfer has completed.
    pub(crate) fn handle_progress(
        &mut self,
        by: NodeId,
        to: NodeId,
        progress: TransferProgress,
        cx: &mut Context,
    ) -> Option<Index> {
        match progress {
            TransferProgress::InProgress => self.delegations.record_progress(cx.now, to, by),
            TransferProgress::Sent(upto) => return self.delegations.end(to, by).then_some(upto),
            TransferProgress::Failed if self.delegations.end(to, by) => self.send_instead(to, cx),
            TransferProgress::Failed => {} // a stale report
        }
        None
    }

    /// Sends the snapshot from this node, because the follower has failed to.
    fn send_instead(&mut self, to: NodeId, cx: &mut Context) {
        let node = log_field(cx.identity.node);
        tracing::debug!(
            node,
            to = log_field(to),
            "no follower sends the snapshot, so the leader does"
        );
        self.send(to, cx);
    }

    /// Takes over the transfers that were delegated to the unreachable follower `by`.
    pub(crate) fn delegate_unreachable(&mut self, by: NodeId, cx: &mut Context) {
        for to in self.delegations.receivers_of(by) {
            self.delegations.end(to, by);
            self.send_instead(to, cx);
        }
    }

    /// Sends the progress reports that are due, and takes over the transfers whose followers have
    /// timed out.
    pub(crate) fn check_delegations(&mut self, cx: &mut Context) {
        while let Some((leader, to)) = self.sending.progress_report_due(cx.now) {
            cx.send(
                leader,
                PeerMessage::SnapshotProgress {
                    to,
                    progress: TransferProgress::InProgress,
                },
            );
        }
        if !cx.leads() {
            self.delegations.clear();
        }
        while let Some(to) = self.delegations.take_overdue(cx.now) {
            self.send_instead(to, cx);
        }
    }

    /// Requests the chunks that have timed out again. Returns a peer whose transfer has failed.
    /// Call it until it returns `None`.
    pub(crate) fn retry(&mut self, cx: &mut Context) -> Option<NodeId> {
        loop {
            match self.sending.take_overdue(cx.now)? {
                Overdue::Resend(again) => request_read(Some(again), cx),
                Overdue::Failed(to) => return Some(to),
            }
        }
    }

    /// Handles the acknowledgement of the snapshot at `index` up to `offset`. Returns whether the
    /// transfer is complete.
    pub(crate) fn handle_ack(
        &mut self,
        to: NodeId,
        index: Index,
        offset: u64,
        cx: &mut Context,
    ) -> bool {
        let is_complete = self.sending.is_complete(to, index, offset);
        if !is_complete {
            request_read(self.sending.handle_ack(cx.now, to, index, offset), cx);
        }
        is_complete
    }

    /// Ends the transfer to `to`. `upto` is the snapshot's index, or `None` after a failure.
    /// Reports a delegated transfer to its leader. Returns whether this node's own engine had
    /// requested the transfer.
    pub(crate) fn end(&mut self, to: NodeId, upto: Option<Index>, cx: &mut Context) -> bool {
        self.sending.record_outcome(cx.now, to, upto.is_some());
        let Some(EndedTransfer { leader }) = self.sending.end(to, upto) else {
            return false;
        };
        if let Some(leader) = leader {
            let progress = upto.map_or(TransferProgress::Failed, TransferProgress::Sent);
            cx.send(leader, PeerMessage::SnapshotProgress { to, progress });
        }
        leader.is_none()
    }
}

/// Asks the driver to read `chunk`, if there is a chunk to read.
fn request_read(chunk: Option<ChunkRead>, cx: &mut Context) {
    if let Some(chunk) = chunk {
        cx.actions.push(Action::ReadChunk(chunk));
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Generation, Membership, SnapshotMark};

    use super::*;
    use crate::context::tests::context;

    #[test]
    fn other_frame_of_bulk_lane_is_no_chunk() {
        let mut cx = context(1);
        let mark = SnapshotMark {
            index: Index(9),
            generation: Generation::ZERO,
            membership: Membership::default(),
        };
        let chunk = PeerMessage::Chunk {
            mark,
            total: 1,
            offset: 0,
        };
        cx.send(NodeId(2), chunk);
        cx.send(NodeId(2), PeerMessage::Outcomes);
        assert!(
            cx.frames
                .iter()
                .map(|frame| frame.is_chunk)
                .eq([true, false])
        );
    }

    #[test]
    fn chunk_before_cluster_id_is_durable_waits() {
        let mut cx = context(1);
        let from = NodeId(2);
        let store = StoreId(2);
        let mark = SnapshotMark {
            index: Index(9),
            generation: Generation::ZERO,
            membership: Membership::default(),
        };
        let chunk = Chunk {
            mark,
            total: 1,
            offset: 0,
            bytes: vec![0].into(),
        };
        let mut transfers = SnapshotTransfers::new(Duration::from_secs(1));
        transfers.await_origin(WriteSeq(2));
        transfers.receive(from, store, chunk.clone(), Index::ZERO, &mut cx);
        transfers.mark_durable(WriteSeq(1), Index::ZERO, &mut cx);
        assert_eq!(cx.actions, []);
        transfers.mark_durable(WriteSeq(2), Index::ZERO, &mut cx);
        assert_eq!(
            cx.actions,
            [Action::WriteChunk(ChunkWrite { from, store, chunk })]
        );
    }

    #[test]
    fn failed_reads_postpone_next_transfer_with_growing_backoff() {
        let mut cx = context(1);
        let to = NodeId(3);
        let mut transfers = SnapshotTransfers::new(Duration::from_secs(2));
        transfers.send(to, &mut cx);
        let backoffs = [(); 8].map(|()| {
            assert_eq!(std::mem::take(&mut cx.actions).len(), 1);
            assert!(transfers.end(to, None, &mut cx));
            transfers.send(to, &mut cx);
            assert!(cx.actions.is_empty() && transfers.lowest_needed_index(|_| true) > Index(1));
            let backoff = transfers.sending.next_deadline().since(cx.now);
            cx.now = cx.now + backoff;
            assert_eq!(transfers.retry(&mut cx), None);
            backoff.as_secs()
        });
        assert_eq!(backoffs, [1, 2, 4, 8, 16, 32, 64, 64]);
    }

    #[test]
    fn failed_delegation_falls_back_to_leader() {
        let mut cx = context(1);
        let [by, to] = [2, 3].map(NodeId);
        let mut transfers = SnapshotTransfers::new(Duration::from_secs(1));
        transfers.delegate(to, by, Index(9), &mut cx);
        assert!(cx.actions.is_empty() && transfers.lowest_needed_index(|_| true) == Index(10));
        assert_eq!(
            transfers.handle_progress(by, to, TransferProgress::Failed, &mut cx),
            None
        );
        assert_eq!(
            cx.actions,
            [Action::ReadChunk(ChunkRead {
                to,
                index: None,
                offset: 0,
                bytes_max: sending::SMALL_CHUNK_BYTES,
            })]
        );
    }
}
