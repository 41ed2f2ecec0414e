//! [`MachineId`] and [`Machine`]: the machines that gossip reports.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::NodeId;
use serde::{Deserialize, Serialize};

use crate::profile::Profile;

/// A random ID that a machine generates at its first start and stores with its data. A wiped
/// machine gets a new ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct MachineId(pub(crate) u64);

impl fmt::Display for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The state of a machine according to gossip. Only a hint: the state may be stale, and the log
/// decides the membership.
///
/// A *machine* is a process with a data directory, which may not have a node ID yet.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Machine {
    /// The machine's ID.
    pub id: MachineId,
    /// The `host:port` at which other members reach the machine's node.
    pub address: String,
    /// The ID of the machine's node, once assigned.
    pub node: Option<NodeId>,
    /// The duration of the machine's silence, if the machine is suspected. A machine is suspected
    /// after 2 s without responding to any probe or refuting the suspicion. A longer duration makes
    /// a failure more likely.
    pub suspected_for: Option<Duration>,
    /// Whether the machine has left the cluster on purpose. Such a machine is never suspected.
    pub has_left: bool,
    /// The UDP address for gossip.
    pub(crate) endpoint: SocketAddr,
    /// The start time, in milliseconds since the Unix epoch on the machine's own clock.
    pub(crate) started_at: u64,
    /// The ID of the machine's cluster.
    pub(crate) cluster: Option<u64>,
    /// The profile of the machine's current process, once received.
    pub(crate) profile: Option<Arc<Profile>>,
}

impl Machine {
    /// Returns true if the machine is not suspected and has not left.
    pub const fn is_alive(&self) -> bool {
        self.suspected_for.is_none() && !self.has_left
    }

    /// Returns the machine's zone, if the machine has reported a zone.
    pub fn zone(&self) -> Option<&str> {
        self.profile.as_ref()?.zone.as_deref()
    }
}
