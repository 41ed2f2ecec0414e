//! [`Impediment`]: a reason why a partition with a leader refuses requests.

use quorate_consensus_api::NodeId;
use serde::{Deserialize, Serialize};

/// A reason why a partition with a leader refuses requests.
// Hosts exchange the variant indexes: add variants at the end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Impediment {
    /// A restore or a bulk load has begun, and has not finished. The partition serves nothing.
    Restoring,
    /// This host has reached its limit of data. The partition refuses writes that add data.
    Full(NodeId),
    /// All places for history holds are taken, also those that are reserved for backups.
    HoldsExhausted,
}
