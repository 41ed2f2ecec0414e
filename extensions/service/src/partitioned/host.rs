//! [`RunningHost`]: the host of a member, with its partitions.

use std::future::pending;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate::ClientListener;
use quorate::Status;
use quorate::client::ClientAccess;
use quorate::config::{ArchiverConfig, ClientListenerConfig};
use quorate::host::Host;
use quorate_discovery::Discovery;
use quorate_partitions::internal::{add_health_check, map_replica, stopped};
use quorate_partitions::{Partition, Partitions};
use quorate_program::Explanation;
use quorate_status_page::{StatusPage, StatusPageConfig};
use quorate_transactions::{Table, Tablet};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::configs::Configs;
use crate::member::backend::{Backend, DRAIN_TIME};
use crate::supervisor::{CheckGuard, HealthCheck, Supervisor};

/// The handle that the service's own code gets on a host: the partitions, or their table.
pub(crate) trait Handle: Clone + Send + Sync + 'static {
    type State: Partition;

    fn open(partitions: Partitions<Self::State>, configs: &Configs) -> Result<Self, Explanation>;

    /// Returns the timeout of a request, including its retries.
    fn request_deadline(configs: &Configs) -> Duration;

    /// Serves remote clients and operators on `listener`.
    fn serve_on(&self, listener: &ClientListener) -> io::Result<()>;
}

impl<S: Partition> Handle for Partitions<S> {
    type State = S;

    fn open(partitions: Self, _: &Configs) -> Result<Self, Explanation> {
        Ok(partitions)
    }

    fn request_deadline(configs: &Configs) -> Duration {
        configs.partitions.request_deadline
    }

    fn serve_on(&self, listener: &ClientListener) -> io::Result<()> {
        self.serve(listener).map_err(io::Error::other)
    }
}

impl Handle for Table {
    type State = Tablet;

    fn open(partitions: Partitions<Tablet>, configs: &Configs) -> Result<Self, Explanation> {
        Ok(Self::with_config(partitions, configs.table.clone())?)
    }

    fn request_deadline(configs: &Configs) -> Duration {
        configs.table.request_deadline
    }

    fn serve_on(&self, listener: &ClientListener) -> io::Result<()> {
        self.serve(listener).map_err(io::Error::other)
    }
}

/// The backend of a host with partitions.
pub(super) struct RunningHost<N: Handle> {
    host: Host<(), ()>,
    partitions: Partitions<N::State>,
    handle: N,
    request_timeout: Duration,
    /// Set once the host or its partitions have stopped by themselves.
    failure: OnceLock<Explanation>,
}

impl<N: Handle> RunningHost<N> {
    pub(super) fn new(
        host: Host<(), ()>,
        partitions: Partitions<N::State>,
        handle: N,
        configs: &Configs,
    ) -> Self {
        Self {
            host,
            partitions,
            handle,
            // An attempt on a local replica has the timeout of that replica.
            request_timeout: N::request_deadline(configs).max(configs.node.request_timeout),
            failure: OnceLock::new(),
        }
    }
}

impl<N: Handle> Supervisor for RunningHost<N> {
    fn request_timeout(&self) -> Duration {
        self.request_timeout
    }

    fn command_bytes_max(&self) -> usize {
        map_replica(&self.partitions).command_bytes_max()
    }

    fn add_health_check(&self, check: Arc<HealthCheck>) -> CheckGuard {
        add_health_check(&self.partitions, &check);
        CheckGuard::new(check)
    }

    fn supervise(
        &self,
        part: &'static str,
        task: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(map_replica(&self.partitions).supervise(part, task))
    }
}

impl<N: Handle> Backend for RunningHost<N> {
    fn supervisor(&self) -> &dyn Supervisor {
        self
    }

    fn status(&self) -> Status {
        map_replica(&self.partitions).status()
    }

    fn serve_clients(
        &self,
        config: ClientListenerConfig,
        socket: TcpListener,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        let listener = config.serve_host(socket, &self.host, access)?;
        self.handle.serve_on(&listener)?;
        Ok(listener)
    }

    fn show(&self, page: &mut StatusPage, config: StatusPageConfig) -> io::Result<()> {
        page.show_partitions(config, &self.partitions)
    }

    /// Starts nothing, because `check_flags` has refused an archive and discovery.
    fn start_followers<'a>(
        &'a mut self,
        _: Option<(&'a Path, ArchiverConfig)>,
        _: Option<Discovery>,
    ) -> BoxFuture<'a, Result<(), Explanation>> {
        Box::pin(async { Ok(()) })
    }

    fn serving(&self) -> BoxFuture<'static, ()> {
        let partitions = self.partitions.clone();
        let request_timeout = self.request_timeout;
        Box::pin(async move { drop(timeout(request_timeout, partitions.ready()).await) })
    }

    fn failed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let of_map = tokio::select! {
                _ = self.host.run_until(pending::<()>()) => None,
                cause = stopped(&self.partitions) => cause,
            };
            let failure = match self.host.status().stopped.or(of_map) {
                Some(cause) => Explanation::new(cause),
                None => Explanation::new("the partitions have stopped").with_remedy("see the log"),
            };
            self.failure.get_or_init(|| failure);
        })
    }

    fn prepare_stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn stop<'a>(
        &'a mut self,
        _: &'a mut Option<ClientListener>,
    ) -> BoxFuture<'a, Result<(), Explanation>> {
        Box::pin(async {
            let of_host = self.host.status().stopped.map(Explanation::new);
            // The host comes first, so that the partitions route requests until the leaders have left.
            self.host.shutdown().await;
            sleep(DRAIN_TIME).await;
            self.partitions.shutdown().await;
            self.failure.take().or(of_host).map_or(Ok(()), Err)
        })
    }
}
