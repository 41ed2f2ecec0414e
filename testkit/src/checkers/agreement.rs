//! State machine safety: all nodes apply the same entry at each index. (Raft paper, figure 3; in
//! Paxos, agreement.)

use std::collections::BTreeMap;

use quorate_consensus_api::{Index, NodeId};

use super::{Checked, Fingerprint, require};

pub(super) const NAME: &str = "agreement";

/// The entry at each index, from the first node that applied it.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    entries: BTreeMap<Index, (NodeId, Fingerprint)>,
}

impl Agreement {
    pub(super) fn applied(
        &mut self,
        node: NodeId,
        index: Index,
        fingerprint: Fingerprint,
    ) -> Checked {
        let (first, known) = *self.entries.entry(index).or_insert((node, fingerprint));
        require(
            known == fingerprint,
            "committed entries never change",
            || {
                format!(
                    "entry {index} is {known:x?} on node {first} and {fingerprint:x?} on node {node}"
                )
            },
        )
    }
}
