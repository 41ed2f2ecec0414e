//! The unsafe recovery of groups that have permanently lost their quorums, while the cluster runs.
//!
//! 1. **Inventory.** Every live host reports the logs and the keys of its replicas.
//! 2. **Map.** If the map has no quorum, one host bootstraps a new generation from the newest
//!    surviving map.
//! 3. **Freeze.** The map freezes each lost group. Its survivors apply their whole logs, so their
//!    keys no longer change.
//! 4. **Replace.** The map's partitions are cut where the groups' logs say, and each lost partition
//!    gets a new group.
//! 5. **Fill.** Each new group receives its keys from the most advanced survivor, like the new
//!    group of a split.
//!
//! Each step follows from the map and a new inventory, so a repeated call continues an interrupted
//! recovery. The old groups never serve again: their ids are in no later map.

mod analysis;
pub(crate) mod execution;
pub(crate) mod plan;
pub(crate) mod procedures;
mod survey;
