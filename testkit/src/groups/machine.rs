//! [`Machine`]: the state machine of every group. It wraps a [`Ledger`], and reports each apply and
//! restore to the checkers.

use std::io::Read;

use quorate_consensus_api::{ApplyContext, Failure, GroupId, NodeId, StateMachine};

use super::audit::LogModels;
use super::property::Property;
use super::state::ClusterState;
use crate::cluster::Ledger;
use crate::shared::Shared;

/// The state machine of a simulated group.
pub(super) struct Machine {
    pub(super) group: GroupId,
    pub(super) node: NodeId,
    pub(super) ledger: Ledger,
    pub(super) state: Shared<ClusterState>,
    pub(super) models: Shared<LogModels>,
}

impl StateMachine for Machine {
    type Command = <Ledger as StateMachine>::Command;
    type Response = <Ledger as StateMachine>::Response;
    type Snapshot = <Ledger as StateMachine>::Snapshot;

    fn apply(&mut self, at: ApplyContext, command: Self::Command) -> Self::Response {
        let group = self.group;
        let node = self.node;
        let number = command.0;
        let response = self.ledger.apply(at, command);
        let is_durable = self.models.lock().holds(group, at.index);
        let mut state = self.state.lock();
        state
            .group(group)
            .applied
            .insert(node, self.ledger.applied.len());
        let violations = state
            .group(group)
            .history
            .check_apply(group, node, number, &self.ledger);
        let early = || {
            (
                Property::Durability,
                format!(
                    "node {node} applies entry {}, which its log lacks",
                    at.index
                ),
            )
        };
        let is_early = !is_durable && !state.applies_ahead;
        state.violate_all(group, violations.into_iter().chain(is_early.then(early)));
        response
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.state.lock().findings.count("snapshots taken");
        self.ledger.snapshot()
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.ledger.restore(from)?;
        let mut state = self.state.lock();
        state.findings.count("snapshots restored");
        let violations =
            state
                .group(self.group)
                .history
                .check_restore(self.group, self.node, &self.ledger);
        state.violate_all(self.group, violations);
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(()) // the checkers examine each restore
    }

    fn may_block(&self) -> bool {
        false
    }
}
