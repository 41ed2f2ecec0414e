//! The methods of [`Partitions`] that serve remote clients and operators on a client listener.

use std::io;
use std::sync::Arc;

use quorate_client::{ClientAccess, ClientListener, ClientListenerConfig};
use quorate_node::internal::{Erased, NodeInternals};
use tokio::net::ToSocketAddrs;

use crate::admin::service::AdminService;
use crate::error::Error;
use crate::handle::{AnyPartitions, Partitions};
use crate::map_group::MAP_GROUP;
use crate::map_replica::HealthCheck;
use crate::partition::Partition;
use crate::remote::policy::{AnyPolicy, ClientPolicy};
use crate::remote::service::Service;

impl<S: Partition> Partitions<S> {
    /// Opens a client listener with the default options, and [serves](Self::serve) these partitions
    /// on it until it is dropped.
    ///
    /// # Errors
    /// The OS error, such as an address in use; or [`InvalidInput`](io::ErrorKind::InvalidInput) if
    /// other machines could use the port without a credential.
    pub async fn listen(
        &self,
        address: impl ToSocketAddrs,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        let listener = self.open_listener(address, access).await?;
        self.serve(&listener).map_err(io::Error::other)?;
        Ok(listener)
    }

    /// Opens a client listener for this host with the default options. The listener serves nothing
    /// yet.
    pub(crate) async fn open_listener(
        &self,
        address: impl ToSocketAddrs,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        let incoming = quorate_net::listen(address).await?.into();
        self.listener_factory()(ClientListenerConfig::default(), incoming, access)
    }

    /// Serves [remote clients](crate::RemotePartitions) and the program `quorate` on a listener
    /// from [`serve_host`](ClientListenerConfig::serve_host). The listener keeps a clone of these
    /// partitions.
    ///
    /// Operators can inspect the groups of the map and the partitions, but the groups refuse direct
    /// commands and membership changes.
    ///
    /// # Errors
    /// [`Error::Refused`] if the listener belongs to another host.
    pub fn serve(&self, listener: &ClientListener) -> Result<(), Error> {
        self.with_type::<Erased>().add_to(listener, None)
    }

    /// Serves remote clients like [`serve`](Self::serve), and applies `policy` to their commands.
    ///
    /// # Errors
    /// As for [`serve`](Self::serve).
    pub fn serve_with(
        &self,
        listener: &ClientListener,
        policy: impl ClientPolicy<S>,
    ) -> Result<(), Error> {
        let policy: Box<dyn ClientPolicy<S>> = Box::new(policy);
        self.with_type::<Erased>()
            .add_to(listener, Some(Box::new(policy)))
    }
}

impl AnyPartitions {
    /// Registers the groups, the services and the health check of these partitions with `listener`.
    fn add_to(
        &self,
        listener: &ClientListener,
        policy: Option<Box<dyn AnyPolicy>>,
    ) -> Result<(), Error> {
        let (cluster, host) = listener.member();
        let own_cluster = self.context().map_replica().cluster().clone();
        if (cluster, host) != (&own_cluster, self.id()) {
            return Err(Error::refused(format!(
                "the listener belongs to host {host} of {cluster}, not to host {} of {own_cluster}; open a listener on this host",
                self.id()
            )));
        }
        let map = self.clone();
        let shards = self.clone();
        let upgraded = self.clone();
        listener.add_coordinating_group(
            move |group| (group == MAP_GROUP).then(|| map.context().map_replica()),
            move |version| upgraded.clone().finalize_for_operator(version),
        );
        listener.add_managed_groups(move |group| Some(shards.context().replica(group)?.erased()));
        listener.add_extension(AdminService(self.clone()));
        let health_check: Arc<HealthCheck> = Arc::new(listener.health_check());
        self.context()
            .map_replica_mut()
            .add_health_check(&health_check);
        listener.add_extension(Service::new(self.clone(), policy).with_health_check(health_check));
        Ok(())
    }
}
