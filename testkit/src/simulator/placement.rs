//! [`Placement`]: the options of leader placement in a run, and the distances that give it a reason
//! to move the leader.

use std::time::Duration;

use quorate_consensus_api::NodeId;
use quorate_node::{LeaderPlacement, MoveReason, NodeConfig};

use super::Faults;
use crate::Random;
use crate::kernel::network::Network;

/// The kinds of leader placement that a run uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placement {
    by_rank: bool,
    by_latency: bool,
}

impl Placement {
    /// Draws the kinds of placement. Placement transfers leadership, so a run without the fault
    /// kind `transfers` has none.
    pub(super) fn draw(faults: &Faults, root: &Random) -> Self {
        let mut random = root.stream("placement", 0);
        let has_transfers = faults.transfer_every_ms > 0;
        Self {
            by_rank: has_transfers && random.one_in(3),
            by_latency: has_transfers && random.one_in(3),
        }
    }

    /// Adds the placement options of `node` to its configuration. The members' options may
    /// contradict each other.
    pub(super) fn configure(
        self,
        node: NodeId,
        mut config: NodeConfig,
        root: &Random,
    ) -> NodeConfig {
        let mut random = root.stream("placement options", node.0);
        if self.by_latency && !random.one_in(10) {
            config.leader_placement = LeaderPlacement::Latency;
        }
        if self.by_rank && !random.one_in(4) {
            let [zone, preferred] = [2, 8].map(|odds| if random.one_in(odds) { "b" } else { "a" });
            config = config.zone(zone).preferred_zone(Some(preferred.to_owned()));
            config.leader_priority = random.below(3) as u8;
        }
        config
    }

    /// Puts about half of the nodes far from all other nodes, if the run places by latency.
    pub(super) fn add_distances(self, nodes: &[NodeId], network: &mut Network, root: &Random) {
        let mut random = root.stream("distances", 0);
        for &far in nodes {
            if self.by_latency && random.one_in(2) {
                let delay = Duration::from_millis(random.between(5, 30));
                nodes
                    .iter()
                    .for_each(|&other| network.set_extra_delay(far, other, &(delay..=delay)));
            }
        }
    }
}

/// Returns the coverage mark of a move.
pub(super) const fn mark(reason: MoveReason) -> &'static str {
    match reason {
        MoveReason::Zone => "leaders moved by zone",
        MoveReason::Priority => "leaders moved by priority",
        MoveReason::Latency { .. } => "leaders moved by latency",
        MoveReason::Operator => "placement suspended by operators",
        _ => "leaders moved for other reasons",
    }
}
