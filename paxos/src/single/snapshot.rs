//! Snapshots: how the log changes with one from another member. The node transfers them.

use consensus_api::{Effects, SnapshotMark};

use super::{Message, Paxos};

impl Paxos {
    /// Another member's snapshot is here, durable. It replaces the log up to its index, and nothing else: the promise
    /// stays valid, and values that were accepted above stay.
    ///
    /// It is unknown whether the snapshot contains this member's own proposal. So that is not proposed again, and the
    /// node reports its outcome as unknown.
    pub(super) fn on_snapshot_received(&mut self, mark: SnapshotMark, effects: &mut Effects<Message>) {
        if mark.index <= self.commit {
            return;
        }
        let index = mark.index;
        self.log.compact(self.timers.now, mark.clone(), index, effects);
        effects.restore = Some(mark);
        self.wanted = None;
        self.commit_upto(index, effects);
    }
}
