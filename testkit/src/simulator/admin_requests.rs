//! Simulated operators. They add, promote and remove members, and transfer leadership, while faults
//! are injected.

use std::time::Duration;

use quorate_consensus_api::{Engine, Error, Membership, NodeId, Role};
use quorate_node::AdminRequest;

use super::run::Checked;
use super::{SimEvent, Simulation, position};
use crate::cluster::{AdminRequestRecord, MemberPosition};
use crate::kernel::delay::Resolution;
use crate::kernel::schedule::draw_interval;
use crate::recording::Kind;

impl<E: Engine> Simulation<E> {
    /// Schedules the first membership change and the first leadership transfer.
    pub(super) fn schedule_admin_requests(&mut self) {
        self.schedule_admin_request(false);
        self.schedule_admin_request(true);
    }

    fn schedule_admin_request(&mut self, transfer: bool) {
        let mean_ms = if transfer {
            self.faults.transfer_every_ms
        } else {
            self.faults.change_every_ms
        };
        if mean_ms > 0 {
            let wait = draw_interval(
                &mut self.rngs.operator,
                Duration::from_millis(mean_ms),
                Resolution::Micros,
            );
            self.queue
                .schedule_in(wait, SimEvent::AdminRequest { transfer });
        }
    }

    /// Sends a random admin request to a random node, and schedules the next request.
    pub(super) fn administer(&mut self, transfer: bool) -> Checked {
        if self.is_recovering() {
            return Ok(());
        }
        self.schedule_admin_request(transfer);
        let count = self.members.len() as u64;
        let at = self.rngs.operator.below(count) as usize;
        let to = self
            .rngs
            .operator
            .one_in(2)
            .then(|| NodeId(self.rngs.operator.below(count) + 1));
        let Some(members) = self.members[at]
            .engine()
            .map(|engine| engine.membership().clone())
        else {
            return Ok(());
        };
        let admin_request = if transfer {
            AdminRequest::Transfer { to }
        } else {
            self.draw_change(&members)
        };
        self.send_admin_request(at, admin_request)
    }

    /// Sends an admin request to a node, unless the node is down or paused.
    pub(super) fn send_admin_request(
        &mut self,
        at: MemberPosition,
        admin_request: AdminRequest,
    ) -> Checked {
        let now = self.queue.now();
        let removes_leader =
            matches!(admin_request, AdminRequest::Remove { node } if self.leads(node));
        let member = &mut self.members[at];
        let local = member.local(now);
        let receiver = (member.id, member.incarnation);
        let Some(running) = member
            .running
            .as_mut()
            .filter(|_| now >= member.paused_until)
        else {
            return Ok(());
        };
        let request_id = self.admin_requests.records.len() as u64 + 1;
        let leaving = leaving(running.replica.engine().membership(), &admin_request);
        let generation = running.status.generation;
        running
            .replica
            .administer(local, admin_request.clone(), request_id);
        let what = || format!("an operator asks node {}: {admin_request:?}", receiver.0);
        self.journal.log(now, Kind::Request, receiver.0, what);
        let record = AdminRequestRecord {
            receiver,
            generation,
            admin_request,
            removes_leader,
            leaving,
            end: None,
        };
        self.admin_requests.records.insert(request_id, record);
        self.advance_replica(at)
    }

    /// Draws a membership change for `members`. Some of the changes are invalid, and must be
    /// rejected.
    fn draw_change(&mut self, members: &Membership) -> AdminRequest {
        let all: Vec<NodeId> = self.members.iter().map(|member| member.id).collect();
        let outside: Vec<NodeId> = all
            .iter()
            .copied()
            .filter(|node| !members.contains(*node))
            .collect();
        let inside: Vec<NodeId> = members.members().collect();
        let rng = &mut self.rngs.operator;
        let kind = rng.below(6);
        let new_node = rng.pick(&outside).copied();
        let learner = rng.pick(members.learners()).copied();
        let anyone = rng.pick(&all).copied();
        let leaving = rng.pick(&inside).copied();
        let node = anyone.unwrap_or_default();
        match (kind, new_node, learner, leaving) {
            (0 | 1, Some(node), _, _) => AdminRequest::AddLearner {
                node,
                address: format!("node-{node}"),
            },
            (1..=3, _, Some(node), _) => AdminRequest::Promote { node },
            (2, _, None, _) => AdminRequest::SetAddress {
                node,
                address: format!("elsewhere-{node}"),
            },
            (3 | 4, _, _, Some(node)) => AdminRequest::Remove { node },
            _ => {
                let voters: Vec<NodeId> = all.iter().copied().filter(|_| rng.one_in(2)).collect();
                let learners = all.iter().copied().filter(|_| rng.one_in(4));
                let membership = Membership::new(voters, [], learners).unwrap_or_default();
                AdminRequest::Replace { membership }
            }
        }
    }

    fn leads(&self, node: NodeId) -> bool {
        let engine = self.members[position(node)].engine();
        engine.is_some_and(|engine| engine.standing().role == Role::Leader)
    }

    /// Records the outcome of an admin request.
    pub(super) fn admin_request_ended(
        &mut self,
        request_id: u64,
        result: Result<(), Error>,
    ) -> Checked {
        let now = self.queue.now();
        let Some(record) = self.admin_requests.records.get_mut(&request_id) else {
            return Ok(());
        };
        let mark = match (&result, &record.admin_request) {
            (Err(error), _) if error.may_have_happened() => "admin requests of unknown outcome",
            (Err(_), _) => "admin requests refused",
            (Ok(()), AdminRequest::AddLearner { .. }) => "learners added",
            (Ok(()), AdminRequest::Promote { .. }) => "voters promoted",
            (Ok(()), AdminRequest::Remove { .. }) if record.removes_leader => "leaders removed",
            (Ok(()), AdminRequest::Remove { .. }) => "members removed",
            (Ok(()), AdminRequest::SetAddress { .. }) => "addresses changed",
            (Ok(()), AdminRequest::Readmit { .. }) => "disks replaced",
            (Ok(()), AdminRequest::Replace { .. }) => "memberships replaced",
            (Ok(()), AdminRequest::Transfer { .. }) => "leadership transferred",
        };
        let what = || {
            format!(
                "an operator's admin request ends: {:?}: {result:?}",
                record.admin_request
            )
        };
        self.journal.log(now, Kind::Answer, record.receiver.0, what);
        if result.is_ok() {
            self.checkers.admin_request_completed(record)?;
        }
        let leaving = if result.is_ok() {
            std::mem::take(&mut record.leaving)
        } else {
            Vec::new()
        };
        record.end = Some(result);
        self.count(mark);
        self.schedule_retirements(request_id, leaving);
        Ok(())
    }
}

/// Returns the members that `admin_request` removes.
fn leaving(members: &Membership, admin_request: &AdminRequest) -> Vec<NodeId> {
    let leaves = |node: &NodeId| match admin_request {
        AdminRequest::Remove { node: removed } => removed == node,
        AdminRequest::Replace { membership } => !membership.contains(*node),
        _ => false,
    };
    members.members().filter(leaves).collect()
}

/// Number of spare nodes, which wait to be added, in runs with membership changes.
pub(super) const SPARES: u64 = 2;
/// Timeout of a membership change.
pub(super) const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(20);
