//! [`MemberSetup`] and [`BoundMember`]: the steps of a member's start that do not depend on its
//! state machine.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use quorate::client::{ClientAccess, Permission};
use quorate::engine::EngineName;
use quorate::health::Condition;
use quorate::transport::{Peers, TcpListener as PeerListener};
use quorate::{NodeId, Tcp};
use quorate_discovery::{Assignment, Discovery};
use quorate_program::{Explanation, address};

use crate::configs::Configs;
use crate::credentials::{Credentials, Reloader};
use crate::engine::DEFAULT_ENGINE;
use crate::member::bootstrap::check_new_cluster;
use crate::member::exposure::PlannedPort;
use crate::member::options::MemberOptions;
use crate::member::peer::unique_peers;
use crate::member::ports::check_distinct;
use crate::member::waiting::Waiting;

/// Everything that a member starts from. Change the fields between [`load`](Self::load) and
/// [`bind`](Self::bind).
#[derive(Debug)]
#[non_exhaustive]
pub struct MemberSetup {
    /// The flags.
    pub options: MemberOptions,
    /// The options of the library.
    pub configs: Configs,
    /// The secret and the certificates.
    pub credentials: Credentials,
    /// The access policy of the client port.
    pub access: ClientAccess,
    /// The engine of a new log if the flags name none. It is Raft unless the program changes it.
    pub default_engine: EngineName,
    /// The directory of an existing database with which a new state on disk begins.
    pub initial: Option<PathBuf>,
    /// The flag and the address of each further port of the program, so that two flags with the
    /// same port get a clear error.
    pub own_ports: Vec<(&'static str, String)>,
    /// The further ports that must not serve other machines without a credential.
    pub(super) planned_ports: Vec<PlannedPort>,
    /// The value of `--client-listen` before it got a host.
    given_client_listen: Option<String>,
}

impl MemberSetup {
    /// Reads the secrets and the certificates, and adds them to `reloader`. An error names the file
    /// and the fault.
    pub fn load(
        options: MemberOptions,
        mut configs: Configs,
        reloader: Reloader,
    ) -> Result<Self, Explanation> {
        options.common.apply_to(&mut configs);
        let access = options.common.client_secrets.load(&reloader)?;
        let credentials = options.credentials.load(reloader)?;
        let mut setup = Self {
            access: credentials.secure_clients(access),
            given_client_listen: options.client_listen.clone(),
            options,
            configs,
            credentials,
            default_engine: DEFAULT_ENGINE,
            initial: None,
            own_ports: Vec::new(),
            planned_ports: Vec::new(),
        };
        crate::credentials::refuse_shared_read_secret(&setup.access)?;
        setup.complete_addresses();
        Ok(setup)
    }

    /// Opens the status pages, whose probes respond from then on, and the port for the other
    /// members. With discovery, also starts gossip on the current runtime, and opens the client
    /// port, which says what the machine waits for.
    ///
    /// Fails, before it touches the data directory, if other machines could use any port of the
    /// member without a credential.
    pub async fn bind(mut self) -> Result<BoundMember, Explanation> {
        self.widen_protected_client_port();
        self.apply_exceptions();
        let waiting = self.open_pages().await;
        self.check().await?;
        let options = &self.options;
        let listener = match &options.peer_listen {
            Some(address) => Some(Tcp::listen(address).await.map_err(Explanation::new)?),
            None => None,
        };
        match listener {
            Some(listener) if options.uses_discovery() => self.discover(listener, waiting).await,
            listener => {
                let peers = unique_peers(&options.peers, "--peer")?;
                self.bind_listed(listener, peers, waiting).await
            }
        }
    }

    /// Binds the members of a cluster that runs in this process. They reach each other at ports of
    /// the loopback interface that the system chooses.
    pub async fn bind_together(setups: Vec<Self>) -> Result<Vec<BoundMember>, Explanation> {
        check_distinct(setups.iter().flat_map(Self::ports)).await?;
        let mut listeners = Vec::new();
        let mut peers = Peers::default();
        for setup in &setups {
            setup.configs.check()?;
            check_new_cluster(&setup.options)?;
            let listener = Tcp::listen("127.0.0.1:0").await.map_err(Explanation::new)?;
            peers.set(setup.listed_id(), listener.local_addr());
            listeners.push(listener);
        }
        let mut members = Vec::new();
        for (mut setup, listener) in setups.into_iter().zip(listeners) {
            setup.apply_exceptions();
            let waiting = setup.open_pages().await;
            members.push(
                setup
                    .bind_listed(Some(listener), peers.clone(), waiting)
                    .await?,
            );
        }
        Ok(members)
    }

    /// Opens the pages before any step that may wait for DNS. The caller reports an error only
    /// after its own checks, whose errors name all flags that are involved.
    async fn open_pages(&self) -> Result<Waiting, Explanation> {
        let page = self.configs.status_page.clone();
        Waiting::open_pages(&self.options, page, &self.credentials).await
    }

    /// Lets a port alone serve other machines if the program has added a credential since `load`.
    fn widen_protected_client_port(&mut self) {
        if let Some(given) = &self.given_client_listen
            && self.options.client_listen == Some(address::complete(given, false))
            && !self.access.is_open_to(Permission::Read)
        {
            self.options.client_listen = Some(address::complete(given, true));
        }
    }

