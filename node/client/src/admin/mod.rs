//! [`AdminClient`]: administers a cluster through the client listeners of its members.

mod archive;
mod backup;
mod comparison;
mod streaming;

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::join_all;
use quorate_consensus_api::{ClusterId, Error, GroupId, Index, Membership, NodeId};
use quorate_net::Secret;
use quorate_node::internal::HealthInternals;
use quorate_node::{Health, PlacementStatus, Status};
use quorate_retry::{FailureKind, Failures, RetrySafety};
use tokio::time::timeout;

pub(crate) use self::archive::MemberClient;
use crate::client::credentials::ClientCredentials;
use crate::client::remote::Remote;
use crate::client::tracker::Tracker;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::groups::{self, GroupStatus};
use crate::protocol::message::Reply;
use crate::protocol::status;
use crate::protocol::wire::{Call, WireError};

/// Administers a cluster, whatever service it runs, through the
/// [`ClientListener`](crate::ClientListener)s of its members.
///
/// Each change returns a result that states whether the change happened, at the latest after the
/// members' `membership_timeout`. Any member accepts a request and forwards it to the leader. The
/// client's credentials determine its permission: see [`ClientAccess`](crate::ClientAccess).
///
/// From its first call of [`members`](Self::members), or its first change of the members, the
/// leader or the version, the client follows the members as [`Client`](crate::Client::connect)
/// does. These calls go to the other members if no given address has a running member. All other
/// calls go only to the given addresses.
///
/// ```no_run
/// use quorate::admin::AdminClient;
/// use quorate::client::Secret;
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let secret = Secret::from_file("/etc/orders/operator.secret")?;
/// let admin = AdminClient::remote("orders", ["10.0.0.1:6400", "10.0.0.2:6400"], Some(secret));
/// admin.add_learner(4, "10.0.0.4:7000").await?;
/// admin.promote(4).await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct AdminClient {
    /// The configured address and the endpoint of each member.
    members: Vec<(String, Remote)>,
    tracker: Tracker,
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a call that a member serves from its local state.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of other read-only calls. A change has no client-side timeout, because the members
/// enforce their own.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const NO_RESPONSE: &str = "the member has not responded; check the membership";
const INVALID_RESPONSE: &str = "the member's response is invalid; check the membership";

impl AdminClient {
    /// Creates a client for the client listeners at `addresses` (`host:port`), with a secret if the
    /// members require it. An empty `cluster` matches any cluster name.
    pub fn remote(
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = impl Into<String>>,
        secret: Option<Secret>,
    ) -> Self {
        let credentials = secret.map_or_else(ClientCredentials::default, ClientCredentials::from);
        Self::with_credentials(cluster, addresses, credentials)
    }

    /// Creates a client like [`remote`](Self::remote), with a secret, TLS or a [custom
    /// dialer](ClientCredentials::dialer).
    pub fn with_credentials(
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = impl Into<String>>,
        credentials: impl Into<ClientCredentials>,
    ) -> Self {
        let credentials = credentials.into().for_admin();
        let cluster = cluster.into();
        let member = |address: String| {
            let remote = Remote::with_timeout(
                CONNECT_TIMEOUT,
                cluster.clone(),
                address.clone(),
                credentials.clone(),
            );
            (address, remote)
        };
        Self::of(addresses.into_iter().map(Into::into).map(member).collect())
    }

    fn of(members: Vec<(String, Remote)>) -> Self {
        let tracker = Tracker::new(members.iter().map(|(_, remote)| remote));
        Self { members, tracker }
    }

    /// Returns a client for another group on the same hosts. The default is group 0.
    #[must_use]
    pub fn in_group(&self, group: impl Into<GroupId>) -> Self {
        let group = group.into();
        let member =
            |(address, remote): &(String, Remote)| (address.clone(), remote.in_group(group));
        Self::of(self.members.iter().map(member).collect())
    }

    /// Returns the address and the status of each member, in the order of the configured addresses.
    pub async fn statuses(&self) -> Vec<(&str, Result<Status, Error>)> {
        let statuses = self.members.iter().map(async |(address, remote)| {
            (
                address.as_str(),
                call_local(address, remote, &AdminCall::Status, status::decode).await,
            )
        });
        join_all(statuses).await
    }

    /// Returns the address and the [cluster ID](quorate_node::Node::cluster_id) of each member, in the
    /// order of the configured addresses.
    pub async fn cluster_ids(&self) -> Vec<(&str, Result<Option<ClusterId>, Error>)> {
        let ids = self.members.iter().map(async |(address, remote)| {
            (
                address.as_str(),
                call_local(
                    address,
                    remote,
                    &AdminCall::Status,
                    status::decode_cluster_id,
                )
                .await,
            )
        });
        join_all(ids).await
    }

