//! Routes the notes that protect acknowledged writes from a damaged or rolled-back disk.

use bytes::Bytes;
use quorate_consensus_api::{Engine, LogSummary, Note};
use quorate_mutation::mutated;

use crate::context::outputs::Action;
use crate::lost_tail::TailRecovery;
use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Restores what earlier incarnations have seen of the peers, from
    /// [`LogStorage::peer_states`](quorate_consensus_api::LogStorage::peer_states). Call it before
    /// the first transport event.
    pub fn restore_peer_states(&mut self, states: Bytes) {
        if !mutated("node/peer-states-forgotten") {
            self.rollback.restore(states);
        }
    }

    /// Lets this node's votes count fully again. The replica does so once it has caught up. An
    /// earlier call accepts the loss of acknowledged writes.
    pub fn forget_lost_tail(&mut self) {
        if self.tail_recovery.take().is_some() {
            self.engine.forget_lost_tail();
            self.cx.actions.push(Action::KeepNote(Note::TailRecovered));
        }
    }

    /// Begins the recovery of a lost tail, if the recovered log has one.
    pub(super) fn begin_tail_recovery(&mut self, summary: &LogSummary) {
        if summary.lost_tail.is_none() {
            return;
        }
        if summary.is_tail_accepted {
            self.engine.forget_lost_tail();
        }
        let recovery = TailRecovery::new(summary.is_tail_accepted, &self.cx);
        self.tail_recovery = Some(recovery.into());
    }

    /// Continues or ends the recovery of a lost tail.
    #[cold]
    pub(super) fn recover_tail(&mut self) {
        let Some(recovery) = &mut self.tail_recovery else {
            return;
        };
        if recovery.is_complete(self.log.durable_commit()) {
            return self.forget_lost_tail();
        }
        recovery.advance(self.engine.membership(), &mut self.requests, &mut self.cx);
    }
}
