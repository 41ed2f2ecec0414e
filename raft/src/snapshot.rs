//! Snapshots: how the log changes with one from the leader (thesis, chapter 5). The node transfers them; the
//! engine decides which member needs one.

use consensus_api::mutation::mutated;
use consensus_api::{After, Effects, Index, NodeId, Op, ReadRound, SnapshotMark};

use crate::log::Terms as _;
use crate::progress::Flow;
use crate::raft::{Raft, State};
use crate::{Body, Message, Term};

impl Raft {
    /// A leader's snapshot is here, durable. One that reaches no further than the commit index is ignored: it must not remove the entries
    /// behind it (camunda#6092).
    pub(crate) fn on_snapshot_received(
        &mut self,
        from: NodeId,
        mark: SnapshotMark,
        effects: &mut Effects<Message>,
    ) {
        let mut is_newer = mark.index > self.commit;
        is_newer |= mutated("raft/snapshot-of-the-past");
        if is_newer {
            self.install(mark, effects);
        }
        // So the leader need not wait for the report of the node that sent the snapshot. What is committed agrees with every leader's log
        // (leader completeness).
        if self.leader == Some(from) && matches!(self.state, State::Follower { .. }) {
            let body = Body::Accepted { matched: self.commit, round: ReadRound::default() };
            let accepted = Message { term: self.term, body };
            effects.send(from, After::Durable(effects.newest_write()), accepted);
        }
    }

    fn install(&mut self, mark: SnapshotMark, effects: &mut Effects<Message>) {
        let (now, index, generation) = (self.timers.now, mark.index, mark.generation);
        if generation.round > self.term.0 {
            self.enter_term(Term(generation.round), None, effects); // no log is ahead of its term
        }
        // The entries behind it stay if the log holds its last entry. Otherwise all that is not committed may conflict with it, that last
        // entry included (thesis, section 5.3; hashicorp/raft#697).
        let mut agrees = self.log.agrees_at(index, generation);
        agrees |= mutated("raft/snapshot-keeps-a-conflict");
        if !agrees {
            if matches!(self.state, State::Leader(_)) {
                self.step_down(effects); // a leader that lacks what is committed has been succeeded
            }
            self.log.write(now, Op::TruncateFrom(self.commit.next()), effects);
        }
        self.log.compact(now, mark.clone(), index, effects);
        self.refresh_membership(effects);
        effects.restore = Some(mark);
        self.commit_upto(index, effects);
        self.answer_reads(effects);
    }

    /// A snapshot reached its peer or, for `None`, did not. That is not an acknowledgement: the leader probes the peer's log.
    pub(crate) fn on_snapshot_sent(&mut self, to: NodeId, upto: Option<Index>) {
        let Some(peer) = self.peer_mut(to) else { return };
        if matches!(peer.flow, Flow::Snapshot) {
            match upto {
                Some(upto) => peer.probe(upto.next(), false),
                // Not again at once: after the peer's next answer.
                None => peer.probe(peer.next, true),
            }
        }
    }
}
