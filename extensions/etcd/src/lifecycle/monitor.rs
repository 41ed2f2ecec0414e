//! [`Monitor`]: keeps the saved origin of a running member up to date, and detects that the member
//! was removed.
//!
//! The log lines about a connected peer and about the removal contain etcd's phrases. The start
//! script of Bitnami's image waits for either phrase whenever a pod restarts.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::transport::ConnectionState;
use quorate::{Node, NodeId, Status};
use quorate_etcd::State;
use quorate_program::Explanation;
use tokio::time::sleep;

use super::directory::DataDirectory;
use super::join::origin_in;
use super::origin::{Evidence, Origin};
use super::roster::{Roster, RosterProtocol};
use crate::flags::Settings;

/// Interval between two checks.
const INTERVAL: Duration = Duration::from_millis(500);
/// Number of checks in a row without a leader after which a member asks its peers. A usual election
/// ends sooner.
const LEADERLESS_CHECKS: u32 = 4;

/// The task that follows the membership of a running member.
pub(super) struct Monitor {
    pub(super) settings: Settings,
    pub(super) directory: DataDirectory,
    /// The member's identity and last known peers, as saved in the data directory.
    pub(super) origin: Origin,
    /// The protocol by which the member asks its peers for the member list.
    pub(super) protocol: RosterProtocol,
    pub(super) node: Node<State>,
}

impl Monitor {
    /// Returns `Ok` once the member was removed, or an error if it has started with a wrong
    /// identity.
    pub(super) async fn run(mut self) -> Result<(), Explanation> {
        let mut leaderless_checks = 0;
        let mut has_warned = false;
        let mut connected_peers = BTreeSet::new();
        loop {
            let status = self.node.status();
            // The member works without the update, for example on a full disk. The next check
            // retries.
            if let Err(error) = self.update_origin(&status)
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!("the list of members could not be saved: {error}");
            }
            let is_cut_off = status.removed.is_some() || status.why_no_leader().is_some();
            if !is_cut_off {
                connected_peers = log_new_connections(&status, &connected_peers);
            }
            leaderless_checks = if is_cut_off { leaderless_checks + 1 } else { 0 };
            sleep(INTERVAL).await;
            if status.removed.is_some() || leaderless_checks >= LEADERLESS_CHECKS {
                leaderless_checks = 0;
                if self.is_removed(&status).await? {
                    break;
                }
            }
        }
        tracing::warn!(
            "member {} ({:x}) exits: the member has been permanently removed from the cluster; to add it again, run \
             `etcdctl member add`, and empty {}",
            self.settings.announcement.name,
            self.origin.id.0,
            self.settings.data.display()
        );
        Ok(())
    }

    /// Saves the current members, which a member needs to rejoin after the loss of its log.
    fn update_origin(&mut self, status: &Status) -> Result<(), String> {
        let membership = &status.membership;
        if membership.store(self.origin.id).is_none() {
            return Ok(());
        }
        let address = |id| membership.address(id).or_else(|| self.origin.address(id));
        let members: Vec<_> = membership
            .members()
            .filter_map(|id| Some((id, address(id)?.to_owned())))
            .collect();
        let has_same_ids = members.len() == self.origin.members.len()
            && members
                .iter()
                .all(|(id, _)| self.origin.address(*id).is_some());
        let updated = Origin {
            // Only the initial members may bootstrap the cluster.
            joins: self.origin.joins || !has_same_ids,
            members,
            evidence: Evidence::Log,
            ..self.origin.clone()
        };
        if updated != self.origin {
            self.directory.save_origin(&updated)?;
            self.origin = updated;
        }
        Ok(())
    }

    /// Asks the peers whether this member was removed. If none responds, the node's own evidence
    /// counts. `earlier` is the previous status.
    async fn is_removed(&self, earlier: &Status) -> Result<bool, Explanation> {
        // An initial member may be removed before its first check has saved the evidence.
        let has_bootstrapped = !self.origin.joins && self.node.cluster_id().is_some();
        let was_member = self.origin.evidence == Evidence::Log || has_bootstrapped;
        if !was_member && !self.origin.joins {
            return Ok(earlier.removed.is_some());
        }
        match self.protocol.ask_any(&self.origin.peer_addresses()).await {
            Ok(roster) if !was_member && earlier.removed.is_none() => {
                self.check_identity(&roster)?;
                Ok(false)
            }
            Ok(roster) if self.is_own_cluster(&roster) => {
                Ok(roster.members.iter().all(|(id, _)| *id != self.origin.id))
            }
            _ => {
                // A member that was added again with the same ID passes its earlier removal while
                // its log grows.
                let now = self.node.status();
                Ok(earlier.removed.is_some() && now.removed.is_some() && now.last == earlier.last)
            }
        }
    }

    fn is_own_cluster(&self, roster: &Roster) -> bool {
        let ids = roster.cluster_id.zip(self.node.cluster_id());
        roster.cluster == self.origin.cluster && ids.is_none_or(|(theirs, ours)| theirs == ours)
    }

    /// Fails if this member has not joined yet, and the cluster lists its URLs under another
    /// identity. The next start adopts that identity.
    fn check_identity(&self, roster: &Roster) -> Result<(), Explanation> {
        match origin_in(roster, &self.settings) {
            Some(listed) if !listed.has_identity_of(&self.origin) => {
                let cause = format!(
                    "it has started as {:x}, but the cluster has added it as {:x}",
                    self.origin.id.0, listed.id.0
                );
                Err(Explanation::new(cause).with_remedy("start it again"))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the connected peers, and logs those that are not in `earlier`.
fn log_new_connections(status: &Status, earlier: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let open = status
        .connections
        .iter()
        .filter(|connection| connection.reach == ConnectionState::Open);
    let peers: BTreeSet<NodeId> = open.map(|connection| connection.peer).collect();
    for peer in peers.difference(earlier) {
        tracing::info!(
            "established TCP streaming connection with remote peer {:x}",
            peer.0
        );
    }
    peers
}
