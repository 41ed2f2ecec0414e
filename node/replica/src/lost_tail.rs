//! [`TailRecovery`]: ends the doubt of a node whose storage has cut the end of its log, and reports
//! a cluster that waits because of it.
//!
//! The engine marks the votes of such a node. The node proposes an empty entry, which follows every
//! entry that an earlier incarnation has acknowledged. Once the log is committed and durable up to
//! that entry, the lost tail cannot matter.

use std::collections::BTreeSet;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{Entry, Index, Membership, NodeId, Time, TransportEvent};
use quorate_text::program_name;

use crate::context::Context;
use crate::requests::Requests;
use crate::requests::proposals::InternalProposal;

/// The progress of a node from a start with a lost tail until it has caught up.
#[derive(Debug)]
pub(crate) struct TailRecovery {
    /// The index of a committed entry that this incarnation has proposed.
    own_entry: Option<Index>,
    /// The time of the next proposal.
    propose_at: Time,
    /// The time from which the wait is a problem.
    overdue_at: Time,
    has_warned: bool,
    /// The peers that this node is connected to.
    connected: BTreeSet<NodeId>,
}

impl TailRecovery {
    /// Begins a recovery. If the loss `is_accepted`, the cluster does not wait because of it.
    pub(crate) fn new(is_accepted: bool, cx: &Context) -> Self {
        let overdue_at = cx.now + cx.config.election_timeout_max * 2;
        Self {
            own_entry: None,
            propose_at: cx.now,
            overdue_at: if is_accepted { Time::MAX } else { overdue_at },
            has_warned: false,
            connected: BTreeSet::new(),
        }
    }

    /// Records which peers are connected.
    pub(crate) fn observe(&mut self, event: &TransportEvent) {
        match event {
            TransportEvent::Frame { from: peer, .. } | TransportEvent::Connected(peer) => {
                self.connected.insert(*peer);
            }
            TransportEvent::Unreachable(peer) | TransportEvent::Down(peer) => {
                self.connected.remove(peer);
            }
            _ => {}
        }
    }

    /// Records a committed entry.
    pub(crate) fn record_committed(&mut self, entry: &Entry, cx: &Context) {
        let proposal = entry.proposal;
        if proposal.node == cx.identity.node && proposal.incarnation == cx.identity.incarnation {
            self.own_entry.get_or_insert(entry.index);
        }
    }

    /// Returns whether a log that is committed and durable up to `durable` has caught up.
    pub(crate) fn is_complete(&self, durable: Index) -> bool {
        self.own_entry.is_some_and(|index| index <= durable)
    }

    /// Proposes the empty entry if that is due, and warns once of a long wait.
    pub(crate) fn advance<P, R>(
        &mut self,
        effective: &Membership,
        requests: &mut Requests<P, R>,
        cx: &mut Context,
    ) {
        if cx.now < self.propose_at {
            return;
        }
        self.propose_at = cx.now + cx.config.election_timeout_min;
        if self.own_entry.is_none() && !requests.proposals.has_internal(InternalProposal::TimeTick)
        {
            requests.propose_time_tick(cx.now);
        }
        if !self.has_warned
            && let Some(Condition { cause, remedy, .. }) = self.condition(cx.now, effective, cx)
        {
            self.has_warned = true;
            cx.warn(format!("{cause}; {remedy}"));
        }
    }

    /// Returns the time at which [`advance`](Self::advance) has work.
    pub(crate) const fn deadline(&self) -> Time {
        self.propose_at
    }

    /// Returns the condition of a voter that lacks a leader, and that waits for other voters.
    pub(crate) fn condition(
        &self,
        now: Time,
        effective: &Membership,
        cx: &Context,
    ) -> Option<Condition> {
        let node = cx.identity.node;
        // Each member of a leaderless engine counts as its own leader.
        let has_leader = cx.capabilities.leader && cx.engine_status.leader.is_some();
        if now < self.overdue_at || has_leader || !effective.is_voter(node) {
            return None;
        }
        let is_absent = |voter: &NodeId| {
            *voter != node && effective.is_voter(*voter) && !self.connected.contains(voter)
        };
        let absent = effective.members().filter(is_absent);
        let absent: Vec<String> = absent.map(|voter| format!("node {voter}")).collect();
        let (absent, action) = if absent.is_empty() {
            let action = "reach each other, and upgrade those that run quorate 0.1.3";
            ("all other voters".to_owned(), action)
        } else {
            (absent.join(" and "), "can be reached")
        };
        let cause = format!(
            "the last write of node {node} before a crash is torn or damaged, and the node may have \
             acknowledged it. The cluster waits for {absent}, which may have the only intact copy"
        );
        let remedy = format!(
            "make sure that {absent} {action}. If that data is lost for good, stop node {node}, \
             run `{} log accept-torn` on its directory, and start it again. The last acknowledged \
             writes may then be lost",
            program_name()
        );
        Some(Condition::error(ProblemKind::TornTail, cause, remedy))
    }
}
