//! [`LearnerReports`]: tells the engine how far the state machines of learners have come, so that a
//! learner becomes a voter only once it has applied the log.

use quorate_consensus_api::{Engine, Index, Membership, NodeId, Time};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::members::leaderless::changes_leaderless;
use crate::message::peer_message::PeerMessage;

/// This node's reports of its applied index, while it is a learner.
#[derive(Default, Debug)]
pub(crate) struct LearnerReports {
    /// The earliest time of the next report.
    report_at: Time,
}

impl LearnerReports {
    /// Returns whether a message of the engine should cause a report.
    #[inline]
    pub(crate) fn is_due(&self, now: Time) -> bool {
        now >= self.report_at
    }

    /// Sends the applied index to `peer`, if this node is a learner and `peer` is its leader. Each
    /// report follows a message of the leader, so a lost report needs no timer, and a quiescent
    /// group sends no reports. Without a leader, any member may execute the promotion.
    /// `progress` returns the index to report.
    #[cold]
    pub(crate) fn report<E: Engine>(
        &mut self,
        peer: NodeId,
        progress: impl FnOnce(&Membership, &mut Context) -> Index,
        engine: &mut E,
        cx: &mut Context,
    ) {
        if cx.engine_status.leader != Some(peer) && !changes_leaderless::<E>() {
            return;
        }
        self.report_at = cx.now + cx.config.heartbeat / 2;
        let me = cx.identity.node;
        let members = engine.membership();
        if members.is_voter(me) || cx.origin.get().is_none() {
            return;
        }
        let applied = progress(members, cx);
        if !changes_leaderless::<E>() {
            return cx.send(peer, PeerMessage::Applied(applied));
        }
        if members.contains(me) {
            for member in members.members().filter(|member| *member != me) {
                cx.send(member, PeerMessage::Applied(applied));
            }
            learner_applied(me, applied, engine, cx);
        }
    }
}

/// Makes the engine wait for the state machines of the new voters in `next`. Only the members
/// of a cluster with an ID send reports.
pub(crate) fn await_applied_reports(next: &Membership, engine: &mut impl Engine, cx: &Context) {
    for &voter in next.voters() {
        if cx.origin.get().is_some() && !engine.membership().is_voter(voter) {
            learner_applied(voter, Index::ZERO, engine, cx);
        }
    }
}

/// Passes the applied index of a learner to the leader's engine.
pub(crate) fn learner_applied<E: Engine>(
    learner: NodeId,
    applied: Index,
    engine: &mut E,
    cx: &Context,
) {
    if mutated("node/promoted-before-applied") {
        return;
    }
    if cx.leads() || changes_leaderless::<E>() {
        engine.record_applied(learner, applied);
    }
}
