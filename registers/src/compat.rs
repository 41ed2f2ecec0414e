//! What had another name in 0.1.0.

use bytes::Bytes;
use consensus_api::NodeId;

use crate::{Answer, Change, ChangeId, RegisterError, Registers, RegistersConfig, Timeouts};

/// The options of 0.1.0, for programs that set every field. That is why no field can be added here: [`RegistersConfig`] has all options,
/// with their ranges.
#[deprecated(note = "use `RegistersConfig`")]
#[derive(Clone, Debug)]
pub struct Keepers {
    /// The cluster's name: 1 to 64 bytes. Nodes of different clusters refuse each other.
    pub cluster: String,
    /// This node.
    pub node: NodeId,
    /// All members, this node included. The same on every node, and fixed.
    pub members: Vec<NodeId>,
    /// The retry interval and the timeout of requests.
    pub times: Timeouts,
}

impl Keepers {
    /// This node and these members, with the default timeouts.
    pub fn new<N: Into<NodeId>>(
        cluster: &str,
        node: impl Into<NodeId>,
        members: impl IntoIterator<Item = N>,
    ) -> Self {
        let RegistersConfig { cluster, node, members, retry_after, deadline } =
            RegistersConfig::new(cluster, node, members);
        Self { cluster, node, members, times: Timeouts { retry_after, deadline } }
    }
}

impl From<Keepers> for RegistersConfig {
    fn from(keepers: Keepers) -> Self {
        let Keepers { cluster, node, members, times } = keepers;
        Self::new(&cluster, node, members).retry_after(times.retry_after).deadline(times.deadline)
    }
}

/// The former name of [`Timeouts`].
#[deprecated(note = "it is called `Timeouts`")]
pub type Times = Timeouts;

impl Registers {
    /// The former name of [`new_change_id`](Self::new_change_id).
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "it is called `new_change_id`")]
    pub fn name_a_change() -> Result<ChangeId, RegisterError> {
        Self::new_change_id()
    }

    /// The former name of [`change_with_id`](Self::change_with_id).
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "it is called `change_with_id`")]
    pub async fn change_as(
        &self,
        key: impl Into<Bytes>,
        id: ChangeId,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.change_with_id(key, id, change).await
    }

    /// The former name of [`retry_change`](Self::retry_change).
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "it is called `retry_change`")]
    pub async fn change_again(
        &self,
        key: impl Into<Bytes>,
        id: ChangeId,
        change: Change,
    ) -> Result<Answer, RegisterError> {
        self.retry_change(key, id, change).await
    }
}
