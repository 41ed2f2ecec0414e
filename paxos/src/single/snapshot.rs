//! Installation of a snapshot from another member. The node does the transfer.

use quorate_consensus_api::{Effects, SnapshotMark};

use super::{Message, Paxos};

impl Paxos {
    /// Installs a durable snapshot from another member. The snapshot replaces only the log up to
    /// its index. The promise and the values accepted above that index stay.
    ///
    /// The snapshot may or may not contain this member's own proposal. The proposal is therefore
    /// dropped, and the node reports its outcome as unknown.
    pub(super) fn on_snapshot_received(
        &mut self,
        mark: SnapshotMark,
        effects: &mut Effects<Message>,
    ) {
        if mark.index <= self.commit {
            return;
        }
        let index = mark.index;
        self.log
            .compact(self.timers.now, mark.clone(), index, effects);
        effects.restore = Some(mark);
        self.own_proposal = None;
        self.change.on_snapshot(effects);
        self.commit_upto(index, effects);
    }
}
