//! Election safety: at most one leader per term. (Raft paper, figure 3; in Paxos, each ballot has
//! one owner.)

use std::collections::BTreeMap;

use quorate_consensus_api::{EngineStatus, Generation, NodeId, Role};

use super::{Checked, violated};

pub(super) const NAME: &str = "leaders";

/// The leader of each generation.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    by_generation: BTreeMap<Generation, NodeId>,
}

impl Leaders {
    /// Checks a node after a step. If `by_round`, leaders must be unique per round, and not only
    /// per generation.
    pub(super) fn stepped(
        &mut self,
        node: NodeId,
        status: EngineStatus,
        by_round: bool,
    ) -> Checked {
        let generation = status.generation;
        if status.role != Role::Leader {
            return Ok(());
        }
        self.by_generation.insert(generation, node);
        let mut first = generation;
        let mut last = generation;
        if by_round {
            first.node = NodeId(0);
            last.node = NodeId(u64::MAX);
        }
        match self
            .by_generation
            .range(first..=last)
            .find(|(_, leader)| **leader != node || generation.node != node)
        {
            Some((_, leader)) => violated(
                "at most one leader per term",
                format!("{leader} and {node} lead at {generation}"),
            ),
            None => Ok(()),
        }
    }
}
