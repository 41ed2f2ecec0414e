//! Items that only quorate's own crates use. They may change in any release.

use std::io;

use quorate_client::{ClientAccess, ClientListener};
use quorate_consensus_api::{StateMachine, Time};
use quorate_node::Node;
pub use quorate_node::internal::Utc;
use tokio::net::ToSocketAddrs;

pub use crate::backup::format::{Header, Reader, Record, Writer};
pub use crate::backup::images::begin_backup;
pub use crate::backup::restore::{
    Records, RestoreTarget, check_aborted, check_may_restore, restore_onto,
};
pub use crate::host_health::{add_health_check, replica_fault, stopped};
pub use crate::map::stored::holds_map;
pub use crate::map_manager::is_log_of_recovered_map;
pub use crate::remote::host_channel::HostChannel;
use crate::{Error, Partition, Partitions, PartitionsAdmin, RemotePartitions};

/// Requests whose retries end at the caller's deadline. A caller that only dropped the request at
/// that time would not learn why its attempts have failed.
pub trait RequestsUntil<S: Partition> {
    /// Executes a command at most once.
    fn propose_until(
        &self,
        command: S::Command,
        deadline: Time,
    ) -> impl Future<Output = Result<S::Response, Error>> + Send;

    /// Runs a linearizable query, or a query on any replica if `is_stale` is set.
    fn query_until(
        &self,
        query: S::Query,
        is_stale: bool,
        deadline: Time,
    ) -> impl Future<Output = Result<S::Answer, Error>> + Send;
}

impl<S: Partition> RequestsUntil<S> for Partitions<S> {
    fn propose_until(
        &self,
        command: S::Command,
        deadline: Time,
    ) -> impl Future<Output = Result<S::Response, Error>> + Send {
        self.route_command(command, deadline)
    }

    fn query_until(
        &self,
        query: S::Query,
        is_stale: bool,
        deadline: Time,
    ) -> impl Future<Output = Result<S::Answer, Error>> + Send {
        self.route_query(query, None, is_stale, deadline)
    }
}

impl<S: Partition> RequestsUntil<S> for RemotePartitions<S> {
    fn propose_until(
        &self,
        command: S::Command,
        deadline: Time,
    ) -> impl Future<Output = Result<S::Response, Error>> + Send {
        self.send_command(command, deadline)
    }

    fn query_until(
        &self,
        query: S::Query,
        is_stale: bool,
        deadline: Time,
    ) -> impl Future<Output = Result<S::Answer, Error>> + Send {
        self.send_query(query, None, is_stale, deadline)
    }
}

/// Returns the host's current replica of the map.
pub fn map_replica<S: Partition>(partitions: &Partitions<S>) -> Node<impl StateMachine + use<S>> {
    partitions.context().map_replica()
}

/// Opens a client listener with the default options, which serves nothing yet.
///
/// # Errors
/// As for [`Partitions::listen`].
pub async fn open_listener<S: Partition>(
    partitions: &Partitions<S>,
    address: impl ToSocketAddrs,
    access: ClientAccess,
) -> io::Result<ClientListener> {
    partitions.open_listener(address, access).await
}

/// Returns an admin client with the current addresses and the credentials of `client`. `None` for a
/// simulated connection.
pub fn remote_admin<S: Partition>(client: &RemotePartitions<S>) -> Option<PartitionsAdmin> {
    let (cluster, credentials) = client.admin.as_deref()?;
    let addresses = client.dispatcher().directory().addresses();
    Some(PartitionsAdmin::remote(
        cluster,
        addresses,
        credentials.clone(),
    ))
}