    /// Returns the address and the state of [leader placement](quorate_node::Node::leader_placement) of
    /// each member, in the order of the configured addresses. A member without a cluster ID reports
    /// no state.
    pub async fn leader_placements(&self) -> Vec<(&str, Result<Option<PlacementStatus>, Error>)> {
        let placements = self.members.iter().map(async |(address, remote)| {
            (
                address.as_str(),
                call_local(
                    address,
                    remote,
                    &AdminCall::Status,
                    status::decode_placement,
                )
                .await,
            )
        });
        join_all(placements).await
    }

    /// Returns the address and the groups of each host, in the order of the configured addresses.
    /// Groups are sorted by ID. A standalone node has only group 0.
    pub async fn groups(&self) -> Vec<(&str, Result<Vec<GroupStatus>, Error>)> {
        let lists = self.members.iter().map(async |(address, remote)| {
            let host = remote.to_listener();
            (
                address.as_str(),
                call_local(address, &host, &AdminCall::Groups, groups::decode).await,
            )
        });
        join_all(lists).await
    }

    /// Returns the [health check](quorate_node::Node::health) of the first member that responds.
    ///
    /// # Errors
    /// An [unreachable](Error::is_unreachable) error if no member is reachable.
    pub async fn health(&self) -> Result<Health, Error> {
        let response = self.send_call(AdminCall::Health).await?;
        Health::decode(&response).map_err(|error| invalid(WireError(error.0)))
    }

    /// Returns the leader's current membership.
    ///
    /// # Errors
    /// The errors of [`Node::members`](quorate_node::Node::members).
    pub async fn members(&self) -> Result<Membership, Error> {
        let response = self.send_call(AdminCall::Members).await?;
        Membership::decode(&response).map_err(|_| invalid(WireError("no valid membership")))
    }

    /// Adds a learner. See [`Node::add_learner`](quorate_node::Node::add_learner).
    ///
    /// # Errors
    /// The errors of [`Node::add_learner`](quorate_node::Node::add_learner); [`Error::Refused`] if this
    /// client may not administer.
    pub async fn add_learner(
        &self,
        node: impl Into<NodeId>,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        self.change(AdminCall::AddLearner {
            node: node.into(),
            address: address.into(),
        })
        .await
    }

    /// Promotes a learner to voter. See [`Node::promote`](quorate_node::Node::promote).
    ///
    /// # Errors
    /// The errors of [`add_learner`](Self::add_learner).
    pub async fn promote(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.change(AdminCall::Promote { node: node.into() }).await
    }

    /// Removes a member. See [`Node::remove`](quorate_node::Node::remove).
    ///
    /// # Errors
    /// The errors of [`add_learner`](Self::add_learner).
    pub async fn remove(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.change(AdminCall::Remove {
            node: node.into(),
            forced: false,
        })
        .await
    }

    /// Forces the removal of a member. See [`Node::force_remove`](quorate_node::Node::force_remove).
    ///
    /// # Errors
    /// The errors of [`add_learner`](Self::add_learner).
    pub async fn force_remove(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.change(AdminCall::Remove {
            node: node.into(),
            forced: true,
        })
        .await
    }

    /// Changes the peer address of a member. See [`Node::set_address`](quorate_node::Node::set_address).
    ///
    /// # Errors
    /// The errors of [`add_learner`](Self::add_learner).
    pub async fn set_address(
        &self,
        node: impl Into<NodeId>,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        self.change(AdminCall::SetAddress {
            node: node.into(),
            address: address.into(),
        })
        .await
    }

