//! [`Move`]: the unit of a rebalancing plan.

use std::fmt;

use quorate_consensus_api::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::map_group::MAP_GROUP;

/// A move of one replica to another host. For group 0, a move of a vote on the map.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Move {
    /// The group of the replica.
    pub group: GroupId,
    /// The source host.
    pub from: NodeId,
    /// The target host.
    pub to: NodeId,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            MAP_GROUP => f.write_str("a vote on the map")?,
            group => write!(f, "group {group}")?,
        }
        write!(f, " moves from host {} to host {}", self.from, self.to)
    }
}
