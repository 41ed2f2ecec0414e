//! [`MAP_GROUP`]: the group that replicates the map.

use quorate_consensus_api::GroupId;

/// The group that replicates the map of partitions.
pub(crate) const MAP_GROUP: GroupId = GroupId::ZERO;
