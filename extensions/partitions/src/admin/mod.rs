//! [`PartitionsAdmin`]: administers partitions of any state machine, in the same process or through
//! the client ports of the hosts.

pub(crate) mod protocol;
mod remote;
pub(crate) mod service;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_client::ClientCredentials;
use quorate_consensus_api::{Clock, GroupId, NodeId, Payload, Time};
use quorate_node::internal::Erased;

use self::protocol::{AdminRequest, Description};
use self::remote::RemoteHosts;
use crate::error::Error;
use crate::handle::{AnyPartitions, Partitions};
use crate::key::Key;
use crate::map::Map;
use crate::map::plan::Move;
use crate::partition::Partition;
use crate::{Plan, RecoveryPlan, Report};

/// The way to a host that executes requests.
trait Channel: Send + Sync {
    /// Executes `request`, and returns its encoded result.
    fn send(&self, request: AdminRequest) -> BoxFuture<'_, Result<Bytes, Error>>;

    /// Returns true if the service behind the channel has partitions.
    fn is_partitioned(&self) -> BoxFuture<'_, Result<bool, Error>>;

    /// Returns the time on the caller's monotonic clock.
    fn now(&self) -> Time;
}

impl Channel for AnyPartitions {
    fn send(&self, request: AdminRequest) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(service::execute(self, request))
    }

    fn is_partitioned(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async { Ok(true) })
    }

    fn now(&self) -> Time {
        self.router().context.clock.now()
    }
}

impl Channel for RemoteHosts {
    fn send(&self, request: AdminRequest) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move { self.call(&request).await })
    }

    fn is_partitioned(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(self.serve_partitions())
    }

    fn now(&self) -> Time {
        self.clock.now()
    }
}

impl<S: Partition> Partitions<S> {
    /// Returns an admin client that executes its requests on this host.
    pub fn admin(&self) -> PartitionsAdmin {
        PartitionsAdmin {
            channel: Arc::new(self.with_type::<Erased>()),
        }
    }
}

/// An admin client for the partitions of any service. Cheap to clone. The program `quorate` uses
/// it.
///
/// The methods behave like those of [`Partitions`], and return the same errors.
/// [`report`](Self::report), [`current_map`](Self::current_map) and [`plan`](Self::plan) need
/// [`Permission::Read`](quorate_client::Permission::Read). All other methods need
/// [`Permission::Administer`](quorate_client::Permission::Administer), and return [`Error::Refused`]
/// without that permission.
#[derive(Clone)]
pub struct PartitionsAdmin {
    channel: Arc<dyn Channel>,
}

#[allow(
    clippy::missing_errors_doc,
    reason = "the errors are those of `Partitions`"
)]
impl PartitionsAdmin {
    /// Creates a client for the client listeners at `addresses` (`host:port`). A single reachable
    /// host is enough. An empty `cluster` matches any cluster name.
    pub fn remote(
        cluster: impl AsRef<str>,
        addresses: impl IntoIterator<Item = impl Into<String>>,
        credentials: impl Into<ClientCredentials>,
    ) -> Self {
        let addresses = addresses.into_iter().map(Into::into);
        Self {
            channel: Arc::new(RemoteHosts::new(
                cluster.as_ref(),
                addresses,
                &credentials.into(),
            )),
        }
    }

    /// Returns the state of all hosts and partitions. See [`Partitions::report`].
    pub async fn report(&self) -> Result<Report, Error> {
        self.call(AdminRequest::ReportWithImpediments)
            .await
            .map(Report::from_parts)
    }

    /// Returns true if a service at the addresses has partitions. Every permission allows this
    /// call, and the call needs no leader.
    pub async fn is_partitioned(&self) -> Result<bool, Error> {
        self.channel.is_partitioned().await
    }

    /// Returns a map that includes every change made before this call. See
    /// [`Partitions::current_map`].
    pub async fn current_map(&self) -> Result<Map, Error> {
        self.call(AdminRequest::CurrentMap).await
    }

    /// Returns the rebalancing plan, without executing it. See [`Partitions::plan`].
    pub async fn plan(&self) -> Result<Plan, Error> {
        self.call(AdminRequest::Plan).await
    }

