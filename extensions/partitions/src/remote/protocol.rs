//! The messages between remote clients and hosts. Their versions may differ: add variants at the
//! end, and change nothing else.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_client::{ExtensionRequest, Permission};
use quorate_consensus_api::{ClusterId, GroupId, LogTime, NodeId};
use quorate_node::internal::KeyHashes;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::map::Map;
use crate::shard::once::RequestId;
use crate::span::Span;

/// A request of a remote client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The cluster that the client has connected to. A host of another cluster rejects the request,
    /// even if the clusters have the same name. [`Operation::Describe`] is also accepted with the
    /// ID from before a recovery of the map.
    pub(crate) cluster: Option<ClusterId>,
    /// The group whose leader the response should name.
    pub(crate) group: Option<GroupId>,
    pub(crate) operation: Operation,
}

impl ExtensionRequest for Request {
    const EXTENSION: &'static str = "partitions";
    type Response = Response;
}

/// The work that a [`Request`] asks for. The user's commands and queries keep their own encoding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// Requests a [`Description`].
    Describe { known_epoch: u64 },
    /// Requests the [`Addresses`].
    Addresses,
    /// Runs a query. With a `span`, the query is routed by that span instead of its keys.
    Query {
        is_stale: bool,
        span: Option<Span>,
        query: Bytes,
    },
    /// Executes a command without detecting duplicates. The client must not send the command again
    /// after an unknown outcome.
    Command(Bytes),
    /// Executes a command unless its partition has applied a command with this ID. The result is a
    /// [`OnceOutcome`](crate::shard::once::OnceOutcome).
    CommandOnce { id: RequestId, command: Bytes },
    /// Runs [`ClientPolicy::call`](crate::ClientPolicy::call) on the host that receives the
    /// request.
    Call(Bytes),
    /// Requests the host's [`ClientSchema`](quorate_client::ClientSchema). A host of release 0.1.3
    /// refuses the request.
    Schema,
    /// Executes a command unless its partition knows this idempotency key. The result is a
    /// [`KeyedOutcome`](crate::shard::keyed::KeyedOutcome). A host of release 0.1.3 refuses the
    /// request.
    CommandWithKey { key: KeyHashes, command: Bytes },
}

impl Operation {
    /// Returns the size of the user's command or query in bytes.
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            Self::Describe { .. } | Self::Addresses | Self::Schema => 0,
            Self::Query { query: payload, .. }
            | Self::Command(payload)
            | Self::Call(payload)
            | Self::CommandWithKey {
                command: payload, ..
            }
            | Self::CommandOnce {
                command: payload, ..
            } => payload.len(),
        }
    }

    /// Returns true if the operation may change the state of a partition.
    pub(crate) const fn is_command(&self) -> bool {
        matches!(
            self,
            Self::Command(_)
                | Self::CommandOnce { .. }
                | Self::CommandWithKey { .. }
                | Self::Call(_)
        )
    }
}

/// A host's response to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Response {
    /// The epoch of the host's map after the operation.
    pub(crate) epoch: u64,
    /// The leader of [`Request::group`], if the host has a replica that knows the leader.
    pub(crate) leader: Option<NodeId>,
    /// The encoded result of the operation.
    pub(crate) outcome: Result<Bytes, Error>,
}

/// What a client learns from a host before it sends commands and queries there.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) host: NodeId,
    pub(crate) cluster: Option<ClusterId>,
    /// The host's wall clock.
    pub(crate) wall: LogTime,
    /// The client's permission on this host.
    pub(crate) role: Role,
    /// Maximum size in bytes of a command or a query that the host receives.
    pub(crate) payload_bytes_max: usize,
    /// See [`ClientPolicy::settings`](crate::ClientPolicy::settings).
    pub(crate) settings: Bytes,
    /// The host's map, if its epoch is above the epoch that the client knows.
    pub(crate) map: Option<Map>,
}

/// The client address of each host that has reported an address.
pub(crate) type Addresses = BTreeMap<NodeId, String>;

/// The encoding of a [`Permission`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Role {
    Read,
    Write,
    Administer,
}

impl From<Permission> for Role {
    fn from(permission: Permission) -> Self {
        match permission {
            Permission::Read => Self::Read,
            Permission::Write => Self::Write,
            _ => Self::Administer,
        }
    }
}

impl From<Role> for Permission {
    fn from(role: Role) -> Self {
        match role {
            Role::Read => Self::Read,
            Role::Write => Self::Write,
            Role::Administer => Self::Administer,
        }
    }
}
