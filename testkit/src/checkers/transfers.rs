//! An acknowledged leadership transfer has happened: the target has been the leader, in a
//! generation no older than that of the request. Without a target, some member has been the leader
//! in a later round.

use std::collections::BTreeSet;

use quorate_consensus_api::{EngineStatus, Generation, Role};
use quorate_node::AdminRequest;

use super::{Checked, require};
use crate::cluster::AdminRequestRecord;

pub(super) const NAME: &str = "transfers";

/// The generations that have had a leader.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    leader_generations: BTreeSet<Generation>,
}

impl Transfers {
    pub(super) fn stepped(&mut self, status: EngineStatus) {
        if status.role == Role::Leader {
            self.leader_generations.insert(status.generation);
        }
    }

    /// Checks an admin request that was acknowledged as complete.
    pub(super) fn admin_request_completed(&self, record: &AdminRequestRecord) -> Checked {
        let AdminRequest::Transfer { to } = record.admin_request else {
            return Ok(());
        };
        let since = record.generation;
        let is_successor = |generation: &Generation| {
            to.map_or(generation.round > since.round, |transfer_target| {
                generation.node == transfer_target
            })
        };
        let has_led = self.leader_generations.range(since..).any(is_successor);
        require(
            has_led,
            "a completed leadership transfer has changed the leader",
            || format!("{record:?}"),
        )
    }
}
