//! [`QuorumChecks`]: a leader confirms that a quorum of the new voters is reachable before it
//! begins a membership change.
//!
//! With node 2 down, a cluster of three continues, but node 3 must not be removed: node 1 alone is
//! no majority of nodes 1 and 2, so nothing could be committed any more. Recent contact is no
//! proof, because node 2 may have failed since. So the leader probes the new voters, and counts
//! only responses to probes that it sent after the request arrived.
//!
//! The probe is a [`ClockMessage::Query`]. Members of every release respond to it, and the response
//! repeats the time of the query.
//!
//! The node that executes the request may have missed a membership: it may be deposed, or still be
//! learning the slots of an earlier leader, or its engine has no leader. It could then answer that
//! nothing needs to change. So the check begins with a linearizable read.

use quorate_consensus_api::quorum::majority;
use quorate_consensus_api::{
    Engine, Generation, Index, Membership, NodeId, ProposalId, ReadId, Refusal, Time,
};

use crate::context::Context;
use crate::members::names;
use crate::message::admin_request::AdminRefusal;
use crate::message::admin_request::{AdminOutcome, AdminRequest};
use crate::message::peer_message::{ClockMessage, PeerMessage};

/// Maximum number of checks in progress. Further requests are retried by their senders.
const CHECKS_MAX: usize = 64;
/// Timeout for a learner's response, in multiples of `election_timeout_max`. The learner may still
/// be starting, so it gets as much time as the engines give it during catch-up.
const LEARNER_TIMEOUTS: u32 = 5;

/// The admin requests that wait for responses from their new voters.
#[derive(Default, Debug)]
pub(crate) struct QuorumChecks {
    checks: Vec<QuorumCheck>,
    /// The time in the latest probe. Each probe has a later time, even if the clock has not
    /// advanced.
    last_probe: Time,
}

/// The check for an admin request.
#[derive(Debug)]
pub(crate) struct QuorumCheck {
    pub(crate) id: ProposalId,
    pub(crate) request: AdminRequest,
    /// The generation in which this node accepted the request.
    pub(crate) generation: Generation,
    pub(crate) read: MembershipRead,
    arrived: Time,
    /// Queries up to this time may have been sent before the request arrived.
    stale_until: Time,
    /// The members that have responded to a probe since the request arrived.
    responded: Vec<NodeId>,
    /// The time of the next probe.
    probe_at: Time,
}

/// The read that finds every membership that was committed before a request arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MembershipRead {
    /// The engine has not responded yet.
    Pending(ReadId),
    /// The membership is current once this index is committed.
    Confirmed(Index),
    /// The engine has rejected the read.
    Rejected,
}

/// The result of a check so far.
#[derive(Debug)]
pub(crate) enum QuorumStatus {
    /// The change may begin.
    Confirmed,
    /// Responses are outstanding.
    Pending,
    /// The request ends with this outcome.
    Failed(AdminOutcome),
}

impl QuorumChecks {
    pub(crate) const fn is_empty(&self) -> bool {
        self.checks.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.checks
            .iter()
            .map(|check| check.probe_at)
            .min()
            .unwrap_or(Time::MAX)
    }

    /// Creates the check for a request that has just arrived.
    pub(crate) fn begin(
        &self,
        id: ProposalId,
        request: AdminRequest,
        read: MembershipRead,
        cx: &Context,
    ) -> QuorumCheck {
        QuorumCheck {
            id,
            request,
            generation: cx.engine_status.generation,
            read,
            arrived: cx.now,
            stale_until: cx.now.max(self.last_probe),
            responded: Vec::new(),
            probe_at: cx.now,
        }
    }

    /// Removes and returns all checks, oldest first.
    pub(crate) fn take_all(&mut self) -> Vec<QuorumCheck> {
        std::mem::take(&mut self.checks)
    }

    /// Keeps a pending check, and probes the new voters once per heartbeat. Returns `false` if too
    /// many checks are in progress.
    pub(crate) fn keep(
        &mut self,
        mut check: QuorumCheck,
        current: &Membership,
        next: &Membership,
        cx: &mut Context,
    ) -> bool {
        if self.checks.len() >= CHECKS_MAX {
            return false;
        }
        if cx.now >= check.probe_at {
            check.probe_at = cx.now + cx.config.heartbeat;
            self.last_probe = Time(cx.now.max(self.last_probe).0.saturating_add(1));
            let probe = ClockMessage::Query {
                incarnation: cx.identity.incarnation,
                asked: self.last_probe,
            };
            for voter in check.outstanding(current, next, cx.identity.node) {
                cx.send(voter, PeerMessage::Clocks(probe));
            }
        }
        self.checks.push(check);
        true
    }

    /// Returns whether a check waits for the read `id`.
    pub(crate) fn awaits_read(&self, id: ReadId) -> bool {
        let pending = MembershipRead::Pending(id);
        self.checks.iter().any(|check| check.read == pending)
    }

