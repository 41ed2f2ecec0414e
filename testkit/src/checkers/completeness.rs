//! Leader completeness: a new leader has every entry that was committed before its term. (Raft
//! paper, figure 3. In Paxos, phase 1 covers everything chosen at a lower ballot.) The checker
//! verifies that the leader's log is at least that long.

use quorate_consensus_api::{EngineStatus, Entry, Generation, Index, NodeId, Role};

use super::{Checked, require};

pub(super) const NAME: &str = "completeness";

/// The highest applied index on any node, for each round in which entries were first applied.
#[derive(Debug, Default)]
pub(super) struct Completeness {
    /// Pairs of round and index, both ascending.
    reached: Vec<(u64, Index)>,
}

impl Completeness {
    pub(super) fn applied(&mut self, entry: &Entry) {
        let Generation { round, .. } = entry.generation;
        match self.reached.last_mut() {
            Some((newest, index)) if *newest == round => *index = entry.index.max(*index),
            Some((newest, index)) if *newest > round || *index >= entry.index => {}
            _ => self.reached.push((round, entry.index)),
        }
    }

    pub(super) fn stepped(&self, node: NodeId, status: EngineStatus) -> Checked {
        if status.role != Role::Leader {
            return Ok(());
        }
        let earlier = self
            .reached
            .iter()
            .take_while(|(round, _)| *round < status.generation.round);
        let Some((round, index)) = earlier.last() else {
            return Ok(());
        };
        let EngineStatus {
            generation, last, ..
        } = status;
        require(
            *index <= last,
            "a leader has what was committed before its term",
            || {
                format!(
                    "node {node} leads {generation} with a log up to {last}; {index} was applied in round {round}"
                )
            },
        )
    }
}
