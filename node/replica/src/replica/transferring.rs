//! Snapshots on their way between members.

use std::cmp::Reverse;

use consensus_api::{Engine, Event, Index, NodeId, SnapshotMark, Time};

use crate::message::attachment::Attachment;
use crate::message::peer_message::{NodeMessage, PeerMessage};
use crate::options::SnapshotSource;
use crate::replica::Replica;
use crate::replica::outputs::Chunk;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// A peer needs a snapshot: from a follower, if this node leads and the options say so; else from this node.
    pub(crate) fn provide_snapshot(&mut self, to: NodeId) {
        if self.transfers.delegations.is_asked(to) {
            return;
        }
        // A transfer that is under way from here continues, even if it was begun on behalf of a former leader.
        match self.best_follower(to).filter(|_| !self.transfers.sending.is_sending(to)) {
            Some(by) => self.transfers.delegate(to, by, self.log.compacted, &mut self.cx),
            None => self.transfers.send(to, &mut self.cx),
        }
    }

    /// A follower that holds what the leader's log no longer does, as far as is known: of those with the least to send the furthest.
    fn best_follower(&self, to: NodeId) -> Option<NodeId> {
        if self.cx.options.snapshot_source == SnapshotSource::Leader || !self.cx.leads() {
            return None;
        }
        let members = self.engine.membership();
        let mut peers = Vec::new();
        self.engine.progress(&mut peers);
        let holds = peers.iter().filter(|peer| {
            let has_it = !peer.needs_snapshot && peer.matched >= self.log.compacted;
            has_it && peer.peer != to && members.contains(peer.peer)
        });
        let load = |follower| self.transfers.delegations.load(follower);
        let best = holds.min_by_key(|peer| (load(peer.peer), Reverse(peer.matched), peer.peer));
        best.map(|peer| peer.peer)
    }

    /// A leader asks this node to send its newest snapshot to another, if it covers the log up to `least`.
    pub(crate) fn snapshot_delegated(&mut self, leader: NodeId, to: NodeId, least: Index) {
        let has_it = self.apply.snapshot >= least && self.apply.snapshot > Index::ZERO;
        let is_peer = to != self.cx.identity.node && self.engine.membership().contains(to);
        self.transfers.send_for(leader, to, has_it && is_peer, &mut self.cx);
    }

    /// The driver has carried out an [`Action::ReadChunk`](crate::Action::ReadChunk), or there is no such piece.
    pub fn chunk_read(&mut self, now: Time, to: NodeId, chunk: Result<Chunk, String>) {
        self.cx.now = now;
        match chunk {
            Ok(chunk) => {
                if self.transfers.sending.sent(now, to, &chunk) {
                    let Chunk { mark, total, offset, bytes } = chunk;
                    let message = NodeMessage::Chunk { mark, total, offset };
                    self.cx.send_with(to, &message, Attachment::from(bytes), None);
                }
            }
            Err(cause) => {
                self.note(format!("node {to} needs a snapshot, which cannot be read: {cause}"));
                self.end_transfer(to, None);
            }
        }
    }

    /// The driver has written a piece of a peer's snapshot, which is there up to `offset` now.
    pub fn chunk_written(&mut self, from: NodeId, index: Index, offset: u64) {
        self.cx.send(from, PeerMessage::ChunkTaken { index, offset });
    }

    /// A peer's snapshot is complete and durable.
    pub fn snapshot_received(&mut self, now: Time, from: NodeId, mark: SnapshotMark, total: u64) {
        self.cx.now = now;
        let index = mark.index;
        self.step(Event::SnapshotReceived { from, mark });
        self.chunk_written(from, index, total);
    }

    pub(crate) fn chunk_taken(&mut self, from: NodeId, index: Index, offset: u64) {
        if self.transfers.taken(from, (index, offset), &mut self.cx) {
            self.end_transfer(from, Some(index));
        }
    }

    #[cold]
    pub(crate) fn retry_transfers(&mut self) {
        // If a log may have holes, any member sends to any other, and the leader itself may lack most.
        let only_leaders_send = E::CAPABILITIES.leader && !E::CAPABILITIES.holes;
        if only_leaders_send && !self.cx.leads() {
            self.transfers.sending.clear();
        }
        while let Some(silent) = self.transfers.retry(&mut self.cx) {
            self.end_transfer(silent, None);
        }
        self.transfers.check_delegations(&mut self.cx);
    }

    /// A snapshot that this node was sending reached its peer up to that entry or, for `None`, did not.
    fn end_transfer(&mut self, to: NodeId, upto: Option<Index>) {
        if self.transfers.end(to, upto, &mut self.cx) {
            self.snapshot_sent(to, upto);
        }
    }

    /// A snapshot that this node's engine wanted reached its peer up to that entry or, for `None`, did not.
    pub(crate) fn snapshot_sent(&mut self, to: NodeId, upto: Option<Index>) {
        if let Some(upto) = upto {
            self.apply.retention.expect(self.cx.now, to, upto.next());
        }
        self.step(Event::SnapshotSent { to, upto });
    }
}