    fn listed_id(&self) -> NodeId {
        self.options.id.unwrap_or_default().into()
    }

    fn ports(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.own_ports.iter().cloned().chain(self.options.ports())
    }

    /// Finds invalid options before anything is written to the data directory.
    async fn check(&self) -> Result<(), Explanation> {
        self.configs.check()?;
        check_new_cluster(&self.options)?;
        if self.options.archive.as_ref() == Some(&self.options.data) {
            return Err(
                Explanation::new("--archive and --data name the same directory")
                    .with_remedy("give the archive its own directory, on another disk"),
            );
        }
        check_distinct(self.ports()).await
    }

    async fn bind_listed(
        self,
        listener: Option<PeerListener>,
        peers: Peers,
        waiting: Result<Waiting, Explanation>,
    ) -> Result<BoundMember, Explanation> {
        let id = self.listed_id();
        let is_listed = peers.address(id).is_some();
        let transport = match listener {
            Some(listener) => listener.with_peers(id, peers.clone()),
            None if is_listed => Tcp::bind(id, peers.clone())
                .await
                .map_err(Explanation::new)?,
            None => {
                return Err(Explanation::new(format!("--peer does not list this member, {id}"))
                    .with_remedy("list an initial member in --peer, or give a member that joins its address with --peer-listen"));
            }
        };
        let placement = Placement {
            id,
            members: peers.iter().map(|(id, _)| id).collect(),
            peers,
            joins: self.options.join || !is_listed,
        };
        Ok(BoundMember {
            open_ports: self.check_exposure(transport.local_addr()).await?,
            setup: self,
            peer_address: transport.local_addr(),
            peer_port: PeerPort::Listed(Box::new(transport)),
            placement: Some(placement),
            waiting: waiting?,
        })
    }

    async fn discover(
        self,
        listener: PeerListener,
        waiting: Result<Waiting, Explanation>,
    ) -> Result<BoundMember, Explanation> {
        let Self {
            options,
            configs,
            credentials,
            access,
            ..
        } = &self;
        let peer_address = listener.local_addr();
        let open_ports = self.check_exposure(peer_address).await?;
        let mut waiting = waiting?;
        waiting.open_client_port(options, access.clone()).await?;
        let config = configs.discovery.clone();
        let discovery = options
            .discovery
            .start(
                config,
                &options.common,
                peer_address,
                &options.data,
                credentials,
            )
            .await?;
        waiting.show(discovery.clone());
        Ok(BoundMember {
            setup: self,
            peer_address,
            peer_port: PeerPort::Discovered(listener, discovery),
            placement: None,
            waiting,
            open_ports,
        })
    }
}

/// A member whose port for the other members is open, and whose node has not started yet.
pub struct BoundMember {
    /// The setup. Changes of its options of the node, the log and the listeners still take effect.
    pub setup: MemberSetup,
    peer_address: SocketAddr,
    pub(super) peer_port: PeerPort,
    /// Unset until discovery has assigned an ID.
    placement: Option<Placement>,
    pub(super) waiting: Waiting,
    /// The health problems of the open ports that no listener reports.
    pub(super) open_ports: Vec<Condition>,
}

/// The port for the other members, with the source of their addresses.
pub(super) enum PeerPort {
    Listed(Box<Tcp>),
    Discovered(PeerListener, Discovery),
}

/// The place of a member in its cluster, from the flags or from discovery.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Placement {
    /// The ID of the member.
    pub id: NodeId,
    /// The addresses at which the member reaches the members.
    pub peers: Peers,
    /// Whether the member waits to be added to a running cluster, instead of bootstrapping a
    /// cluster.
    pub joins: bool,
    /// The initial members. Unused if `joins` is set.
    pub(crate) members: Vec<NodeId>,
}

impl Placement {
    /// Returns the address at which other machines probably reach a port that listens at `listen`.
    pub fn reachable_address(&self, listen: &str) -> String {
        let own_address = self.peers.address(self.id);
        let own_host = own_address.and_then(|address| Some(address.rsplit_once(':')?.0));
        match listen.rsplit_once(':') {
            Some(("0.0.0.0" | "[::]", port)) => {
                format!("{}:{port}", own_host.unwrap_or("127.0.0.1"))
            }
            _ => listen.to_owned(),
        }
    }
}

impl From<Assignment> for Placement {
    fn from(assignment: Assignment) -> Self {
        Self {
            id: assignment.node,
            peers: assignment.peers.into(),
            joins: assignment.joins,
            members: assignment.members,
        }
    }
}

impl BoundMember {
    /// Returns the address of the port for the other members.
    pub const fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// Returns the member's ID and its peers. With discovery, waits until the machine is assigned
    /// an ID, which a standby machine may never be.
    pub async fn placement(&mut self) -> Result<Placement, Explanation> {
        if let (None, PeerPort::Discovered(_, discovery)) = (&self.placement, &self.peer_port) {
            let assignment = discovery.assignment().await.map_err(Explanation::new)?;
            self.placement = Some(assignment.into());
        }
        let placement = self.placement.clone();
        let placement = placement.expect("a list of members gives the placement at once");
        self.setup.credentials.reloader().set_node(placement.id);
        Ok(placement)
    }
}

impl fmt::Debug for BoundMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BoundMember")
            .field("setup", &self.setup)
            .field("peer_address", &self.peer_address)
            .finish_non_exhaustive()
    }
}
