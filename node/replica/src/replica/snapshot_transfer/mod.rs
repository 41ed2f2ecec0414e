//! [`SnapshotTransfers`]: how members that are far behind get a snapshot.

pub(crate) mod delegation;
pub(crate) mod sending;

use std::time::Duration;

use consensus_api::{Index, NodeId, StoreId, WriteSeq};

use self::delegation::Delegations;
use self::sending::{Ended, Transfers};
use crate::message::peer_message::{PeerMessage, TransferProgress};
use crate::replica::context::Context;
use crate::replica::outputs::{Action, Chunk, ChunkRead, ChunkWrite};

/// The snapshots that are being sent, by this node or on its behalf.
#[derive(Debug)]
pub(crate) struct SnapshotTransfers {
    pub(crate) sending: Transfers,
    pub(crate) delegations: Delegations,
    origin_write: Option<Box<OriginWrite>>,
}

/// The write of the cluster ID to the log, while it is in flight.
#[derive(Debug)]
struct OriginWrite {
    seq: WriteSeq,
    /// The newest piece of a snapshot that waits for the write.
    waiting: Option<ChunkWrite>,
}

impl SnapshotTransfers {
    pub(crate) fn new(retry_after: Duration) -> Self {
        Self {
            sending: Transfers::new(retry_after * 2),
            delegations: Delegations::new(retry_after * 4),
            origin_write: None,
        }
    }

    /// This write stores the cluster ID, and received snapshots wait for it. The snapshot of a backup has no cluster ID, so a node that
    /// stored only that snapshot would be refused after a crash.
    pub(crate) fn await_origin(&mut self, seq: WriteSeq) {
        self.origin_write = Some(Box::new(OriginWrite { seq, waiting: None }));
    }

    /// All writes up to `seq` are durable.
    pub(crate) fn durable(&mut self, seq: WriteSeq, commit: Index, cx: &mut Context) {
        if let Some(waiting) =
            self.origin_write.take_if(|write| write.seq <= seq).and_then(|write| write.waiting)
        {
            self.receive((waiting.from, waiting.store), waiting.chunk, commit, cx);
        }
    }

    /// A peer sends a piece of a snapshot to this node, whose log is committed up to `commit`.
    pub(crate) fn receive(
        &mut self,
        (from, store): (NodeId, StoreId),
        chunk: Chunk,
        commit: Index,
        cx: &mut Context,
    ) {
        let (index, total) = (chunk.mark.index, chunk.total);
        if index <= commit {
            // Already there: the answer ends the transfer.
            cx.send(from, PeerMessage::ChunkTaken { index, offset: total });
        } else if chunk.bytes.is_empty() || chunk.offset >= total {
            cx.note(format!("node {from} sent an invalid piece of a snapshot; it was dropped"));
        } else if let Some(write) = &mut self.origin_write {
            write.waiting = Some(ChunkWrite { from, store, chunk });
        } else {
            cx.actions.push(Action::WriteChunk(ChunkWrite { from, store, chunk }));
        }
    }

    pub(crate) fn are_none(&self) -> bool {
        self.sending.are_none() && self.delegations.are_none()
    }

    /// The first entry that a peer will need after a snapshot under way.
    pub(crate) fn needed(&self) -> Index {
        self.sending.needed().min(self.delegations.needed())
    }

    /// This node sends its newest snapshot to a peer.
    pub(crate) fn send(&mut self, to: NodeId, cx: &mut Context) {
        read(self.sending.begin(to), cx);
    }

    /// This node leads, and has a follower send a snapshot that covers the log at least up to there.
    pub(crate) fn delegate(&mut self, to: NodeId, by: NodeId, least: Index, cx: &mut Context) {
        let node = cx.identity.node.0;
        tracing::debug!(node, to = to.0, by = by.0, "a follower is to send a snapshot");
        self.delegations.ask(cx.now, to, by, least);
        cx.send(by, PeerMessage::SnapshotDelegated { to, least });
    }

    /// A leader asks this node to send its newest snapshot on its behalf, which it can do or not.
    pub(crate) fn send_for(&mut self, leader: NodeId, to: NodeId, can: bool, cx: &mut Context) {
        // The end of a transfer of this node's own is reported to its own engine alone.
        if can && !self.sending.is_sending_itself(to) {
            read(self.sending.begin_for(cx.now, to, leader), cx);
        } else {
            cx.send(leader, PeerMessage::SnapshotProgress { to, progress: TransferProgress::Failed });
        }
    }

