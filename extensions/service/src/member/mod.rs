//! [`Member`]: a node with its client port, its status page and its archiver.
//!
//! A member starts in three steps, and a program can change or add something between them:
//! [`MemberSetup::load`] reads the credentials, [`MemberSetup::bind`] opens the probes and the
//! port for the other members, and [`BoundMember::start`] starts the node and its listeners.

mod archive;
mod cluster_name;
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
mod waiting;

use std::fmt;
use std::path::Path;
use std::time::Duration;

use quorate::health::HealthCheckGuard;
use quorate::{ClientListener, FileLog, Node, Queryable, StartError, StateMachine, Tcp};
use quorate_discovery::Discovery;
use quorate_program::Explanation;
use quorate_status_page::StatusPage;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use self::archive::MemberArchiver;
pub use self::common_options::CommonOptions;
pub use self::discovery::DiscoveryOptions;
pub use self::exposure_options::ExposureOptions;
pub use self::options::MemberOptions;
pub use self::page::PageOptions;
pub use self::peer::Peer;
use self::setup::PeerPort;
pub use self::setup::{BoundMember, MemberSetup, Placement};
use self::waiting::Waiting;
use crate::engine::Engine;
use crate::state::State;

/// Time that clients get to receive their last responses after the node has stopped.
const DRAIN_TIME: Duration = Duration::from_millis(100);

/// A running member. Its ports close when it is dropped; [`stop`](Self::stop) it instead.
pub struct Member<S: StateMachine> {
    node: Node<S>,
    discovery: Option<Discovery>,
    archiver: Option<MemberArchiver>,
    clients: Option<ClientListener>,
    _pages: Vec<StatusPage>,
    _credentials_check: HealthCheckGuard,
}

impl BoundMember {
    /// Waits for the [placement](Self::placement), opens the state and the log, and starts the node
    /// and its listeners on the current runtime. The cluster may have no leader yet.
    ///
    /// Reading a long log takes place on another thread. The log survives an exit at any point, so
    /// a program that drops this future may exit without waiting for that thread.
    pub async fn start<S: Queryable>(self, state: &State<S>) -> Result<Member<S>, Explanation> {
        Box::pin(self.start_with(state, |_| Ok(()))).await
    }

    /// Starts the member like [`start`](Self::start). `open_own_ports` opens the further ports of
    /// the program, before `/ready` can pass.
    pub(crate) async fn start_with<S: Queryable>(
        mut self,
        state: &State<S>,
        open_own_ports: impl FnOnce(&Node<S>) -> Result<(), Explanation>,
    ) -> Result<Member<S>, Explanation> {
        let placement = self.placement().await?;
        let Self {
            setup,
            peer_port,
            waiting,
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
        let node = start_node(&setup, placement, transport, state).await?;
        let check_credentials = setup.credentials.health_check();
        let credentials_check = node.add_health_check(move |findings| {
            check_credentials(findings);
            findings.conditions.extend_from_slice(&open_ports);
        });
        let mut member = Member {
            node,
            discovery,
            archiver: None,
            clients: None,
            _pages: Vec::new(),
            _credentials_check: credentials_check,
        };
        match member.open_listeners(setup, waiting, open_own_ports).await {
            Ok(()) => Ok(member),
            Err(error) => {
                member.node.shutdown().await;
                Err(error)
            }
        }
    }
}

impl<S: Queryable> Member<S> {
    #[allow(
        clippy::used_underscore_binding,
        reason = "the field only keeps the ports open"
    )]
    async fn open_listeners(
        &mut self,
        setup: MemberSetup,
        mut waiting: Waiting,
        open_own_ports: impl FnOnce(&Node<S>) -> Result<(), Explanation>,
    ) -> Result<(), Explanation> {
        let MemberSetup {
            options,
            configs,
            credentials,
            access,
            ..
        } = setup;
        waiting.close_client_port().await;
        if let Some(address) = &options.client_listen {
            let config = configs.client_port;
            let clients = quorate_net::listen(address).await;
            let clients =
                clients.and_then(|socket| config.serve(socket, self.node.clone(), access));
            self.clients = Some(clients.map_err(|error| {
                Explanation::new(format!("cannot accept clients on {address}: {error}"))
                    .with_remedy("name a free address of this machine with --client-listen")
            })?);
        }
        open_own_ports(&self.node)?;
        // The pages come after all ports for clients, because `/ready` passes from then on.
        let discovery = self.discovery.clone();
        let gossip = move || discovery.clone();
        let tls = credentials.client_tls();
        for (address, config) in options.page.listeners(configs.status_page, tls, gossip) {
            let page = match waiting.take_page(&address) {
                Some(mut page) => page.show(config, self.node.clone()).map(|()| page),
                None => config.open(&address, self.node.clone()).await,
            };
            let page = page.map_err(|error| page::open_error(&address, &error))?;
            self._pages.push(page);
        }
        if let Some(directory) = &options.archive {
            let archiver = MemberArchiver::start(directory, &self.node, configs.archiver);
            self.archiver = Some(archiver?);
        }
        if let Some(discovery) = &self.discovery {
            discovery.follow(&self.node).await;
        }
        Ok(())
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
        let mut status = self.node.watch();
        let _ = status.wait_for(|status| status.stopped.is_some()).await;
    }

    /// With discovery, tells the other machines that this machine stops, and leaves the cluster if
    /// `--leave-on-stop` is set. Call it before [`stop`](Self::stop), and drop the future if the
    /// operator does not want to wait.
    pub async fn prepare_stop(&self) {
        if let Some(discovery) = &self.discovery {
            discovery.prepare_stop(&self.node).await;
        }
    }

    /// Stops the member gracefully: transfers leadership, completes the requests in flight, and
    /// closes the log and the ports. Returns the cause if the node had failed.
    pub async fn stop(mut self) -> Result<(), Explanation> {
        let cause = self.node.status().stopped;
        if let Some(mut archiver) = self.archiver.take() {
            if cause.is_none() {
                // A write that is acknowledged after the drain would not reach the archive.
                if let Some(clients) = self.clients.take() {
                    clients.close().await;
                }
                archiver.drain(&self.node).await;
            }
            archiver.stop().await;
        }
        self.node.shutdown().await;
        sleep(DRAIN_TIME).await;
        cause.map_or(Ok(()), |cause| Err(Explanation::new(cause)))
    }
}

