//! The decision of a stopping machine whether to wait for the leader.

use quorate_consensus_api::{NodeId, Role};
use quorate_node::Status;

use crate::autopilot::task::{is_connected, reaches_quorum};
use crate::machine::Machine;

/// Returns true if the node should keep running, because its vote is about to move to a standby or
/// another change needs its vote.
pub(crate) fn awaits_handover(status: &Status, machines: &[Machine]) -> bool {
    let members = &status.membership;
    let is_standby = |node: &NodeId| {
        let mut live = machines
            .iter()
            .filter(|it| it.node == Some(*node) && it.is_alive());
        match live.next() {
            Some(machine) => machine
                .profile
                .as_ref()
                .is_none_or(|profile| profile.wants_vote()),
            // Gossip may not have spread the node ID of a new machine yet.
            None => is_connected(status, *node),
        }
    };
    let is_needed = if members.is_voter(status.node) {
        members.is_joint() || members.learners().iter().any(is_standby)
    } else {
        status.role == Role::Leader
    };
    is_needed && status.stopped.is_none() && reaches_quorum(status)
}
