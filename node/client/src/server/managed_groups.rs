//! [`ManagedGroups`]: groups that an extension manages. Operators can inspect such a group, but
//! cannot change its state or its members.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_consensus_api::{Error, GroupId, Membership};
use quorate_node::Status;
use quorate_node::internal::AnyNode;

use crate::protocol::admin_call::AdminCall;
use crate::protocol::message::Reply;
use crate::protocol::permission::Permission;
use crate::protocol::wire::{Call, OVERHEAD_BYTES};
use crate::server::access::ClientAccess;
use crate::server::admin::{AnyHost, execute_admin_call, no_leader_reason};
use crate::server::archive::NO_COMMON_POSITION;
use crate::server::connection::{Caller, Handled, Handler, Service};

/// A function that returns the current node of a group.
type Find = Box<dyn Fn(GroupId) -> Option<AnyNode> + Send + Sync>;

/// A function that finalizes the upgrade of a service to a version.
pub(crate) type Finalize = Box<dyn Fn(u32) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>;

/// The groups of one call of [`add_managed_groups`](crate::ClientListener::add_managed_groups).
pub(crate) struct ManagedGroups {
    pub(crate) find: Find,
    /// `None` if the groups refuse a finalization.
    pub(crate) finalize: Option<Finalize>,
    /// `None` if the listener was opened on a node.
    pub(crate) host: Option<Arc<dyn AnyHost>>,
    pub(crate) access: Arc<ClientAccess>,
}

impl ManagedGroups {
    /// Returns the status of `group`, if this host runs it.
    pub(crate) fn status(&self, group: GroupId) -> Option<Status> {
        (self.find)(group).map(|node| node.status())
    }

    /// Returns the service for connections to `group`, if this host runs it.
    pub(crate) fn service(self: Arc<Self>, group: GroupId) -> Option<Arc<dyn Service>> {
        let frame_bytes_max = (self.find)(group)?
            .command_bytes_max()
            .max(Membership::ADDRESS_BYTES_MAX)
            + OVERHEAD_BYTES;
        Some(Arc::new(ManagedGroup {
            groups: self,
            group,
            frame_bytes_max,
        }))
    }
}

/// Serves a connection to a managed group. Each call looks up the node, because the extension may
/// remove or replace the node.
struct ManagedGroup {
    groups: Arc<ManagedGroups>,
    group: GroupId,
    frame_bytes_max: usize,
}

impl ManagedGroup {
    /// Authorizes a call. Returns the call and the node that executes it.
    fn admit(&self, call: Call, granted: Permission) -> Result<(AdminCall, AnyNode), Error> {
        let group = self.group;
        let call = match call {
            Call::Admin(call) if keeps_state_and_members(&call) => call,
            Call::Admin(call @ AdminCall::FinalizeUpgrade { .. })
                if self.groups.finalize.is_some() =>
            {
                call
            }
            Call::Admin(AdminCall::ReadEntries { .. }) => {
                let reason = NO_COMMON_POSITION.to_owned();
                return Err(Error::Refused { reason });
            }
            _ => {
                let reason = format!(
                    "group {group} is managed by an extension, and this request would bypass the extension; use its client, or `quorate partitions` for partitions"
                );
                return Err(Error::Refused { reason });
            }
        };
        if call.permission() > granted {
            return Err(Error::Refused {
                reason: self.groups.access.denial(granted, call.permission()),
            });
        }
        let removed = || Error::Stopped {
            cause: format!("this host no longer runs group {group}").into(),
        };
        Ok((call, (self.groups.find)(group).ok_or_else(removed)?))
    }
}

impl Handler for ManagedGroup {
    fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max
    }

    async fn handle(&self, call: Call, caller: Caller<'_>) -> Handled {
        let is_read_only = call.permission() == Some(Permission::Read);
        let (result, no_leader_reason) = match self.admit(call, caller.permission) {
            Ok((call, node)) => {
                let host = self.groups.host.as_deref();
                let reply = match (call, &self.groups.finalize) {
                    (AdminCall::FinalizeUpgrade { version }, Some(finalize)) => {
                        finalize(version).await.map(|()| Bytes::new())
                    }
                    (call, _) => execute_admin_call(call, &node, host, caller).await,
                };
                let reason = no_leader_reason(&node, &reply);
                ((node.known_leader(), reply.map(Reply::Query)), reason)
            }
            Err(error) => ((None, Err(error)), None),
        };
        Handled {
            result,
            is_read_only,
            reserved: None,
            no_leader_reason,
        }
    }
}

/// Returns whether `call` changes neither the replicated state nor the membership, and returns no
/// part of the state. The repair of a diverged replica only copies that state.
const fn keeps_state_and_members(call: &AdminCall) -> bool {
    call.is_read_only()
        || matches!(
            call,
            AdminCall::TakeSnapshot
                | AdminCall::TransferLeadership { .. }
                | AdminCall::NoopWrite { .. }
                | AdminCall::Digest { .. }
                | AdminCall::BeginComparison
                | AdminCall::TrustState
        )
}
