//! [`MachineId`] and [`Machine`]: the machines that gossip reports.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use consensus_api::NodeId;
use serde::{Deserialize, Serialize};

/// A random number that a machine draws at its first start and keeps with its data. A wiped machine is another one.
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

/// What gossip says of a machine. It is a hint: it may be out of date, and the log decides the membership.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Machine {
    /// The machine.
    pub id: MachineId,
    /// Where the other members reach its node, as `host:port`.
    pub address: String,
    /// Its node, once it has one.
    pub node: Option<NodeId>,
    /// How long it has been silent, once it has answered no machine and refuted nothing for two seconds. The suspicion grows with this time.
    pub suspected_for: Option<Duration>,
    /// It has left the cluster on purpose, so its silence is not suspicious.
    pub has_left: bool,
    /// Where it receives gossip.
    pub(crate) endpoint: SocketAddr,
    /// When it started, in ms since 1970 by its own clock.
    pub(crate) started_at: u64,
    /// The cluster that it belongs to.
    pub(crate) cluster: Option<u64>,
}

impl Machine {
    /// Whether it is neither suspected nor has left.
    pub const fn is_alive(&self) -> bool {
        self.suspected_for.is_none() && !self.has_left
    }
}
