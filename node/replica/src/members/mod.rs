//! [`Members`]: everything that concerns the membership: bootstrap, store IDs, admin requests,
//! addresses, versions and removal.
//!
//! The *effective* membership is the membership that the engine uses. It may be uncommitted.

pub(crate) mod admin_dedup;
pub(crate) mod admin_requests;
pub(crate) mod admission;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod handshake;
pub(crate) mod joining;
pub(crate) mod leaderless;
pub(crate) mod learners;
mod other_clusters;
pub(crate) mod readmission;
pub(crate) mod removal;
pub(crate) mod state_before_log;
pub(crate) mod steady;
pub(crate) mod stores;
pub(crate) mod transport_peers;
pub(crate) mod unsupported_peers;
pub(crate) mod versions;

use quorate_consensus_api::{Identity, LogSummary, Membership, NodeId, SnapshotMark, Time};

use self::admin_requests::AdminRequests;
use self::bootstrap::Bootstrap;
use self::handshake::{FormerStores, Handshakes};
use self::other_clusters::OtherClusters;
use self::removal::RemovalDetector;
use self::state_before_log::StateBeforeLog;
use self::stores::StoreGuard;
use self::transport_peers::TransportPeers;
use self::versions::Versions;
use crate::config::NodeConfig;
use crate::origin::age::ClusterAge;

/// The replica's state about the members of its cluster. `O` is the type of the engine's options.
#[derive(Debug)]
pub(crate) struct Members<O> {
    pub(crate) admin: AdminRequests,
    pub(crate) peers: TransportPeers,
    /// The stores that this node rejects, or accepts provisionally.
    pub(crate) stores: StoreGuard,
    /// The committed membership, and the evidence that this node was removed.
    pub(crate) removal: RemovalDetector,
    /// What this node knows of the state that precedes entry 1.
    pub(crate) before_log: StateBeforeLog,
    handshakes: Handshakes,
    former_stores: FormerStores,
    other_clusters: OtherClusters,
    /// Set during the bootstrap. Meanwhile the engine may be read, but gets no events.
    bootstrap: Option<Box<Bootstrap<O>>>,
    pub(crate) versions: Versions,
}

impl<O> Members<O> {
    /// Returns the state after a start. `is_substitute` says that the log replaces a damaged log.
    pub(crate) fn recover(
        identity: &Identity,
        config: &NodeConfig,
        initial_members: &Membership,
        summary: &LogSummary,
        is_substitute: bool,
        snapshot: Option<&SnapshotMark>,
        bootstrap: Option<Box<Bootstrap<O>>>,
    ) -> Self {
        Self {
            admin: AdminRequests::new(),
            peers: TransportPeers::new(config.election_timeout_min * 4, summary),
            stores: StoreGuard::new(is_substitute),
            removal: RemovalDetector::recover(identity.node, initial_members, snapshot, summary),
            before_log: StateBeforeLog::recover(summary),
            handshakes: Handshakes::default(),
            former_stores: FormerStores::default(),
            other_clusters: OtherClusters::default(),
            bootstrap,
            versions: Versions::new(config.manual_finalize),
        }
    }

    /// Sets the age of the cluster, if the log tells it.
    pub(crate) fn with_age(mut self, age: Option<ClusterAge>) -> Self {
        if let Some(age) = age {
            self.versions.set_age(age);
        }
        self
    }

    /// Returns whether no bootstrap, admin request, peer removal or removal check is in progress.
    pub(crate) fn is_settled(&self) -> bool {
        self.bootstrap.is_none()
            && !self.admin.is_busy()
            && self.peers.is_settled()
            && self.removal.next_deadline() == Time::MAX
    }
}

/// Formats node IDs as a comma-separated list.
fn names(nodes: &[NodeId]) -> String {
    nodes
        .iter()
        .map(NodeId::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}
