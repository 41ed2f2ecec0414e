//! [`ClientListener`]: accepts clients for a node or a host, and routes each connection to the
//! requested group or extension.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use quorate_consensus_api::health::{Condition, Findings};
use quorate_consensus_api::{ClusterName, Error, GroupId, NodeId, Queryable, StateMachine};
use quorate_lock::lock;
use quorate_net::internal::{Admission, PortTask};
use quorate_net::{ByteStream, Incoming, Socket};
use quorate_node::internal::{AnyNode, NodeInternals, UpgradeInternals};
use quorate_node::{Host, Node};
use tokio::net::ToSocketAddrs;
use tokio::time::timeout;

use crate::protocol::admin_call::AdminCall;
use crate::protocol::extension::ExtensionRequest;
use crate::protocol::groups::{self, GroupStatus};
use crate::protocol::message::{Reply, encode};
use crate::protocol::no_group;
use crate::protocol::permission::Permission;
use crate::protocol::stream::{read_frame, write_flushed};
use crate::protocol::wire::{self, Call, Destination, OVERHEAD_BYTES};
use crate::server::accept::{accept, runtime};
use crate::server::access::ClientAccess;
use crate::server::admin::AnyHost;
use crate::server::config::ClientListenerConfig;
use crate::server::connection::{Limits, Service, outgoing};
use crate::server::extension::{Extension, ExtensionService};
use crate::server::handshake::{Admitted, FULL, server_handshake};
use crate::server::managed_groups::{Finalize, ManagedGroups};
use crate::server::old_clients::OldClients;
use crate::server::service::{GroupService, TypedCalls};

/// The server for the clients of a node, or of all groups of a host. Serves requests until it is
/// [closed](Self::close) or dropped.
///
/// | need | function |
/// |---|---|
/// | serve a node to its own machine | [`ClientListenerConfig::open`] |
/// | serve a node with an access policy, or on other connections than TCP | [`ClientListenerConfig::serve`] |
/// | serve the groups of a host | [`ClientListenerConfig::serve_host`] |
///
/// [`ClientAccess`] sets authentication and encryption. The access policy and the limits apply to
/// all groups together. Invalid input closes the connection.
pub struct ClientListener {
    address: SocketAddr,
    shared: Arc<Shared>,
    accepting: PortTask,
}

/// State shared by all connections of a listener.
struct Shared {
    cluster: ClusterName,
    node: NodeId,
    address: SocketAddr,
    access: Arc<ClientAccess>,
    /// The health problem of a port that is open by choice.
    open_port: Option<Condition>,
    /// Number of admitted connections.
    clients: Arc<AtomicUsize>,
    limits: Arc<Limits>,
    old_clients: Arc<OldClients>,
    /// The groups whose commands and queries the listener serves.
    served: Mutex<BTreeMap<GroupId, Arc<GroupService>>>,
    /// The groups that extensions manage, which operators can only inspect.
    managed: Mutex<Vec<Arc<ManagedGroups>>>,
    extensions: Mutex<BTreeMap<&'static str, Arc<dyn Service>>>,
    /// `None` if the listener was opened on a node.
    host: Option<Arc<dyn AnyHost>>,
}