impl<S: StateMachine> fmt::Debug for Member<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member")
            .field("id", &self.node.id())
            .finish_non_exhaustive()
    }
}

/// Opens the state and the log, and starts the node.
async fn start_node<S: StateMachine>(
    setup: &MemberSetup,
    placement: Placement,
    transport: Tcp,
    state: &State<S>,
) -> Result<Node<S>, Explanation> {
    let MemberSetup {
        options, configs, ..
    } = setup;
    let (machine, log) = open_data(setup, &options.data, state.clone()).await?;
    let transport = transport
        .with_config(configs.transport.clone())
        .insecure(options.exposure.insecure);
    let cluster = &options.common.cluster;
    let builder = Node::builder(cluster, placement.id, placement.members, machine)
        .config(configs.node.clone())
        .storage(log)
        .transport(setup.credentials.secure(transport));
    let builder = if placement.joins {
        builder.join()
    } else {
        builder
    };
    let engine = match (options.common.engine, builder.engine_of_log()?) {
        (Some(chosen), _) => Some(chosen),
        (None, Some(name)) => Engine::named(&name),
        (None, None) => Some(Engine::of_new_log(setup.default_engine)?),
    };
    let started: Result<_, StartError> = match engine {
        // The library runs the log's engine if another crate has enabled it, or explains the error.
        None => builder.start_async().await,
        #[cfg(feature = "raft")]
        Some(Engine::Raft) => {
            let builder = builder.engine::<quorate::Raft>();
            builder
                .engine_options(configs.raft.clone())
                .start_async()
                .await
        }
        #[cfg(feature = "multi-paxos")]
        Some(Engine::MultiPaxos) => {
            let builder = builder.engine::<quorate::MultiPaxos>();
            builder
                .engine_options(configs.multi_paxos.clone())
                .start_async()
                .await
        }
        #[cfg(feature = "paxos")]
        Some(Engine::Paxos) => {
            let builder = builder.engine::<quorate::Paxos>();
            builder
                .engine_options(configs.paxos.clone())
                .start_async()
                .await
        }
    };
    Ok(started?)
}

async fn open_data<S: StateMachine>(
    setup: &MemberSetup,
    data: &Path,
    state: State<S>,
) -> Result<(S, FileLog), Explanation> {
    let data = data.to_owned();
    let initial = setup.initial.clone();
    let config = setup.configs.log;
    let open = move || {
        let machine = state.open(&data, initial.as_deref())?;
        let log = FileLog::open_with_config(state.log_directory(&data), config)?;
        Ok((machine, log))
    };
    let opened = spawn_blocking(open).await;
    opened.map_err(|panic| Explanation::new(format!("cannot open the state: {panic}")))?
}
