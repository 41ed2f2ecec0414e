//! [`Backend`] and [`Start`]: what a member runs, which is a node or a host with partitions.

use std::io;
use std::path::Path;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate::Status;
use quorate::client::ClientAccess;
use quorate::config::{ArchiverConfig, ClientListenerConfig};
use quorate::{ClientListener, Tcp};
use quorate_discovery::Discovery;
use quorate_program::Explanation;
use quorate_status_page::{StatusPage, StatusPageConfig};
use tokio::net::TcpListener;

use crate::member::setup::{MemberSetup, Placement};
use crate::supervisor::Supervisor;

/// Time that clients get to receive their last responses after the replicas have stopped.
pub(crate) const DRAIN_TIME: Duration = Duration::from_millis(100);

/// The handle `N` that the service's own code gets, and the same replicas without their types.
pub(crate) type Started<N> = (N, Box<dyn Backend>);

/// Opens the data directory of a member, and starts its replicas.
pub(crate) trait Start<N>: Send + Sync {
    /// Starts the replicas on the current runtime. `transport` has its options and its credentials.
    fn start<'a>(
        &'a self,
        setup: &'a MemberSetup,
        placement: Placement,
        transport: Tcp,
    ) -> BoxFuture<'a, Result<Started<N>, Explanation>>;
}

/// The running replicas of a member.
#[cfg_attr(
    not(feature = "program"),
    allow(dead_code, reason = "only `Service` uses all methods")
)]
pub(crate) trait Backend: Send + Sync {
    fn supervisor(&self) -> &dyn Supervisor;

    /// Returns the status of the node, or of the host's replica of the map.
    fn status(&self) -> Status;

    /// Serves clients and operators on `socket`.
    fn serve_clients(
        &self,
        config: ClientListenerConfig,
        socket: TcpListener,
        access: ClientAccess,
    ) -> io::Result<ClientListener>;

    /// Turns a waiting page into the page of this member.
    fn show(&self, page: &mut StatusPage, config: StatusPageConfig) -> io::Result<()>;

    /// Starts the archiver of `--archive`, and lets `discovery` manage the membership.
    fn start_followers<'a>(
        &'a mut self,
        archive: Option<(&'a Path, ArchiverConfig)>,
        discovery: Option<Discovery>,
    ) -> BoxFuture<'a, Result<(), Explanation>>;

    /// Completes once requests can succeed, or after the request timeout.
    fn serving(&self) -> BoxFuture<'static, ()>;

    /// Completes once the replicas have stopped by themselves.
    fn failed(&self) -> BoxFuture<'_, ()>;

    /// Tells the other machines that this machine stops.
    fn prepare_stop(&self) -> BoxFuture<'_, ()>;

    /// Stops the replicas gracefully, and closes `clients` first if that is necessary. Returns the
    /// cause if the replicas had failed.
    fn stop<'a>(
        &'a mut self,
        clients: &'a mut Option<ClientListener>,
    ) -> BoxFuture<'a, Result<(), Explanation>>;
}