impl ClientListenerConfig {
    /// Opens a client listener on a loopback address. Every client may read and write. With port 0
    /// the OS chooses a port. For other machines, use [`serve`](Self::serve) with a secret.
    ///
    /// # Errors
    /// The OS error, such as an address in use; or [`InvalidInput`](io::ErrorKind::InvalidInput) if
    /// an option is out of range, or if other machines could reach the address.
    pub async fn open<S: Queryable, D: 'static>(
        self,
        address: impl ToSocketAddrs,
        node: Node<S, D>,
    ) -> io::Result<ClientListener> {
        self.serve(
            quorate_net::listen(address).await?,
            node,
            ClientAccess::default(),
        )
    }

    /// Opens a client listener for a node that needs an access policy, or other connections than
    /// TCP. `incoming` is a bound `TcpListener` or `UnixListener` of tokio, or any other
    /// [`Incoming`].
    ///
    /// # Errors
    /// [`InvalidInput`](io::ErrorKind::InvalidInput) if an option is out of range, or if other
    /// machines could use the port without a credential; another error outside a tokio runtime.
    pub fn serve<S: Queryable, D: 'static>(
        self,
        incoming: impl Into<Incoming>,
        node: Node<S, D>,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        self.serve_node(
            incoming.into(),
            &node.erased(),
            TypedCalls::of(node.of_any_engine()),
            access,
        )
    }

    fn serve_node(
        self,
        incoming: Incoming,
        node: &AnyNode,
        typed: TypedCalls,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        let shared = Shared::new(
            node.cluster().clone(),
            node.id(),
            &incoming,
            self,
            access,
            None,
        )?;
        shared.serve_group(node.clone(), typed);
        let accepting = shared.listen(incoming);
        let accepting = PortTask::spawn(
            &runtime()?,
            node.supervise("its client listener", accepting),
        );
        Ok(ClientListener {
            address: shared.address,
            shared,
            accepting,
        })
    }

    /// Opens a client listener for a host with many groups. The listener serves the groups that are
    /// [added](ClientListener::add_group) to it. `incoming` and `access` are as for
    /// [`serve`](Self::serve).
    ///
    /// # Errors
    /// The errors of [`serve`](Self::serve).
    pub fn serve_host<D: 'static, E: 'static>(
        self,
        incoming: impl Into<Incoming>,
        host: &Host<D, E>,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        let incoming = incoming.into();
        let shared = Shared::new(
            host.cluster().clone(),
            host.id(),
            &incoming,
            self,
            access,
            Some(Arc::new(host.clone())),
        )?;
        let accepting = shared.listen(incoming);
        Ok(ClientListener {
            address: shared.address,
            shared,
            accepting: PortTask::spawn(&runtime()?, accepting),
        })
    }
}

impl ClientListener {
    /// Returns the address that the listener is bound to, or `0.0.0.0:0` if its connections do not
    /// come from a TCP listener.
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Serves the clients that request the [group](Node::group) of `node`. The groups of a listener
    /// may have different state machines. An earlier node of that group is replaced, and its
    /// clients reconnect.
    ///
    /// # Errors
    /// [`Error::Refused`] if the node belongs to another cluster or host than the listener, or to
    /// the group `u32::MAX`.
    pub fn add_group<S: Queryable, D: 'static>(&self, node: Node<S, D>) -> Result<(), Error> {
        let Shared {
            cluster, node: id, ..
        } = &*self.shared;
        if (node.cluster(), node.id()) != (cluster, *id) {
            let other = node.id();
            let other_cluster = node.cluster();
            let reason = format!(
                "this listener belongs to node {id} of {cluster}, not to node {other} of {other_cluster}; open another listener"
            );
            return Err(Error::Refused { reason });
        }
        no_group::check_servable(node.group()).map_err(|reason| Error::Refused { reason })?;
        self.shared
            .serve_group(node.erased(), TypedCalls::of(node.of_any_engine()));
        Ok(())
    }

    /// Serves the requests of `extension` to its [`ExtensionClient`](crate::ExtensionClient)s.
    /// Replaces an extension of the same name for new connections.
    pub fn add_extension<E: Extension>(&self, extension: E) {
        let service = ExtensionService::new(extension, self.shared.access.clone());
        lock(&self.shared.extensions).insert(E::Request::EXTENSION, Arc::new(service));
    }

    /// Lets operators inspect groups that an extension manages. `find` returns the current node of
    /// a group on this listener's host.
    ///
    /// A client can read the status, the members and the health of such a group, take a snapshot
    /// and transfer its leadership. Commands, queries, backups and membership changes are refused,
    /// because they would bypass the extension. To report this listener in the health checks of
    /// such a group, add [`health_check`](Self::health_check) to its node.
    pub fn add_managed_groups<S: StateMachine, D: 'static>(
        &self,
        find: impl Fn(GroupId) -> Option<Node<S, D>> + Send + Sync + 'static,
    ) {
        self.add_managed(find, None);
    }

    /// Adds the group that coordinates the other groups of an extension, like
    /// [`add_managed_groups`](Self::add_managed_groups). `finalize` executes the requests to finalize
    /// an upgrade that an operator sends to this group.
    pub fn add_coordinating_group<S: StateMachine, D: 'static, F>(
        &self,
        find: impl Fn(GroupId) -> Option<Node<S, D>> + Send + Sync + 'static,
        finalize: impl Fn(u32) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let finalize: Finalize = Box::new(move |version| Box::pin(finalize(version)));
        self.add_managed(find, Some(finalize));
    }

    fn add_managed<S: StateMachine, D: 'static>(
        &self,
        find: impl Fn(GroupId) -> Option<Node<S, D>> + Send + Sync + 'static,
        finalize: Option<Finalize>,
    ) {
        let Shared {
            host,
            access,
            managed,
            ..
        } = &*self.shared;
        let find = Box::new(move |group| Some(find(group)?.erased()));
        let groups = ManagedGroups {
            find,
            finalize,
            host: host.clone(),
            access: access.clone(),
        };
        lock(managed).push(Arc::new(groups));
    }

    /// Returns a check for [`Node::add_health_check`] that reports the address and the certificates
    /// of this listener. [`add_group`](Self::add_group) adds this check automatically.
    pub fn health_check(&self) -> impl Fn(&mut Findings) + Send + Sync + use<> {
        self.shared.health_check()
    }

    /// Returns the name of the cluster and the ID of the node or host that the listener was opened
    /// on.
    pub fn member(&self) -> (&ClusterName, NodeId) {
        (&self.shared.cluster, self.shared.node)
    }

    /// Stops serving `group`: closes its connections, refuses new connections, and drops its node.
    /// Returns whether the group was served.
    pub fn remove_group(&self, group: impl Into<GroupId>) -> bool {
        let Some(service) = lock(&self.shared.served).remove(&group.into()) else {
            return false;
        };
        service.close();
        true
    }

    /// Closes the listener and its connections, and returns once its port is free.
    pub async fn close(self) {
        self.accepting.close().await;
    }
}

