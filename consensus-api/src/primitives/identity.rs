//! The IDs of nodes, groups, clusters, stores and incarnations, and the [`Identity`] that combines
//! them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The ID of a cluster member. Any value is allowed, and an ID belongs to its member permanently.
///
/// A member that lost its disk must rejoin under a new ID, or be removed and added again, because
/// the new disk lacks the votes and promises made under the old ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

/// The ID of a consensus group within a cluster. Each group has its own log, members and leader. A
/// node that runs without a host belongs to group [`ZERO`](Self::ZERO).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[doc(alias("shard", "region", "range", "tablet"))]
pub struct GroupId(pub u32);

impl GroupId {
    /// The group that every cluster has.
    pub const ZERO: Self = Self(0);
}

impl From<u32> for GroupId {
    fn from(id: u32) -> Self {
        Self(id)
    }
}

/// The name of a cluster, 1 to [`ClusterName::BYTES_MAX`] bytes long. Nodes of different clusters
/// reject each other's connections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterName(Arc<str>);

impl ClusterName {
    /// The maximum length of a name, in bytes of UTF-8.
    pub const BYTES_MAX: usize = 64;

    /// Creates a cluster name. Returns `None` if `name` is empty or longer than
    /// [`BYTES_MAX`](Self::BYTES_MAX).
    pub fn new(name: &str) -> Option<Self> {
        (!name.is_empty() && name.len() <= Self::BYTES_MAX).then(|| Self(name.into()))
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A random ID that distinguishes a cluster from every other cluster of the same name. Each
/// bootstrap, restore, unsafe recovery and change of engine draws a new ID, and so does each group
/// that a host creates. It is shown as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

/// The first half of a [`ClusterId`]. The recovered map of a partitioned cluster has a new ID with
/// the same lineage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lineage(pub [u8; 8]);

impl From<ClusterId> for Lineage {
    fn from(id: ClusterId) -> Self {
        Self(std::array::from_fn(|at| id.0[at]))
    }
}

/// The name an engine writes into log headers and handshakes, such as `raft`. At most 32 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EngineName(pub &'static str);

/// The ID of a node's disk, drawn at random when the log is created. A node that comes back with
/// its old [`NodeId`] but a different store has lost its votes and promises.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct StoreId(pub u128);

/// The ID of a single run of a node's process, drawn at random at startup. Distinguishes delayed
/// messages of an earlier run from messages of the current run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation(pub u64);

/// The identity of a node, which its storage records as the owner of the log and its transport
/// presents in handshakes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster this node belongs to.
    pub cluster: ClusterName,
    /// The ID of this node.
    pub node: NodeId,
    /// The engine that writes the log. A storage rejects the log of another engine.
    pub engine: EngineName,
    /// The ID of the attached store, or [`StoreId::default`] before the storage is attached. The
    /// storage reports its ID in [`Recovered::store`](crate::Recovered::store).
    pub store: StoreId,
    /// The current run of the process.
    pub incarnation: Incarnation,
}
