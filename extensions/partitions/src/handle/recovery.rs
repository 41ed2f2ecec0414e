//! The unsafe recovery of the map and of partitions that have permanently lost their quorums.

use quorate_consensus_api::NodeId;

use crate::error::Error;
use crate::handle::Partitions;
use crate::partition::Partition;
use crate::recovery::execution::{execute, prepare};
use crate::recovery::plan::RecoveryPlan;

impl<S: Partition> Partitions<S> {
    /// Returns the plan for the recovery of all groups that have no quorum without the `lost`
    /// hosts, including the map. The call changes nothing, and needs no leader. Print the plan: it
    /// says what may be lost.
    ///
    /// A host that runs again on an empty disk is not among the `lost` hosts. The plan takes its
    /// missing logs into account.
    ///
    /// The plan assumes majority quorums. With the Paxos engines it chooses the longest log without
    /// a gap, which may lack a value that only another survivor has accepted.
    ///
    /// # Errors
    /// [`Error::Refused`] if a lost host responds to any other host, or is not in the map.
    /// [`Error::Unavailable`] if another host does not respond, or if a surviving replica of a lost
    /// group cannot be read.
    pub async fn plan_recovery(
        &self,
        lost: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> Result<RecoveryPlan, Error> {
        let mut lost: Vec<NodeId> = lost.into_iter().map(Into::into).collect();
        lost.sort_unstable();
        lost.dedup();
        Ok(prepare(self.router(), &lost).await?.plan)
    }

    /// Rebuilds the groups of `plan` from their most advanced survivors, and returns once all
    /// partitions serve. **This can lose acknowledged writes.** The other partitions keep serving.
    /// Afterwards, drain and remove the lost hosts, or [replace](Self::replace_host) them.
    ///
    /// This call drives the recovery. If it is cancelled or fails, splits and moves stay refused
    /// until another call completes the recovery.
    ///
    /// A rebuilt partition has a new group ID, and its replicas are on the live hosts. If there are
    /// too few live hosts, lost hosts stay in its placement as joining until they are replaced. If
    /// the surviving map lacks a split whose new group has no survivor, those keys restart empty.
    ///
    /// A recovery of the map changes the cluster ID, and the log of the replaced map stays until
    /// the next recovery of the map. A host that joins afterwards can cause the warning `is known
    /// by another disk`. The map's group adds that host again automatically.
    ///
    /// # Errors
    /// As for [`plan_recovery`](Self::plan_recovery), and [`Error::Refused`] if more would be lost
    /// than `plan` announces; nothing has changed then. [`Error::OutcomeUnknown`] if the recovery
    /// was interrupted: plan and run it again.
    pub async fn unsafe_recover(&self, plan: &RecoveryPlan) -> Result<(), Error> {
        execute(self.router(), plan).await
    }
}