    /// Records the result of the read `id`, and makes its check due.
    pub(crate) fn end_read(&mut self, id: ReadId, result: MembershipRead, now: Time) {
        for check in &mut self.checks {
            if check.read == MembershipRead::Pending(id) {
                check.read = result;
                check.probe_at = now;
            }
        }
    }

    /// Counts a message about clocks, if it responds to a query that was sent after a request
    /// arrived.
    pub(crate) fn receive(&mut self, from: NodeId, message: ClockMessage, cx: &Context) {
        let ClockMessage::Reading {
            incarnation, asked, ..
        } = message
        else {
            return;
        };
        for check in &mut self.checks {
            let is_fresh = incarnation == cx.identity.incarnation && asked > check.stale_until;
            if is_fresh && !check.responded.contains(&from) {
                check.responded.push(from);
            }
        }
    }
}

impl QuorumCheck {
    /// Returns whether the request should no longer wait for its read. Its sender then retries the
    /// request until the request timeout, so that it cannot take effect long after it was made.
    pub(crate) fn has_read_failed(&self, cx: &Context) -> bool {
        self.read == MembershipRead::Rejected
            || cx.now.since(self.arrived) >= cx.config.election_timeout_max
    }

    /// Returns the new voters that have not responded. A node that is not a member yet needs no
    /// probe, because it votes only after it has caught up.
    fn outstanding(&self, current: &Membership, next: &Membership, leader: NodeId) -> Vec<NodeId> {
        let is_outstanding = |voter: &NodeId| {
            *voter != leader && current.contains(*voter) && !self.responded.contains(voter)
        };
        next.voters()
            .iter()
            .copied()
            .filter(is_outstanding)
            .collect()
    }

    /// Decides whether the change to `next` may begin. A voter counts if it has responded to a
    /// probe and the engine has contact with it.
    pub(crate) fn status(
        &self,
        engine: &impl Engine,
        next: &Membership,
        cx: &Context,
    ) -> QuorumStatus {
        let current = engine.membership();
        let voters = next.voters();
        if voters.is_empty() || voters == current.voters() {
            return QuorumStatus::Confirmed;
        }
        let waited = cx.now.since(self.arrived);
        let timeout = cx.config.election_timeout_max;
        let outstanding = self.outstanding(current, next, cx.identity.node);
        let mut unreachable = Vec::new();
        let mut undecided = 0;
        let mut silent_learners = Vec::new();
        for &voter in voters {
            let has_responded = !outstanding.contains(&voter);
            match engine.is_reachable(voter) {
                _ if !current.is_voter(voter) => {
                    if !has_responded {
                        silent_learners.push(voter);
                    }
                }
                Some(true) if has_responded => {}
                Some(false) => unreachable.push(voter),
                _ if !has_responded && waited >= timeout => unreachable.push(voter),
                _ => undecided += 1,
            }
        }
        // Number of new voters that may be unreachable without losing the quorum.
        let failures_max = voters
            .len()
            .saturating_sub(quorum_size(engine, voters.len()));
        if unreachable.len() + undecided + silent_learners.len() <= failures_max {
            return QuorumStatus::Confirmed;
        }
        if unreachable.len() > failures_max {
            return QuorumStatus::Failed(AdminOutcome::Refused(refusal(&unreachable, voters)));
        }
        if let Some(&learner) = silent_learners.first()
            && unreachable.len() + silent_learners.len() > failures_max
        {
            // The quorum needs a learner, which gets more time than a voter.
            if waited < timeout.saturating_mul(LEARNER_TIMEOUTS) {
                return QuorumStatus::Pending;
            }
            let reason = Refusal::NotCaughtUp(learner).to_string();
            return QuorumStatus::Failed(AdminOutcome::Refused(reason.into()));
        }
        if waited >= timeout {
            QuorumStatus::Failed(AdminOutcome::NotTaken)
        } else {
            QuorumStatus::Pending
        }
    }
}

/// Returns the number of new voters that must be reachable. A configured commit quorum does not
/// shrink with the cluster.
fn quorum_size(engine: &impl Engine, voters: usize) -> usize {
    let configured = engine.commit_quorum();
    let exceeds_majority = configured > majority(engine.membership().voters().len());
    if exceeds_majority {
        majority(voters).max(configured.min(voters))
    } else {
        majority(voters)
    }
}

/// Returns the refusal of a change whose new `voters` have no reachable majority.
fn refusal(unreachable: &[NodeId], voters: &[NodeId]) -> AdminRefusal {
    let unreachable_ids = names(unreachable);
    let (node, does, pronoun) = if unreachable.len() == 1 {
        ("node", "does", "it")
    } else {
        ("nodes", "do", "them")
    };
    let problem = format!(
        "{node} {unreachable_ids} {does} not answer, and without {pronoun} the voters that this leaves ({}) have no majority: nothing could \
         be decided any more; start {node} {unreachable_ids} first, or remove {pronoun} instead",
        names(voters)
    );
    AdminRefusal::WouldLoseQuorum(problem)
}
