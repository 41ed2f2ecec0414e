//! Installation of a snapshot from another member. The node does the transfer.

use quorate_consensus_api::{Effects, SnapshotMark};
use quorate_mutation::mutated;

use super::{Message, MultiPaxos};

impl MultiPaxos {
    /// Installs a durable snapshot from another member. The snapshot replaces only the log up to
    /// its index. Values accepted above that index stay, because they may be chosen; Raft would
    /// truncate them.
    ///
    /// As for chosen entries, the snapshot's ballot is promised. Otherwise a proposer with a lower
    /// ballot would keep leading, and announce slots that others chose as its own. The exception is
    /// a valid lease that this member has granted, because new voters may have chosen the entries
    /// without the grantors. The state is then installed, and the promise waits until a proposer
    /// requests it. A proposer has granted no lease.
    pub(super) fn on_snapshot_received(
        &mut self,
        mark: SnapshotMark,
        effects: &mut Effects<Message>,
    ) {
        if mark.index <= self.commit {
            return;
        }
        let mut may_follow = self.may_follow(mark.generation);
        may_follow |= mutated("paxos/snapshot-ends-a-lease");
        if may_follow && mark.generation > self.acceptor.promised() {
            self.promise(mark.generation, effects);
        }
        self.acceptor.observe(mark.generation);
        let index = mark.index;
        self.log
            .compact(self.timers.now, mark.clone(), index, effects);
        effects.restore = Some(mark);
        self.watermark.record_write(effects.newest_write(), index);
        self.commit_upto(index, effects);
        self.refresh_membership(effects);
        self.follow_commit(effects);
    }
}
