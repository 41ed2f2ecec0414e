//! Identities: nodes, groups, clusters, stores and incarnations, and the [`Identity`] that holds them together.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A member of a cluster, by number. Any value is allowed; a number belongs to one member for good.
///
/// A member that lost its disk returns under a new number, or is removed and added again first: the old number has votes and promises
/// that the new disk does not remember.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

/// One of the consensus groups of a cluster, by number. Each group has its own log, members and leader. A node that runs without a host
/// is of group [`ZERO`](Self::ZERO).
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

/// The name of a cluster: 1 to [`ClusterName::BYTES_MAX`] bytes. Nodes of different clusters refuse each other.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterName(Arc<str>);

impl ClusterName {
    /// The longest name, in bytes of UTF-8.
    pub const BYTES_MAX: usize = 64;

    /// Checks the length. `None` for an empty name or one beyond [`BYTES_MAX`](Self::BYTES_MAX).
    pub fn new(name: &str) -> Option<Self> {
        (!name.is_empty() && name.len() <= Self::BYTES_MAX).then(|| Self(name.into()))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A random ID that distinguishes a cluster from every other cluster of the same name. Each bootstrap, restore, unsafe recovery and change
/// of engine draws a new ID, and so does each group that a host creates. It is shown as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

/// The name an engine writes into log headers and handshakes, such as `raft`. At most 32 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EngineName(pub &'static str);

/// A disk, by a random number drawn when its log was created. A node that returns with another store under its old id has lost its votes
/// and promises.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct StoreId(pub u128);

/// One run of a node's process, by a random number drawn at its start. It tells late messages of an earlier incarnation from those of this
/// one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation(pub u64);

/// What storage and transport must know before anything runs: the owner of the log, and the sender of the frames.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster this node belongs to.
    pub cluster: ClusterName,
    /// The node itself.
    pub node: NodeId,
    /// The engine that writes the log; another engine's log is refused.
    pub engine: EngineName,
    /// The attached store. Before the storage is attached it is [`StoreId::default`]; the storage reports its own in
    /// [`Recovered::store`](crate::Recovered::store).
    pub store: StoreId,
    /// This run of the process.
    pub incarnation: Incarnation,
}