    /// A follower reports on the snapshot that it was asked to send. Returns how far the log is covered if it has arrived.
    pub(crate) fn reported(
        &mut self,
        by: NodeId,
        (to, progress): (NodeId, TransferProgress),
        cx: &mut Context,
    ) -> Option<Index> {
        match progress {
            TransferProgress::UnderWay => self.delegations.is_alive(cx.now, to, by),
            TransferProgress::Sent(upto) => return self.delegations.end(to, by).then_some(upto),
            TransferProgress::Failed if self.delegations.end(to, by) => self.send_instead(to, cx),
            TransferProgress::Failed => {} // of an earlier request
        }
        None
    }

    /// The follower does not send the snapshot, so this node does.
    fn send_instead(&mut self, to: NodeId, cx: &mut Context) {
        let node = cx.identity.node.0;
        tracing::debug!(node, to = to.0, "no follower sends the snapshot, so the leader does");
        self.send(to, cx);
    }

    /// The transport has lost this follower: this node sends what the follower was to send.
    pub(crate) fn lose_delegate(&mut self, by: NodeId, cx: &mut Context) {
        for to in self.delegations.asked_of(by) {
            self.delegations.end(to, by);
            self.send_instead(to, cx);
        }
    }

    /// Reports progress to the leaders that this node sends for, and takes over from followers that are silent for too long.
    pub(crate) fn check_delegations(&mut self, cx: &mut Context) {
        while let Some((leader, to)) = self.sending.progress_report_due(cx.now) {
            cx.send(leader, PeerMessage::SnapshotProgress { to, progress: TransferProgress::UnderWay });
        }
        if !cx.leads() {
            self.delegations.clear();
        }
        while let Some(to) = self.delegations.take_overdue(cx.now) {
            self.send_instead(to, cx);
        }
    }

    /// Has pieces without an answer read again. Returns a peer that does not answer, until there is none.
    pub(crate) fn retry(&mut self, cx: &mut Context) -> Option<NodeId> {
        loop {
            match self.sending.overdue(cx.now)? {
                Ok(again) => read(Some(again), cx),
                Err(to) => return Some(to),
            }
        }
    }

    /// The peer has that snapshot up to `offset`. Returns whether that is all of it.
    pub(crate) fn taken(&mut self, to: NodeId, (index, offset): (Index, u64), cx: &mut Context) -> bool {
        let is_complete = self.sending.is_complete(to, index, offset);
        if !is_complete {
            read(self.sending.taken(cx.now, to, index, offset), cx);
        }
        is_complete
    }

    /// A snapshot reached its peer up to that entry or, for `None`, did not. Reports it to the leader that asked for it. Returns whether it
    /// was this node's own engine.
    pub(crate) fn end(&mut self, to: NodeId, upto: Option<Index>, cx: &mut Context) -> bool {
        let Some(Ended { leader }) = self.sending.end(to, upto) else { return false };
        if let Some(leader) = leader {
            let progress = upto.map_or(TransferProgress::Failed, TransferProgress::Sent);
            cx.send(leader, PeerMessage::SnapshotProgress { to, progress });
        }
        leader.is_none()
    }
}

fn read(piece: Option<ChunkRead>, cx: &mut Context) {
    cx.actions.extend(piece.map(Action::ReadChunk));
}

#[cfg(test)]
mod tests {
    use consensus_api::{Generation, Membership, SnapshotMark};

    use super::*;
    use crate::replica::context::tests::context;

    #[test]
    fn piece_that_arrives_before_the_cluster_id_is_durable_waits() {
        let (mut cx, from, store) = (context(1), NodeId(2), StoreId(2));
        let mark =
            SnapshotMark { index: Index(9), generation: Generation::ZERO, membership: Membership::default() };
        let chunk = Chunk { mark, total: 1, offset: 0, bytes: vec![0].into() };
        let mut transfers = SnapshotTransfers::new(Duration::from_secs(1));
        transfers.await_origin(WriteSeq(2));
        transfers.receive((from, store), chunk.clone(), Index::ZERO, &mut cx);
        transfers.durable(WriteSeq(1), Index::ZERO, &mut cx);
        assert!(cx.actions.is_empty());
        transfers.durable(WriteSeq(2), Index::ZERO, &mut cx);
        assert_eq!(cx.actions, [Action::WriteChunk(ChunkWrite { from, store, chunk })]);
    }

    #[test]
    fn the_leader_sends_a_snapshot_itself_if_its_follower_cannot() {
        let (mut cx, [by, to]) = (context(1), [2, 3].map(NodeId));
        let mut transfers = SnapshotTransfers::new(Duration::from_secs(1));
        transfers.delegate(to, by, Index(9), &mut cx);
        assert!(cx.actions.is_empty() && transfers.needed() == Index(10));
        assert_eq!(transfers.reported(by, (to, TransferProgress::Failed), &mut cx), None);
        assert_eq!(cx.actions, [Action::ReadChunk(ChunkRead { to, index: None, offset: 0 })]);
    }
}
