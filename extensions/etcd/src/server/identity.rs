//! The methods of [`Server`] that concern the IDs of the cluster and of its members, and the
//! recovery of a member.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tonic::Status;

use super::Server;
use crate::state::State;
use crate::wire;

impl Server {
    /// Makes `MemberAdd` draw a random ID, so that a replaced member does not get the ID of its
    /// predecessor. A new member must then learn its ID from [`members`](Self::members) instead of
    /// [`member_id`](crate::member_id).
    pub fn assign_random_member_ids(&self) {
        self.member
            .random_ids()
            .of_members
            .store(true, Ordering::Relaxed);
    }

    /// Selects the cluster ID in responses: the node's random [cluster
    /// ID](quorate::Node::cluster_id), or by default a hash of the cluster's name. All members must
    /// select the same.
    pub fn set_random_cluster_id(&self, is_random: bool) {
        self.member
            .random_ids()
            .of_cluster
            .store(is_random, Ordering::Relaxed);
    }

    /// Returns the value of [`set_random_cluster_id`](Self::set_random_cluster_id).
    pub fn has_random_cluster_id(&self) -> bool {
        self.member.random_ids().of_cluster.load(Ordering::Relaxed)
    }

    /// Sets a blocking function that returns the state after the last entry of this member's log.
    /// Without a majority, a snapshot then includes the entries that the member has not applied.
    /// Without the function, such a snapshot is refused. Only the first call counts.
    pub fn set_log_replay(
        &self,
        replay: impl Fn() -> Result<State, String> + Send + Sync + 'static,
    ) {
        let _ = self.member.log_replay().set(Arc::new(replay));
    }

    /// Returns the members, as a linearizable `MemberList` does.
    ///
    /// # Errors
    /// If no majority responded in time.
    pub async fn members(&self) -> Result<Vec<wire::Member>, Status> {
        self.member.members().await
    }
}
