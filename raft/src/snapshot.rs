//! Installing a snapshot from the leader (thesis, chapter 5). The engine decides which member needs
//! a snapshot, and the node transfers it.

use quorate_consensus_api::{After, Effects, Index, NodeId, Op, SnapshotMark};
use quorate_engine::ReadRound;
use quorate_mutation::mutated;

use crate::log::RaftLog as _;
use crate::progress::ProgressState;
use crate::raft::{Raft, State};
use crate::{Body, Message, Term};

impl Raft {
    /// Installs a received, durable snapshot. Ignores a snapshot at or below the commit index,
    /// which must not remove later entries (camunda#6092).
    pub(crate) fn on_snapshot_received(
        &mut self,
        from: NodeId,
        mark: SnapshotMark,
        effects: &mut Effects<Message>,
    ) {
        let mut is_newer = mark.index > self.commit;
        is_newer |= mutated("raft/snapshot-of-the-past");
        if is_newer {
            self.install(from, mark, effects);
        }
        // Acknowledge now, so that the leader need not wait for the sender's report. Committed
        // entries match every leader's log (leader completeness).
        if self.leader == Some(from) && matches!(self.state, State::Follower { .. }) {
            let body = Body::Accepted {
                matched: self.commit,
                round: ReadRound::default(),
            };
            let accepted = Message {
                term: self.term,
                body,
            };
            effects.send(from, After::Durable(effects.newest_write()), accepted);
        }
    }

    /// Replaces the covered prefix of the log with the snapshot `mark`, and has the node restore
    /// the state machine.
    fn install(&mut self, from: NodeId, mark: SnapshotMark, effects: &mut Effects<Message>) {
        let now = self.timers.now;
        let index = mark.index;
        let generation = mark.generation;
        if generation.round > self.term.0 {
            self.enter_term(Term(generation.round), None, effects); // the term must not be lower than the term of the last entry
        }
        // Later entries stay if the log holds the snapshot's last entry. Otherwise every
        // uncommitted entry may conflict with the snapshot, including the entry at the snapshot's
        // index (thesis, section 5.3; hashicorp/raft#697).
        let mut agrees = self.log.agrees_at(index, generation);
        agrees |= mutated("raft/snapshot-keeps-a-conflict");
        if !agrees {
            if matches!(self.state, State::Leader(_)) {
                self.step_down(effects); // a leader that lacks committed entries is stale
            }
            self.log
                .write(now, Op::TruncateFrom(self.commit.next()), effects);
        }
        // A snapshot that is found at a start may be this node's own. The log then has all its
        // entries (log matching), and the node decides how many of them to retain.
        let mut keeps_log = agrees && from == self.node;
        keeps_log &= !mutated("raft/own-snapshot-drops-log");
        let upto = if keeps_log {
            self.log.compacted()
        } else {
            index
        };
        self.log.compact(now, mark.clone(), upto, effects);
        self.refresh_membership(effects);
        effects.restore = Some(mark);
        self.commit_upto(index, effects);
        self.complete_reads(effects);
    }

    /// Handles the end of a snapshot transfer, which failed if `upto` is `None`. Success is not an
    /// acknowledgement, so the leader probes the peer.
    pub(crate) fn on_snapshot_sent(&mut self, to: NodeId, upto: Option<Index>) {
        let Some(peer) = self.peer_mut(to) else {
            return;
        };
        if matches!(peer.state, ProgressState::Snapshot) {
            match upto {
                Some(upto) => peer.become_probe(upto.next(), false),
                // Retry only after the peer's next response.
                None => peer.become_probe(peer.next, true),
            }
        }
    }
}