impl fmt::Debug for ClientListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientListener")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl Shared {
    fn new(
        cluster: ClusterName,
        node: NodeId,
        incoming: &Incoming,
        config: ClientListenerConfig,
        access: ClientAccess,
        host: Option<Arc<dyn AnyHost>>,
    ) -> io::Result<Arc<Self>> {
        config
            .check()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let open_port = access.admit_port(incoming, Permission::Read)?;
        let access = Arc::new(access);
        let clients = Arc::default();
        let limits = Arc::new(Limits::new(node, config));
        Ok(Arc::new(Self {
            cluster,
            node,
            address: incoming.local_addr(),
            access,
            open_port,
            clients,
            limits,
            old_clients: Arc::default(),
            served: Mutex::default(),
            managed: Mutex::default(),
            extensions: Mutex::default(),
            host,
        }))
    }

    /// Returns the accept loop of `incoming`.
    fn listen(self: &Arc<Self>, incoming: Incoming) -> impl Future<Output = ()> + use<> {
        let shared = self.clone();
        let serve = move |stream, admission| shared.clone().serve(stream, admission);
        accept(incoming, self.limits.config.connections_max, serve)
    }

    /// Returns the health check that reports the address and the certificates of this listener.
    fn health_check(&self) -> impl Fn(&mut Findings) + Send + Sync + use<> {
        // Connections that do not come from a TCP listener have port 0.
        let bound = (self.address.port() != 0).then(|| self.address.to_string());
        let address = self.limits.config.advertised_address.clone().or(bound);
        let access = self.access.clone();
        let old_clients = self.old_clients.clone();
        let open_port = self.open_port.clone();
        move |findings| {
            findings.conditions.extend(old_clients.condition());
            access.check_health(findings);
            findings.conditions.extend(open_port.clone());
            if address.is_some() {
                findings.client_address.clone_from(&address);
            }
        }
    }

    /// Serves the group of `node`, and closes the connections to an earlier node of that group.
    fn serve_group(&self, node: AnyNode, typed: TypedCalls) {
        let group = node.group();
        let service = Arc::new(GroupService::new(
            node,
            typed,
            self.host.clone(),
            self.limits.clone(),
            self.access.clone(),
            self.health_check(),
        ));
        let replaced = lock(&self.served).insert(group, service);
        if let Some(replaced) = replaced {
            replaced.close();
        }
    }

    /// Returns the service for `destination`, `None` for the listener itself, or the reason for
    /// refusing the client.
    fn service(&self, destination: Destination) -> Result<Option<Arc<dyn Service>>, String> {
        let service = match destination {
            Destination::Listener => return Ok(None),
            Destination::Group(group) => self.group_service(group).ok_or_else(|| {
                format!("it does not serve group {group}; `quorate groups` lists the groups that it serves")
            }),
            Destination::Extension(name) => lock(&self.extensions).get(name.as_str()).cloned().ok_or_else(|| {
                format!("it does not serve {name:?}; check the address, or add that extension to the member's client listener")
            }),
        };
        service.map(Some)
    }

    fn group_service(&self, group: GroupId) -> Option<Arc<dyn Service>> {
        let served = lock(&self.served)
            .get(&group)
            .map(|service| service.clone() as Arc<dyn Service>);
        served.or_else(|| {
            self.managed()
                .into_iter()
                .find_map(|groups| groups.service(group))
        })
    }

    fn managed(&self) -> Vec<Arc<ManagedGroups>> {
        lock(&self.managed).clone()
    }

    /// Returns whether clients of release 0.1.3 may use their secrets. An upgraded cluster may have
    /// new groups, so one older group is enough.
    fn accepts_old_clients(&self) -> bool {
        if self.access.refuses_old_clients {
            return false;
        }
        let mut managed = self.managed().into_iter();
        if let Some(map) = managed.find_map(|groups| (groups.find)(GroupId::ZERO)) {
            return map.upgrade().accepts_old_clients();
        }
        let served = lock(&self.served);
        served.values().any(|it| it.upgrade().accepts_old_clients())
    }

    /// Runs the handshake, and then serves the connection until it ends.
    async fn serve(self: Arc<Self>, stream: ByteStream, admission: Admission) {
        let config = &self.limits.config;
        let take = |destination| {
            let service = self.service(destination)?;
            let permit = ClientPermit::take(&self.clients, config.connections_max).ok_or(FULL)?;
            admission.admit();
            Ok((service, permit))
        };
        let from = stream.remote_addr();
        let handshake = async {
            let socket = self.access.secure(stream).await.ok()?;
            let (cluster, accepts_old) = (self.cluster.as_str(), || self.accepts_old_clients());
            server_handshake(socket, cluster, &self.access, accepts_old, take)
                .await
                .ok()?
        };
        let Ok(Some(admitted)) = timeout(config.io_timeout, handshake).await else {
            return;
        };
        let Admitted {
            socket,
            permission,
            permit: (service, _permit),
            grant,
            is_old,
        } = admitted;
        let serve = async {
            match service {
                Some(service) => service.serve(socket, permission, self.limits.clone()).await,
                None => drop(self.serve_lists(socket).await),
            }
        };
        tokio::select! {
            biased;
            () = grant.revoked() => {}
            () = self.old_clients.track(from, || self.accepts_old_clients()), if is_old => {}
            () = serve => {}
        }
    }

    /// Serves a connection to the listener itself, which can only list the groups and the
    /// extensions. Every permission allows that.
    async fn serve_lists(&self, mut socket: Socket<ByteStream>) -> Option<()> {
        let Limits {
            config, responses, ..
        } = &*self.limits;
        loop {
            let contents = timeout(config.idle_timeout, read_frame(&mut socket, OVERHEAD_BYTES))
                .await
                .ok()?
                .ok()?;
            let (number, call) = wire::decode_call(contents).ok()?;
            let reply = match call {
                Call::Admin(AdminCall::Groups) => Ok(Reply::Query(groups::encode(&self.groups()))),
                Call::Admin(AdminCall::Extensions) => {
                    let names: Vec<String> = lock(&self.extensions)
                        .keys()
                        .map(|name| (*name).to_owned())
                        .collect();
                    encode(&names).map(Reply::Query)
                }
                _ => Err(Error::Refused {
                    reason: no_group::refusal(),
                }),
            };
            let frame = wire::encode_reply(number, &(None, reply), "");
            let (frame, _share) = outgoing(number, true, None, frame, None, responses);
            timeout(config.io_timeout, write_flushed(&mut socket, &frame))
                .await
                .ok()?
                .ok()?;
        }
    }

    /// Returns the status of all stored and served groups, sorted by ID.
    fn groups(&self) -> Vec<GroupStatus> {
        let managed = self.managed();
        let mut all = BTreeMap::new();
        if let Some(host) = &self.host {
            for group in host.groups() {
                let status = match managed.iter().find_map(|groups| groups.status(group)) {
                    Some(status) => GroupStatus::of(group, &status),
                    None => GroupStatus::unserved(group),
                };
                all.insert(group, status);
            }
        }
        let served = lock(&self.served).clone();
        for (group, service) in served {
            all.insert(group, GroupStatus::of(group, &service.status()));
        }
        all.into_values().collect()
    }
}

/// A slot in the connection limit, released on drop.
struct ClientPermit(Arc<AtomicUsize>);

impl ClientPermit {
    fn take(clients: &Arc<AtomicUsize>, clients_max: usize) -> Option<Self> {
        let one_more = |clients: usize| (clients < clients_max).then_some(clients + 1);
        clients.try_update(Relaxed, Relaxed, one_more).ok()?;
        Some(Self(clients.clone()))
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