    /// Starts all moves of a plan, and waits until they are complete. See [`Partitions::run`].
    pub async fn run(&self, plan: &Plan) -> Result<(), Error> {
        self.call(AdminRequest::Run(plan.clone())).await
    }

    /// Splits the range that contains `at`. See [`Partitions::split`].
    pub async fn split(&self, at: impl Into<Key>) -> Result<(), Error> {
        self.call(AdminRequest::Split(at.into())).await
    }

    /// Moves a group's replica to another host. See [`Partitions::move_replica`].
    pub async fn move_replica(
        &self,
        group: impl Into<GroupId>,
        from: impl Into<NodeId>,
        to: impl Into<NodeId>,
    ) -> Result<(), Error> {
        self.call(AdminRequest::Move(Move {
            group: group.into(),
            from: from.into(),
            to: to.into(),
        }))
        .await
    }

    /// Changes the replication factor. See [`Partitions::set_copies`].
    pub async fn set_copies(&self, copies: usize) -> Result<(), Error> {
        self.call(AdminRequest::SetCopies(copies)).await
    }

    /// Transfers the leadership of a group. See [`Partitions::transfer_leader`].
    pub async fn transfer_leader(
        &self,
        group: impl Into<GroupId>,
        to: impl Into<NodeId>,
    ) -> Result<(), Error> {
        self.call(AdminRequest::TransferLeader {
            group: group.into(),
            to: to.into(),
        })
        .await
    }

    /// Adds a host, or stops draining a host. See [`Partitions::add_host`].
    pub async fn add_host(
        &self,
        host: impl Into<NodeId>,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        self.call(AdminRequest::AddHost {
            host: host.into(),
            address: address.into(),
        })
        .await
    }

    /// Marks a host as draining. See [`Partitions::drain`].
    pub async fn drain(&self, host: impl Into<NodeId>) -> Result<(), Error> {
        self.call(AdminRequest::Drain(host.into())).await
    }

    /// Removes an empty host from the map. See [`Partitions::remove_host`].
    pub async fn remove_host(&self, host: impl Into<NodeId>) -> Result<(), Error> {
        self.call(AdminRequest::RemoveHost(host.into())).await
    }

    /// Replaces a dead host by a host with a new ID. See [`Partitions::replace_host`].
    pub async fn replace_host(
        &self,
        old: impl Into<NodeId>,
        new: impl Into<NodeId>,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        self.call(AdminRequest::ReplaceHost {
            old: old.into(),
            new: new.into(),
            address: address.into(),
        })
        .await
    }

    /// Returns what a recovery from the loss of these hosts would do, and changes nothing. See
    /// [`Partitions::plan_recovery`].
    pub async fn plan_recovery(
        &self,
        lost: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> Result<RecoveryPlan, Error> {
        self.call(AdminRequest::PlanRecovery(
            lost.into_iter().map(Into::into).collect(),
        ))
        .await
    }

    /// Executes a recovery plan. **Acknowledged writes may be lost.** See
    /// [`Partitions::unsafe_recover`].
    pub async fn unsafe_recover(&self, plan: &RecoveryPlan) -> Result<(), Error> {
        self.call(AdminRequest::Recover(plan.clone())).await
    }

    /// Returns true if the partitions hold a table of `quorate-transactions`, which has its own
    /// backup and restore.
    pub async fn is_table(&self) -> Result<bool, Error> {
        Ok(self.describe().await?.is_table)
    }

    pub(crate) async fn describe(&self) -> Result<Description, Error> {
        self.call(AdminRequest::Describe).await
    }

    /// Sends a request whose result has the type `T`.
    pub(crate) async fn call<T: Payload>(&self, request: AdminRequest) -> Result<T, Error> {
        let is_change = !request.is_repeatable();
        T::decode(self.channel.send(request).await?).map_err(|error| {
            Error::undeliverable(
                is_change,
                format!("the host's response does not decode: {error}; use the same version"),
            )
        })
    }

    /// Returns the time on the caller's monotonic clock, which a simulator may replace.
    pub(crate) fn now(&self) -> Time {
        self.channel.now()
    }
}

impl fmt::Debug for PartitionsAdmin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PartitionsAdmin")
    }
}
