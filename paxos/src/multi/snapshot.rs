//! Snapshots: how the log changes with one from another member. The node transfers them.

use consensus_api::mutation::mutated;
use consensus_api::{Effects, SnapshotMark};

use super::{Message, MultiPaxos};

impl MultiPaxos {
    /// Another member's snapshot is here, durable. It replaces the log up to its index, and nothing else: values that
    /// were accepted above stay. (Raft would truncate them. Here they may be chosen.)
    ///
    /// As with chosen entries, the ballot at which they were chosen is promised: otherwise a proposer of a lower one
    /// would continue to lead, and announce as its own what others chose. But not while a lease is valid that this
    /// member has granted, because the new voters may have chosen the entries without the grantors: then the state is
    /// installed, and the promise waits until a proposer asks for it. (A member that proposes has granted no lease.)
    pub(super) fn on_snapshot_received(&mut self, mark: SnapshotMark, effects: &mut Effects<Message>) {
        if mark.index <= self.commit {
            return;
        }
        let mut may_follow = self.may_follow(mark.generation);
        may_follow |= mutated("paxos/snapshot-ends-a-lease");
        if may_follow && mark.generation > self.acceptor.promised() {
            self.promise(mark.generation, effects);
        }
        self.acceptor.see(mark.generation);
        let index = mark.index;
        self.log.compact(self.timers.now, mark.clone(), index, effects);
        effects.restore = Some(mark);
        self.watermark.write(effects.newest_write(), index);
        self.commit_upto(index, effects);
        self.refresh_membership(effects);
        self.follow_commit(effects);
    }
}
