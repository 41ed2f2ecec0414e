//! Permanent shutdown of removed members. An operator may shut a member down as soon as its removal
//! is acknowledged.

use std::time::Duration;

use quorate_consensus_api::{Engine, NodeId, Role, Time};

use super::{SimEvent, Simulation, position};
use crate::kernel::delay::Resolution;

/// Maximum time from the acknowledgement of a removal to the shutdown.
const SHUTDOWN_DELAY_MAX: Duration = Duration::from_millis(500);

impl<E: Engine> Simulation<E> {
    /// Schedules the shutdown of some of the members that an acknowledged change has removed,
    /// immediately or a little later.
    pub(super) fn schedule_retirements(&mut self, request_id: u64, leaving: Vec<NodeId>) {
        for node in leaving {
            let rng = &mut self.rngs.retirement;
            let wait = if rng.one_in(2) {
                Duration::ZERO
            } else {
                Resolution::Micros.below(rng, SHUTDOWN_DELAY_MAX)
            };
            if rng.one_in(self.faults.retire_one_in) {
                self.queue
                    .schedule_in(wait, SimEvent::Retire { node, request_id });
            }
        }
    }

    /// Shuts a removed node down permanently, and wipes its disk. Does nothing if the node may have
    /// been added again, or if the bootstrap still needs the node.
    pub(super) fn retire(&mut self, node: NodeId, request_id: u64) {
        let at = position(node);
        let is_needed =
            self.admin_requests.may_add_again(node, request_id) || self.is_member_again(node);
        if self.is_recovering()
            || self.members[at].is_down_permanently
            || is_needed
            || !self.is_bootstrapped()
            || !self.schedule.admit()
        {
            return;
        }
        let member = &mut self.members[at];
        (
            member.is_down_permanently,
            member.running,
            member.paused_until,
        ) = (true, None, Time::ZERO);
        member.disk.wipe(&mut self.rngs.retirement);
        self.checkers.wiped(&self.members[at], at);
        let how = "was removed, and is shut down permanently";
        self.process_ended(at, "removed members shut down", how, Duration::ZERO);
    }

    /// Returns whether the membership of the newest leader or peer contains `node`.
    fn is_member_again(&self, node: NodeId) -> bool {
        let leading = self.members.iter().filter_map(|member| {
            let engine = member.engine()?;
            let status = engine.standing();
            let progress = (status.generation, status.commit);
            matches!(status.role, Role::Leader | Role::Peer)
                .then_some((progress, engine.membership()))
        });
        let newest = leading.max_by_key(|(progress, _)| *progress);
        newest.is_some_and(|(_, members)| members.clone().without_outgoing().contains(node))
    }
}
