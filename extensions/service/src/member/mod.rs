//! [`Member`]: a node with its client port, its status page and its archiver.
//!
//! A member starts in three steps, and a program can change or add something between them:
//! [`MemberSetup::load`] reads the credentials, [`MemberSetup::bind`] opens the probes and the
//! port for the other members, and [`BoundMember::start`] starts the node and its listeners.

mod archive;
pub(crate) mod backend;
mod bootstrap;
mod common_options;
mod discovery;
pub(crate) mod exposure;
mod exposure_options;
#[cfg(feature = "program")]
pub(crate) mod jobs;
mod options;
mod page;
pub(crate) mod peer;
mod ports;
mod setup;
mod single_group;
mod waiting;

use std::fmt;
use std::sync::Arc;

use quorate::{ClientListener, Node, Queryable, StateMachine};
use quorate_discovery::Discovery;
use quorate_program::Explanation;
use quorate_status_page::StatusPage;

use self::backend::{Backend, Start};
pub use self::common_options::CommonOptions;
pub use self::discovery::DiscoveryOptions;
pub use self::exposure_options::ExposureOptions;
pub use self::options::MemberOptions;
pub use self::page::PageOptions;
pub use self::peer::Peer;
use self::setup::PeerPort;
pub use self::setup::{BoundMember, MemberSetup, Placement};
use self::waiting::Waiting;
use crate::state::State;
use crate::supervisor::{CheckGuard, Supervisor};

/// A running member. Its ports close when it is dropped; [`stop`](Self::stop) it instead.
pub struct Member<S: StateMachine> {
    node: Node<S>,
    running: RunningMember,
}

/// A node or a host with its ports, without the type of its state machine.
pub(crate) struct RunningMember {
    pub(crate) backend: Box<dyn Backend>,
    clients: Option<ClientListener>,
    pages: Vec<StatusPage>,
    _credentials_check: CheckGuard,
}

impl BoundMember {
    /// Waits for the [placement](Self::placement), opens the state and the log, and starts the node
    /// and its listeners on the current runtime. The cluster may have no leader yet.
    ///
    /// Reading a long log takes place on another thread. The log survives an exit at any point, so
    /// a program that drops this future may exit without waiting for that thread.
    pub async fn start<S: Queryable>(self, state: &State<S>) -> Result<Member<S>, Explanation> {
        let (node, running) = Box::pin(self.start_with(state, |_, _| Ok(()))).await?;
        Ok(Member { node, running })
    }

    /// Starts the member like [`start`](Self::start). `open_own_ports` opens the further ports of
    /// the program, before `/ready` can pass.
    pub(crate) async fn start_with<N>(
        mut self,
        state: &dyn Start<N>,
        open_own_ports: impl FnOnce(&N, &dyn Supervisor) -> Result<(), Explanation>,
    ) -> Result<(N, RunningMember), Explanation> {
        let placement = self.placement().await?;
        let Self {
            setup,
            peer_port,
            mut waiting,
            open_ports,
            ..
        } = self;
        let (transport, discovery) = match peer_port {
            PeerPort::Listed(transport) => (*transport, None),
            PeerPort::Discovered(listener, discovery) => {
                let transport = listener.with_peers(placement.id, placement.peers.clone());
                (transport, Some(discovery))
            }
        };
        let transport = transport
            .with_config(setup.configs.transport.clone())
            .insecure(setup.options.exposure.insecure);
        let transport = setup.credentials.secure(transport);
        let (node, backend) = state.start(&setup, placement, transport).await?;
        let check_credentials = setup.credentials.health_check();
        let credentials_check = backend
            .supervisor()
            .add_health_check(Arc::new(move |findings| {
                check_credentials(findings);
                findings.conditions.extend_from_slice(&open_ports);
            }));
        let mut member = RunningMember {
            backend,
            clients: None,
            pages: Vec::new(),
            _credentials_check: credentials_check,
        };
        let opened = async {
            member.open_client_port(&setup, &mut waiting).await?;
            open_own_ports(&node, member.backend.supervisor())?;
            // The pages come after all ports for clients, because `/ready` passes from then on.
            member
                .open_pages(&setup, waiting, discovery.clone())
                .await?;
            let archive = setup.options.archive.as_deref();
            let archive = archive.map(|directory| (directory, setup.configs.archiver.clone()));
            member.backend.start_followers(archive, discovery).await
        };
        match opened.await {
            Ok(()) => Ok((node, member)),
            Err(error) => {
                let _ = member.stop().await;
                Err(error)
            }
        }
    }
}

impl RunningMember {
    async fn open_client_port(
        &mut self,
        setup: &MemberSetup,
        waiting: &mut Waiting,
    ) -> Result<(), Explanation> {
        waiting.close_client_port().await;
        if let Some(address) = &setup.options.client_listen {
            let config = setup.configs.client_port.clone();
            let access = setup.access.clone();
            let clients = quorate_net::listen(address).await;
            let clients =
                clients.and_then(|socket| self.backend.serve_clients(config, socket, access));
            self.clients = Some(clients.map_err(|error| {
                Explanation::new(format!("cannot accept clients on {address}: {error}"))
                    .with_remedy("name a free address of this machine with --client-listen")
            })?);
        }
        Ok(())
    }

    async fn open_pages(
        &mut self,
        setup: &MemberSetup,
        mut waiting: Waiting,
        discovery: Option<Discovery>,
    ) -> Result<(), Explanation> {
        let options = &setup.options;
        let gossip = move || discovery.clone();
        let tls = setup.credentials.client_tls();
        let config = setup.configs.status_page.clone();
        for (address, config) in options.page.listeners(config, tls, gossip) {
            let mut page = match waiting.take_page(&address) {
                Some(page) => page,
                None => waiting.open_page(options, &address, config.clone()).await?,
            };
            let shown = self.backend.show(&mut page, config);
            shown.map_err(|error| page::open_error(&address, &error))?;
            self.pages.push(page);
        }
        Ok(())
    }

    /// Stops the replicas gracefully, and closes the ports. Returns the cause of a failure.
    pub(crate) async fn stop(mut self) -> Result<(), Explanation> {
        self.backend.stop(&mut self.clients).await
    }
}

impl<S: StateMachine> Member<S> {
    /// Returns the node.
    pub const fn node(&self) -> &Node<S> {
        &self.node
    }

    /// Completes once the node has stopped by itself, for example because its disk has failed.
    /// [`stop`](Self::stop) then returns the cause.
    pub async fn failed(&self) {
        self.running.backend.failed().await;
    }

    /// With discovery, tells the other machines that this machine stops, and leaves the cluster if
    /// `--leave-on-stop` is set. Call it before [`stop`](Self::stop), and drop the future if the
    /// operator does not want to wait.
    pub async fn prepare_stop(&self) {
        self.running.backend.prepare_stop().await;
    }

    /// Stops the member gracefully: transfers leadership, completes the requests in flight, and
    /// closes the log and the ports. Returns the cause if the node had failed.
    pub async fn stop(self) -> Result<(), Explanation> {
        self.running.stop().await
    }
}

impl<S: StateMachine> fmt::Debug for Member<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member")
            .field("id", &self.node.id())
            .finish_non_exhaustive()
    }
}
