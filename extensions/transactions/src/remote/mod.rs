//! Tables in other processes. A remote table runs the same coordinator as a host, over
//! [`RemotePartitions`].
//!
//! No other coordinator needs the state of a coordinator, so a client that dies blocks no
//! transaction: the hosts resolve its locks. Only a transaction that waits for a contended key is
//! committed by a host.

pub(crate) mod policy;
mod route;

use std::io;

use quorate_client::{ClientAccess, ClientListener};
use quorate_consensus_api::Payload;
use quorate_partitions::internal::open_listener;
use quorate_partitions::{Partitions, RemotePartitions};
use tokio::net::ToSocketAddrs;

use self::policy::{Settings, TablePolicy};
use self::route::RemoteRoute;
use crate::error::Error;
use crate::table::Table;
use crate::tablet::Tablet;

impl Table {
    /// Opens the table of a cluster from another process. The hosts must [serve](Self::serve) the
    /// table.
    ///
    /// The table has the options of the hosts, except that its `request_deadline` is the client's
    /// [`request_timeout`](quorate_partitions::RemoteConfig#structfield.request_timeout). Its
    /// timestamps come from the [hosts' clocks](RemotePartitions::clock). A client that may only
    /// read can use all methods that do not write.
    ///
    /// A client that may only read never aborts a transaction: it waits for the hosts to resolve an
    /// abandoned lock. If the hosts use `clock_bound_wait`, pass a clock with a bound to
    /// [`RemoteBuilder::clock`](quorate_partitions::RemoteBuilder::clock). `request_timeout` must
    /// be above the table's `lock_timeout` and below its `outcome_retention`.
    ///
    /// A transaction on a hot key waits in the queue of a host, which also runs its commit. Up to
    /// 64 transactions wait there, each with one request in progress, so keep the listener's
    /// `requests_max` well above 64. Further transactions wait in the client.
    ///
    /// # Errors
    /// [`Error::Refused`] if the hosts do not serve a table, or if the client's timeout does not
    /// fit their options.
    pub fn remote(partitions: RemotePartitions<Tablet>) -> Result<Self, Error> {
        let refused = |reason| Error::Refused { reason };
        let settings = Settings::decode(partitions.settings()).map_err(|_| {
            refused("the host serves no table that this client knows; call `Table::serve` on the host, or upgrade the client".into())
        })?;
        let config = settings
            .config_with_timeout(partitions.config().request_timeout)
            .map_err(refused)?;
        let clock = partitions.clock();
        Self::start(Box::new(RemoteRoute(partitions)), clock, config)
            .map_err(|error| refused(error.to_string()))
    }

    /// Opens a client listener with the default options, and [serves](Self::serve) this table on it
    /// until it is dropped.
    ///
    /// # Errors
    /// The OS error, such as an address in use; or the error of [`serve`](Self::serve).
    pub async fn listen(
        &self,
        address: impl ToSocketAddrs,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        let partitions = self.local_partitions().map_err(io::Error::other)?;
        let listener = open_listener(partitions, address, access).await?;
        self.serve(&listener).map_err(io::Error::other)?;
        Ok(listener)
    }

    /// Serves [remote tables](Self::remote) and the program `quorate` on a listener of this host.
    /// Call this method instead of [`Partitions::serve`]. The listener keeps a clone of this table.
    ///
    /// # Errors
    /// [`Error::Refused`] if the listener belongs to another host, or if this table is remote.
    pub fn serve(&self, listener: &ClientListener) -> Result<(), Error> {
        self.local_partitions()?
            .serve_with(listener, TablePolicy(self.clone()))
            .map_err(Error::of_route)
    }

    fn local_partitions(&self) -> Result<&Partitions<Tablet>, Error> {
        let remote = || Error::Refused {
            reason: "a remote table cannot serve clients; use the table of a host".into(),
        };
        self.coordinator().route().partitions().ok_or_else(remote)
    }
}
