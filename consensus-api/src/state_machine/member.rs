//! [`Member`]: a member of the cluster, as the state machine sees it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// A member of the cluster, with its labels. See
/// [`StateMachine::members_changed`](crate::StateMachine::members_changed).
///
/// A state machine may store this type, so its encoding never changes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The member's node ID.
    pub id: NodeId,
    /// Whether the member votes. A learner does not.
    pub is_voter: bool,
    /// The address of the member's transport, if the log records it.
    pub address: Option<String>,
    /// The labels that the member was configured with, such as a client address or a zone.
    pub labels: BTreeMap<String, String>,
}
