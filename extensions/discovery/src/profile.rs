//! [`Profile`]: the settings and intentions of a machine.
//!
//! A profile is not part of the machine's record. Each machine sends its profile directly, on request
//! and whenever the profile changes.
//!
//! An *adopted* cluster is one that discovery has not bootstrapped, such as a restored cluster.

use std::sync::Arc;

use quorate_consensus_api::ClusterId;
use serde::{Deserialize, Serialize};

use crate::machine::MachineId;
use crate::version_vector::Version;

/// The settings and intentions of a machine.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Profile {
    /// The number of machines that a bootstrap needs.
    pub(crate) expected: usize,
    /// The target number of voters.
    pub(crate) voters: usize,
    /// Whether the operator has set `voters`, which permits demoting surplus voters.
    pub(crate) demotes: bool,
    /// Whether the machine permits the bootstrap of a new, empty cluster.
    pub(crate) bootstraps: bool,
    pub(crate) zone: Option<String>,
    /// Set while the machine wants no vote: once its process is about to exit, and from the start
    /// on a permanent learner.
    pub(crate) departure: Option<Departure>,
    /// The identity and the age of the machine's cluster.
    pub(crate) origin: Origin,
}

impl Profile {
    /// Returns the profile of a machine with default options.
    pub(crate) fn new(expected: usize, voters: usize) -> Self {
        let origin = Origin::default();
        Self {
            expected,
            voters,
            demotes: false,
            bootstraps: true,
            zone: None,
            departure: None,
            origin,
        }
    }

    /// Returns whether the machine may be given a vote.
    pub(crate) const fn wants_vote(&self) -> bool {
        self.departure.is_none()
    }
}

/// The announcement that a machine wants no vote. It holds until the machine starts again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Departure {
    /// The machine gives its vote to a standby, and stays a member. A permanent learner announces
    /// the same, so that release 0.1.3 does not promote it either.
    Stopping,
    /// The machine gives its vote to a standby, and is then removed.
    Leaving,
}

/// The identity and the age of a machine's cluster.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The cluster ID in the node's log, once the node has reported it.
    pub(crate) id: Option<ClusterId>,
    /// The time at which discovery bootstrapped or adopted the cluster, in milliseconds since the
    /// Unix epoch. Unknown for a cluster that version 0.1.1 bootstrapped.
    pub(crate) began_at: Option<u64>,
}

impl Origin {
    /// Returns the ID under which the machines of an adopted cluster gossip. They derive it,
    /// because they have held no vote on it.
    pub(crate) fn derived_gossip_id(&self) -> Option<u64> {
        self.id?.0.first_chunk().copied().map(u64::from_le_bytes)
    }
}

/// A profile as it is sent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ProfileMessage {
    pub(crate) machine: MachineId,
    /// The version of the sender's record. A change of the profile increments the version.
    pub(crate) version: Version,
    /// Whether the receiver should respond with its own profile.
    pub(crate) is_request: bool,
    pub(crate) profile: Profile,
}

/// A received profile, with the version of its machine's record at that time.
pub(crate) struct VersionedProfile {
    pub(crate) version: Version,
    pub(crate) profile: Arc<Profile>,
}
