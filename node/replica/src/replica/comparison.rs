//! Routes the comparisons of replicas between the driver, the peers and the other parts.

use std::sync::Arc;

use quorate_consensus_api::{Engine, Error, GroupId, Index, LogTime, Membership, NodeId, Time};

use crate::comparison::step::Answer;
use crate::comparison::trail::Outcome;
use crate::comparison::{ComparisonBudget, ComparisonStatus, Comparisons};
use crate::context::outputs::NO_CALLER;
use crate::context::{Context, Serving};
use crate::message::attachment::Attachment;
use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Makes this replica take part in comparisons. The groups of a host share its budget.
    pub fn enable_comparisons(&mut self, hosted: Option<(GroupId, Arc<ComparisonBudget>)>) {
        let mut comparisons = Comparisons::new(hosted, self.cx.engine_status.last);
        comparisons.trails = (self.cx.config.strict_checks == Some(true)).then(Box::default);
        self.comparisons = Some(Box::new(comparisons));
    }

    /// Reports the status of the comparisons. Call it before you report the applied index of that
    /// state.
    pub fn set_comparison_status(&mut self, now: Time, wall: LogTime, status: ComparisonStatus) {
        self.cx.now = now;
        let log_time = self.log_clock.log_time(now).unwrap_or(wall);
        let was_disputed = self.cx.serving == Serving::Disputed;
        let comparisons = self.comparisons.as_mut();
        if let Some(cause) =
            comparisons.and_then(|it| it.set_status(status, log_time, &mut self.cx))
        {
            self.stop(cause);
        } else if self.cx.serving == Serving::Disputed && !was_disputed {
            // A replay after a restart may give another state than the operator has examined.
            self.apply.take_snapshot(NO_CALLER, true, &mut self.cx);
        }
    }

    /// Reports this replica's answer of `round`, and the cause if its digest has failed.
    pub fn digest_finished(
        &mut self,
        now: Time,
        (round, answer, failure): (Index, Answer, Option<String>),
    ) {
        self.cx.now = now;
        if let Some(comparisons) = &mut self.comparisons {
            comparisons.digest_finished(round, answer, failure, &self.cx);
        }
    }

    /// Reports the outcomes of the entries that were applied with strict checks.
    pub fn outcomes_applied(&mut self, outcomes: Vec<Outcome>) {
        let trails = self.comparisons.as_mut().and_then(|it| it.trails.as_mut());
        let effective = self.engine.membership();
        if let Some(cause) = trails.and_then(|it| it.applied(outcomes, effective, &mut self.cx)) {
            self.stop(cause);
        }
    }

    /// Handles the outcomes that a peer has sent.
    pub(super) fn outcomes_received(&mut self, from: NodeId, attachment: Attachment) {
        let trails = self.comparisons.as_mut().and_then(|it| it.trails.as_mut());
        if let Some(cause) = trails.and_then(|it| it.received(from, attachment)) {
            self.stop(cause);
        }
    }

    /// Returns whether this replica is out of service, because its state has differed.
    #[inline]
    pub fn is_diverged(&self) -> bool {
        self.cx.serving != Serving::Yes
    }

    /// Returns the error for the requests of clients, if this replica must not respond from its
    /// state. The driver fails the reads of that state with it.
    #[inline]
    pub fn refusal(&self) -> Option<Error> {
        if self.cx.serving == Serving::Yes {
            return None;
        }
        self.comparisons.as_ref().map(|it| it.refusal(&self.cx))
    }

    /// Refuses the commands of clients, and fetches the state that the operator has chosen.
    #[cold]
    pub(super) fn stay_out_of_service(&mut self) {
        if !self.requests.proposals.is_idle()
            && let Some(refusal) = self.refusal()
        {
            self.requests.proposals.fail_client_commands(&refusal);
        }
        let is_superseded = self
            .comparisons
            .as_ref()
            .is_some_and(|it| it.is_superseded());
        if is_superseded
            && !self
                .transfers
                .lacks_snapshot(self.log.commit(), &self.apply)
        {
            let dispatched = self.apply.queue.next().prev();
            self.transfers.replace_state(dispatched, &mut self.apply);
        }
    }

    /// Sends the applied index to `peer`, if this node is a learner. It reports no progress until
    /// its state has been compared, so that a wrong state never gets a vote.
    #[cold]
    pub(super) fn report_as_learner(&mut self, peer: NodeId) {
        let is_restoring = self
            .transfers
            .lacks_snapshot(self.log.commit(), &self.apply);
        let progress = |members: &Membership, cx: &mut Context| {
            let proposals = &mut self.requests.proposals;
            let comparisons = self.comparisons.as_mut();
            if comparisons.is_none_or(|it| it.check_learner(is_restoring, members, proposals, cx)) {
                self.apply.queue.applied()
            } else {
                Index::ZERO
            }
        };
        self.learner_reports
            .report(peer, progress, &mut self.engine, &mut self.cx);
    }
}
