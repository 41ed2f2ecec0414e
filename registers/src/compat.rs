//! Deprecated names, kept so that programs written against earlier releases still compile.

use bytes::Bytes;
use consensus_api::NodeId;

use crate::{Answer, Change, ChangeId, RegisterError, Registers, RegistersConfig, Timeouts};

/// The predecessor of [`RegistersConfig`]. Programs construct it with a struct literal, so no field
/// can be added.
#[doc(hidden)]
#[deprecated(note = "use `RegistersConfig`")]
#[derive(Clone, Debug)]
pub struct Keepers {
    /// The cluster's name: 1 to 64 bytes. Nodes of different clusters reject each other.
    pub cluster: String,
    /// The id of this node.
    pub node: NodeId,
    /// All members, this node included. The same on every node, and fixed.
    pub members: Vec<NodeId>,
    /// The retry interval and the timeout of requests.
    pub times: Timeouts,
}

impl Keepers {
    /// Creates a configuration with the default timeouts.
    pub fn new<N: Into<NodeId>>(
        cluster: &str,
        node: impl Into<NodeId>,
        members: impl IntoIterator<Item = N>,
    ) -> Self {
        let RegistersConfig {
            cluster,
            node,
            members,
            retry_after,
            deadline,
        } = RegistersConfig::new(cluster, node, members);
        Self {
            cluster,
            node,
            members,
            times: Timeouts {
                retry_after,
                deadline,
            },
        }
    }
}

impl From<Keepers> for RegistersConfig {
    fn from(keepers: Keepers) -> Self {
        let Keepers {
            cluster,
            node,
            members,
            times,
        } = keepers;
        Self::new(&cluster, node, members)
            .retry_after(times.retry_after)
            .deadline(times.deadline)
    }
}

#[doc(hidden)]
#[deprecated(note = "use `Timeouts`")]
pub type Times = Timeouts;

impl Registers {
    #[doc(hidden)]
    #[deprecated(note = "use `new_change_id`")]
    pub fn name_a_change() -> Result<ChangeId, RegisterError> {
        Self::new_change_id()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `change_with_id`")]
    pub async fn change_as(
        &self,
        key: impl Into<Bytes>,
        id: ChangeId,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.change_with_id(key, id, change).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `retry_change`")]
    pub async fn change_again(
        &self,
        key: impl Into<Bytes>,
        id: ChangeId,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.retry_change(key, id, change).await
    }
}
