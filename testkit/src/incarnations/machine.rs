//! [`Machine`]: a list of values that reports each change to the checkers.

use std::io::Read;

use quorate_consensus_api::{
    ApplyContext, ChangePosition, Failure, NodeId, StateMachine, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};

use super::world::World;
use crate::shared::Shared;

/// A state machine that appends each command to a list.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Values(pub(super) Vec<u64>);

impl StateMachine for Values {
    type Command = u64;
    /// The command, and its position.
    type Response = (u64, u64);

    fn apply(&mut self, _: ApplyContext, command: u64) -> (u64, u64) {
        self.0.push(command);
        (command, self.0.len() as u64 - 1)
    }

    snapshot_with_serde!();
}

/// The state machine of a replica: [`Values`], whose changes are checked against the group's
/// history.
pub(super) struct Machine {
    pub(super) node: NodeId,
    /// The lifetime of the group that the replica's log belongs to: the number of earlier
    /// bootstraps.
    pub(super) incarnation: usize,
    pub(super) values: Values,
    /// The position after the last command. `None` until this replica applies a command, and after
    /// a snapshot is restored.
    pub(super) next_change: Option<ChangePosition>,
    /// The histories and the violations, which all replicas share.
    pub(super) world: Shared<World>,
}

impl StateMachine for Machine {
    type Command = u64;
    type Response = (u64, u64);
    type Snapshot = <Values as StateMachine>::Snapshot;

    fn apply(&mut self, at: ApplyContext, command: u64) -> (u64, u64) {
        let mut world = self.world.lock();
        let checked = world.histories[self.incarnation].apply(&self.values.0, command);
        world.report(self.node, checked);
        self.next_change = Some(ChangePosition::from(at).next());
        self.values.apply(at, command)
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.values.snapshot()
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.values.restore(from)?;
        self.next_change = None;
        let mut world = self.world.lock();
        // An initial member with a wrong backup must restore the backup before it can detect the
        // mismatch.
        if world
            .placements
            .get(&self.node)
            .is_none_or(|placement| !placement.has_wrong_backup)
        {
            let checked = world.histories[self.incarnation].check_state(&self.values.0);
            world.report(self.node, checked);
        }
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(()) // the checkers examine each restore
    }

    fn may_block(&self) -> bool {
        false
    }
}
