//! [`Origin`]: the ID of a cluster, and the digest of its initial state.
//!
//! A node stores the origin in the hard state of its log and in its snapshots.
//! `docs/dev/store-identity.md` explains how members get it.

pub(crate) mod age;
pub(crate) mod continuation;
pub(crate) mod initial_state;
pub(crate) mod restoration;

use std::sync::{Arc, OnceLock};

use quorate_consensus_api::internal::{Lineage, Optional};
use quorate_consensus_api::{ClusterId, Identity, Index, Membership, wire};
use sha2::{Digest, Sha256};

use crate::origin::initial_state::{InitialState, NO_DIGEST};

/// The data that distinguishes a cluster from other clusters of the same name.
///
/// The *origin* is the cluster ID, with the digest of the cluster's initial state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    /// The random ID of the cluster.
    pub id: ClusterId,
    /// The cluster's initial state. `None` if the cluster got its ID in an upgrade.
    pub(crate) initial: Option<InitialState>,
}

/// The origin of a node, shared by its replica, its applier and its handles. It is set once, before
/// the first entry that depends on it is applied.
pub type SharedOrigin = Arc<OnceLock<Origin>>;

impl Origin {
    /// Derives the origin of a new cluster from the initial members' store IDs. Store IDs are
    /// random, and all initial members know them. So all members derive the same random cluster ID,
    /// even after a restart during the bootstrap. The ID begins with `lineage`, if any.
    pub(crate) fn of_bootstrap(
        identity: &Identity,
        members: &Membership,
        initial: InitialState,
        lineage: Option<Lineage>,
    ) -> Self {
        let mut sha = Sha256::new_with_prefix(identity.cluster.as_str());
        for member in members.members() {
            sha.update(members.store(member).unwrap_or_default().0.to_le_bytes());
        }
        let mut id = truncated(sha);
        if let Some(Lineage(prefix)) = lineage {
            id[..prefix.len()].copy_from_slice(&prefix);
        }
        Self {
            id: ClusterId(id),
            initial: Some(initial),
        }
    }

    /// Returns whether both origins belong to one log. A change of engine keeps the cluster ID, but
    /// begins a new log with another initial state.
    pub fn is_same(&self, other: &Self) -> bool {
        let has_same_start = match (self.initial, other.initial) {
            (Some(own), Some(other)) => own.matches(&other),
            (Some(state), None) | (None, Some(state)) => !state.is_of_continuation(),
            (None, None) => true,
        };
        self.id == other.id && has_same_start
    }

    /// Returns the ID that this process proposes for a cluster without an ID.
    pub(crate) fn proposed_id(identity: &Identity) -> ClusterId {
        let sha = Sha256::new_with_prefix(identity.store.0.to_le_bytes());
        ClusterId(truncated(
            sha.chain_update(identity.incarnation.0.to_le_bytes()),
        ))
    }

    /// Returns whether the cluster's log begins after the entry `index` of an earlier log.
    pub fn follows(&self, index: Index) -> bool {
        index > Index::ZERO && self.initial.is_some_and(|state| index < state.index)
    }

    /// Returns the index of the first entry that the cluster has written. It is 2 if index 1 is the
    /// snapshot of the state that the builder got.
    pub fn first_entry(&self) -> Index {
        let is_given = |state: &InitialState| {
            state.index == Index(1) && state.content != NO_DIGEST && state.stored == NO_DIGEST
        };
        if self.initial.as_ref().is_some_and(is_given) {
            Index(2)
        } else {
            Index(1)
        }
    }
}

wire!(Origin { id, initial as Optional });

/// Returns the first 128 bits of a digest.
pub(crate) fn truncated(sha: Sha256) -> [u8; 16] {
    let digest: [u8; 32] = sha.finalize().into();
    std::array::from_fn(|at| digest[at])
}