    /// Transfers leadership. See [`Node::transfer_leadership`](quorate_node::Node::transfer_leadership).
    ///
    /// # Errors
    /// The errors of [`add_learner`](Self::add_learner).
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), Error> {
        self.change(AdminCall::TransferLeadership { to }).await
    }

    /// Raises the agreed version of the state machine. See
    /// [`Node::finalize_upgrade`](quorate_node::Node::finalize_upgrade).
    ///
    /// # Errors
    /// The errors of [`Node::finalize_upgrade`](quorate_node::Node::finalize_upgrade); [`Error::Refused`]
    /// if this client may not administer.
    pub async fn finalize_upgrade(&self, version: u32) -> Result<(), Error> {
        self.change(AdminCall::FinalizeUpgrade { version }).await
    }

    /// Takes a snapshot on the first member that responds. Returns the index of the last entry in
    /// the snapshot.
    ///
    /// # Errors
    /// The errors of [`Node::take_snapshot`](quorate_node::Node::take_snapshot); [`Error::Refused`] if this
    /// client may not administer.
    pub async fn take_snapshot(&self) -> Result<Index, Error> {
        let mut response = self.send_call(AdminCall::TakeSnapshot).await?;
        response
            .try_get_u64_le()
            .map(Index)
            .map_err(|error| invalid(error.into()))
    }

    /// Sends a write that changes nothing, to measure or to probe the cluster. The write is
    /// batched, replicated and synced like a command, with `padding` in place of the command.
    /// Neither the state machine nor a change stream sees it.
    ///
    /// # Errors
    /// The errors of [`Node::propose`](quorate_node::Node::propose); [`Error::Refused`] if this client may
    /// not administer.
    pub async fn noop_write(&self, padding: Bytes) -> Result<(), Error> {
        self.change(AdminCall::NoopWrite { padding }).await
    }

    /// Sends a linearizable read that runs no query, to measure or to probe the cluster. Every
    /// permission allows it.
    ///
    /// # Errors
    /// The errors of [`Node::read`](quorate_node::Node::read).
    pub async fn noop_read(&self) -> Result<(), Error> {
        self.send_call(AdminCall::NoopRead).await.map(drop)
    }

    /// Sends a call whose reply has no content.
    async fn change(&self, call: AdminCall) -> Result<(), Error> {
        self.send_call(call).await.map(drop)
    }

    /// Tries the members in order until a member responds. A change is retried on the next member
    /// only if it certainly had no effect, or is idempotent.
    async fn send_call(&self, call: AdminCall) -> Result<Bytes, Error> {
        if call.address().len() > Membership::ADDRESS_BYTES_MAX {
            let reason = format!(
                "an address has at most {} bytes",
                Membership::ADDRESS_BYTES_MAX
            );
            return Err(Error::Refused { reason });
        }
        let safety = if call.is_read_only() {
            RetrySafety::ReadOnly
        } else if matches!(call, AdminCall::FinalizeUpgrade { .. }) {
            RetrySafety::Idempotent
        } else {
            RetrySafety::AtMostOnce
        };
        let mut failures = Failures::new(safety);
        let mut may_try_others = call.is_for_leader();
        if may_try_others {
            self.tracker.start();
        }
        for (_, remote) in &self.members {
            match attempt(remote, &call).await {
                Ok(response) => return Ok(response),
                Err(error) => {
                    may_try_others &= is_out_of_service(&error);
                    failures.record(failure_kind(&error), error)?;
                }
            }
        }
        if may_try_others {
            self.tracker.record_failure();
            for remote in self.tracker.view().reached.values() {
                match attempt(remote, &call).await {
                    Ok(response) => return Ok(response),
                    Err(error) => failures.record(failure_kind(&error), error)?,
                }
            }
        }
        Err(failures.error().unwrap_or_else(no_member))
    }
}

/// Sends `call` to a single member. Only a read-only call has a timeout.
async fn attempt(remote: &Remote, call: &AdminCall) -> Result<Bytes, Error> {
    if !call.is_read_only() {
        return send_call(remote, call).await;
    }
    let unknown = |_| Err(Error::outcome_unknown(NO_RESPONSE));
    timeout(READ_TIMEOUT, send_call(remote, call))
        .await
        .unwrap_or_else(unknown)
}

/// Returns whether `error` says that no running member is at the address. The caller needs to see
/// the error of a running member.
const fn is_out_of_service(error: &Error) -> bool {
    matches!(
        error,
        Error::Stopped { .. }
            | Error::Unreachable { .. }
            | Error::HandshakeFailed { .. }
            | Error::NoLeader {
                removed: Some(_),
                ..
            }
    )
}

/// Classifies the error of a member. A member that is busy or has a full disk ends the call,
/// because the operator needs to see that error, and a snapshot on the next member would hide it.
fn failure_kind(error: &Error) -> FailureKind {
    match error {
        Error::Busy { .. } | Error::StorageFull => FailureKind::Permanent,
        _ => FailureKind::of(error),
    }
}

/// Returns the error of a client without addresses.
fn no_member() -> Error {
    Error::Refused {
        reason: "the admin client knows no member; configure at least one address".to_owned(),
    }
}

async fn send_call(remote: &Remote, call: &AdminCall) -> Result<Bytes, Error> {
    match remote.call(&Call::Admin(call.clone())).await? {
        Reply::Query(response) => Ok(response),
        Reply::Session(..) | Reply::Keyed(..) => {
            Err(invalid(WireError("a response to another request")))
        }
    }
}

/// Sends a call that the member serves from its local state, and decodes the result.
async fn call_local<T>(
    address: &str,
    remote: &Remote,
    call: &AdminCall,
    decode: fn(Bytes) -> Result<T, WireError>,
) -> Result<T, Error> {
    let hung = |_| Err(Error::unreachable(address, "it does not respond"));
    decode(
        timeout(STATUS_TIMEOUT, send_call(remote, call))
            .await
            .unwrap_or_else(hung)?,
    )
    .map_err(invalid)
}

/// Logs a response that does not decode, and returns the error for the caller.
fn invalid(error: WireError) -> Error {
    tracing::warn!(
        "a member's response to an admin call is invalid: {}",
        error.0
    );
    Error::outcome_unknown(INVALID_RESPONSE)
}
