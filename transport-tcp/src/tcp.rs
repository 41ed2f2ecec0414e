//! [`Tcp`] and [`Listener`]: the public API of the transport.

mod listen_address;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use quorate_consensus_api::health::{Condition, Findings};
use quorate_consensus_api::{
    Address, ConnectionState, Frame, Identity, Lane, NodeId, PeerConnection, SendError, StoreId,
    Transport, TransportError, TransportEvent,
};
use quorate_lock::{ignore_poison, lock};
use quorate_net::internal::{Exposure, Port, PortRule};
use quorate_net::{Dialer, Incoming, Resolver, Secret, SharedDialer, TcpDialer};
use tokio::net::{TcpListener, ToSocketAddrs};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::acceptor::Acceptor;
use crate::config::TcpConfig;
use crate::frame::MESSAGE_BYTES_MAX;
use crate::inbox::{Inbox, Item};
use crate::links::Links;
use crate::peers::Peers;
use crate::registry::Registry;
use crate::security::{Security, UnprotectedPeers};
#[cfg(feature = "tls")]
use crate::tls::Tls;

/// The TCP implementation of [`Transport`]. Dropping the transport aborts all its tasks and closes
/// all its sockets.
///
/// [`from_incoming`](Self::from_incoming) and [`with_dialer`](Self::with_dialer) replace TCP by any
/// other byte stream.
///
/// A transport that other machines can reach needs a [secret](Self::with_secret) or TLS. Otherwise
/// its node does not start, unless the transport is [`insecure`](Self::insecure).
#[derive(Debug)]
pub struct Tcp {
    me: NodeId,
    config: TcpConfig,
    local_addr: SocketAddr,
    /// `None` once the transport is attached.
    source: Option<Source>,
    security: Security,
    rule: PortRule,
    /// The health problem of a port that [`insecure`](Self::insecure) has opened.
    open_port: Option<Condition>,
    /// A custom dialer, whose addresses may have any syntax. `None` for TCP with the system
    /// resolver.
    dialer: Option<SharedDialer>,
    stage: Mutex<Stage>,
    inbox: Arc<Inbox>,
    /// Events taken from the inbox that the node has not polled yet.
    pending_events: VecDeque<Item>,
}

/// The source of inbound connections.
#[derive(Debug)]
enum Source {
    /// A socket that is not tied to a runtime yet.
    Unregistered(std::net::TcpListener),
    Incoming(Incoming),
}

/// The peers before and after the transport is attached.
#[derive(Debug)]
enum Stage {
    Bound(Peers),
    Attached(Links),
}

impl Tcp {
    /// Listens on the address of `me` in `peers`. Frames flow once a node attaches the transport.
    ///
    /// # Errors
    /// If `me` has no address, or cannot listen on it.
    pub async fn bind(
        me: impl Into<NodeId>,
        peers: impl Into<Peers>,
    ) -> Result<Self, TransportError> {
        let me = me.into();
        let peers = peers.into();
        let Some(address) = peers.address(me) else {
            return Err(TransportError(format!(
                "node {me} is not among its peers; add its own address"
            )));
        };
        let own_address: Address = address
            .parse()
            .map_err(|problem| TransportError(format!("cannot listen on {address}: {problem}")))?;
        let others = peers
            .iter()
            .filter(|(peer, _)| *peer != me)
            .map(|(_, address)| address);
        let listener = match listen_address::resolve(&own_address, others).await {
            Ok(addresses) => quorate_net::listen(&addresses[..]).await,
            Err(error) => Err(error),
        };
        Ok(Listener::new(listener, address)?.with_peers(me, peers))
    }

    /// Listens on an address other than the address that peers dial, such as `0.0.0.0:7000`, or on
    /// a port that the system chooses, such as `127.0.0.1:0`.
    ///
    /// # Errors
    /// If the address cannot be listened on.
    pub async fn listen(
        address: impl ToSocketAddrs + ToString,
    ) -> Result<Listener, TransportError> {
        let name = address.to_string();
        let listener = match name.parse::<Address>() {
            Ok(address) => quorate_net::listen(address.to_string()).await,
            Err(problem) => quorate_net::listen(address)
                .await
                .map_err(|_| io::Error::other(problem)),
        };
        Listener::new(listener, &name)
    }

    /// Creates the transport of node `me` on connections that the service supplies: a bound
    /// `TcpListener` or `UnixListener` of tokio, or any other [`Incoming`]. If `peers` includes
    /// `me`, that entry is the address at which the other nodes dial this node.
    ///
    /// Peers are dialled over TCP, unless [`with_dialer`](Self::with_dialer) is called.
    pub fn from_incoming(
        me: impl Into<NodeId>,
        peers: impl Into<Peers>,
        incoming: impl Into<Incoming>,
    ) -> Self {
        let incoming = incoming.into();
        Self::new(
            me.into(),
            peers.into(),
            incoming.local_addr(),
            Source::Incoming(incoming),
        )
    }

    fn new(me: NodeId, peers: Peers, local_addr: SocketAddr, source: Source) -> Self {
        Self {
            me,
            config: TcpConfig::default(),
            local_addr,
            source: Some(source),
            security: Security::default(),
            rule: PortRule::default(),
            open_port: None,
            dialer: None,
            stage: Mutex::new(Stage::Bound(peers)),
            inbox: Arc::default(),
            pending_events: VecDeque::new(),
        }
    }

    /// Sets limits and timeouts. Without effect once attached.
    #[must_use]
    pub fn with_config(self, config: TcpConfig) -> Self {
        Self { config, ..self }
    }

    /// Accepts only nodes that know `secret`, and encrypts all connections with it. Keep a clone to
    /// [reload](Secret::reload) the secret. Without effect once attached.
    #[must_use]
    pub fn with_secret(mut self, secret: Secret) -> Self {
        self.security.secret = Some(secret);
        self.security.is_secret_optional = false;
        self
    }

    /// Uses `secret` with the nodes that have a secret, and still connects to the other nodes. With
    /// this method, a running cluster gains its first secret: restart one node at a time with it,
    /// and then one node at a time with [`with_secret`](Self::with_secret).
    ///
    /// An optional secret keeps nobody out, so the node reports the problem `secret_optional`.
    #[must_use]
    pub fn with_optional_secret(mut self, secret: Secret) -> Self {
        self.security.secret = Some(secret);
        self.security.is_secret_optional = true;
        self
    }

    /// Enables mutual TLS, which all peers must use unless it is [optional](Tls::optional). Without
    /// effect once attached.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(mut self, tls: &Tls) -> Self {
        self.security.tls = Some(tls.clone());
        self
    }

    /// Serves other machines although the transport has neither a secret nor required TLS. Anybody
    /// who reaches the port can then act as a member. The node logs that, and reports the problem
    /// `insecure`. Without effect once attached.
    #[must_use]
    pub const fn insecure(mut self, insecure: bool) -> Self {
        self.rule.insecure = insecure;
        self
    }

    /// Resolves the addresses of peers with this resolver instead of the system's. Replaces a
    /// custom dialer. Without effect once attached.
    #[must_use]
    pub fn with_resolver(self, resolver: impl Resolver) -> Self {
        self.with_dialer(TcpDialer::with_resolver(resolver))
    }

    /// Opens connections to peers with `dialer`, which alone interprets their addresses. Replaces a
    /// custom resolver. Without effect once attached.
    #[must_use]
    pub fn with_dialer(self, dialer: impl Dialer) -> Self {
        Self {
            dialer: Some(SharedDialer::new(dialer)),
            ..self
        }
    }

    /// Returns the address that the transport listens on, or `0.0.0.0:0` if its connections do not
    /// come from a TCP listener.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Refuses a port that other machines could use without a credential.
    fn admit_port(&mut self) -> Result<(), TransportError> {
        const NAME: &str = "the member port";
        const REMEDY: &str = "make member.secret the members' secret (--secret-file, or `Tcp::with_secret`), \
            in a running cluster first as an optional secret";
        let exposure = Exposure::open_if(!self.security.is_required());
        let port = match &self.source {
            Some(Source::Incoming(incoming)) => Port::of(NAME, incoming, exposure, REMEDY),
            Some(Source::Unregistered(_)) => Port::at(NAME, self.local_addr, exposure, REMEDY),
            None => return Ok(()),
        };
        let admitted = self.rule.admit(&port);
        self.open_port = admitted.map_err(|refusal| TransportError(refusal.to_string()))?;
        Ok(())
    }

    /// Validates and normalises the address of each peer.
    fn check_peers(&self) -> Result<(), TransportError> {
        let Stage::Bound(peers) = &mut *self.stage() else {
            return Ok(());
        };
        // This node's own address may be empty; otherwise it is advertised to peers.
        let is_own_empty_address = |peer, address: &str| peer == self.me && address.is_empty();
        for (peer, address) in peers
            .clone()
            .iter()
            .filter(|(peer, address)| !is_own_empty_address(*peer, address))
        {
            let checked = match self.dialer {
                Some(_) => self.check_address(address).map_err(|problem| problem.0),
                // A configured address may have port 0.
                None => address
                    .parse::<Address>()
                    .map(|parsed| parsed.to_string())
                    .map_err(|e| e.to_string()),
            };
            if peer == self.me && checked.is_err() {
                tracing::warn!(
                    "{address:?} is no address of this node, so the others get none for it"
                );
                continue;
            }
            let wrong =
                |problem| TransportError(format!("node {peer} cannot be dialled: {problem}"));
            peers.set(peer, checked.map_err(wrong)?);
        }
        Ok(())
    }

    fn stage(&self) -> MutexGuard<'_, Stage> {
        lock(&self.stage)
    }
}

impl Transport for Tcp {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        let me = self.me;
        if identity.node != me {
            return Err(TransportError(format!(
                "the transport was bound for node {me}, and node {} attaches it; give both the same id",
                identity.node
            )));
        }
        self.config.check()?;
        self.security.attach(identity)?;
        self.check_peers()?;
        self.admit_port()?;
        let Ok(runtime) = Handle::try_current() else {
            return Err(TransportError(
                "the TCP transport must be attached within a tokio runtime: start the node from an async function"
                    .to_owned(),
            ));
        };
        let stage = ignore_poison(self.stage.get_mut());
        let (Some(source), Stage::Bound(peers)) = (self.source.take(), &*stage) else {
            return Err(TransportError(format!(
                "the transport of node {me} is attached already; bind one for each node"
            )));
        };
        let incoming = match source {
            Source::Incoming(incoming) => incoming,
            Source::Unregistered(listener) => TcpListener::from_std(listener)
                .map_err(|error| {
                    TransportError(format!("cannot listen on {}: {error}", self.local_addr))
                })?
                .into(),
        };
        let config = self.config.clone();
        let security = self.security.clone();
        let registry = Arc::new(Registry::new(
            identity.clone(),
            self.local_addr.port(),
            config,
            security,
            Arc::clone(&self.inbox),
        ));
        let (removed_sender, removed_peers) = mpsc::unbounded_channel();
        let dialer = self.dialer.clone().unwrap_or_default();
        let mut links = Links::new(
            Arc::clone(&registry),
            runtime,
            dialer,
            peers,
            removed_sender,
        );
        links.listen(Acceptor::new(incoming, registry, removed_peers).run());
        *stage = Stage::Attached(links);
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        match ignore_poison(self.stage.get_mut()) {
            Stage::Attached(links) => links.send(to, lane, frame),
            Stage::Bound(_) => Err(SendError::UnknownPeer),
        }
    }

    fn send_large(&mut self, to: NodeId, frame: Frame) -> Result<(), SendError> {
        match ignore_poison(self.stage.get_mut()) {
            Stage::Attached(links) => links.send_large(to, frame),
            Stage::Bound(_) => Err(SendError::UnknownPeer),
        }
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        if self.pending_events.is_empty() {
            self.inbox.take(&mut self.pending_events, cx);
        }
        match self.pending_events.pop_front() {
            Some(item) => Poll::Ready(item.release()),
            None => Poll::Pending,
        }
    }

    fn frame_bytes_max(&self) -> usize {
        self.config.frame_bytes_max
    }

    fn send_bytes_max(&self) -> usize {
        MESSAGE_BYTES_MAX
    }

    fn set_address(&self, node: NodeId, address: &str) {
        match &mut *self.stage() {
            Stage::Bound(peers) => peers.set(node, address),
            Stage::Attached(links) => links.set_address(node, address),
        }
    }

    fn suggest_address(&self, node: NodeId, address: &str) {
        if let Stage::Attached(links) = &mut *self.stage() {
            links.suggest_address(node, address);
        }
    }

    /// Validates and normalises an address. An empty address is valid: each member then uses its
    /// configured address for that node.
    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        if address.is_empty() {
            return Ok(String::new());
        }
        self.dialer
            .clone()
            .unwrap_or_default()
            .check_address(address)
    }

    fn advertised_address(&self) -> Option<String> {
        let stage = self.stage();
        let configured = match &*stage {
            Stage::Bound(peers) => peers,
            Stage::Attached(links) => links.configured_peers(),
        };
        let own_address = configured.address(self.me)?;
        if self.dialer.is_some() {
            return self
                .check_address(own_address)
                .ok()
                .filter(|address| !address.is_empty());
        }
        let others = configured
            .iter()
            .filter(|(peer, _)| *peer != self.me)
            .map(|(_, address)| address);
        listen_address::advertised(own_address, others)
    }

    fn forget(&self, node: NodeId) {
        match &mut *self.stage() {
            Stage::Bound(peers) => peers.remove(node),
            Stage::Attached(links) => links.forget(node),
        }
    }

    fn set_store(&self, node: NodeId, store: Option<StoreId>) {
        if let Stage::Attached(links) = &*self.stage() {
            links.set_store(node, store);
        }
    }

    fn refuse_old_members(&self, refuses: bool) {
        self.security.old_members.set_refused(refuses);
    }

    fn check_health(&self, findings: &mut Findings) {
        let peers = match &*self.stage() {
            Stage::Bound(_) => UnprotectedPeers::default(),
            Stage::Attached(links) => links.unprotected_peers(),
        };
        self.security.check_health(findings, &peers);
        findings.conditions.extend(self.open_port.clone());
    }

    fn peers(&self) -> Vec<PeerConnection> {
        match &*self.stage() {
            Stage::Bound(peers) => {
                let untried = |(peer, address): (NodeId, &str)| PeerConnection {
                    peer,
                    address: address.into(),
                    reach: ConnectionState::Untried,
                    calls: false,
                    refusal: None,
                };
                let others = peers.iter().filter(|(peer, _)| *peer != self.me);
                others.map(untried).collect()
            }
            Stage::Attached(links) => links.connections(),
        }
    }
}

/// A listening socket whose peers are not set yet.
#[derive(Debug)]
pub struct Listener {
    listener: std::net::TcpListener,
    local_addr: SocketAddr,
}

impl Listener {
    fn new(bound: io::Result<TcpListener>, name: &str) -> Result<Self, TransportError> {
        let listen = || {
            let listener = bound?;
            let local_addr = listener.local_addr()?;
            // Not tied to this runtime, because the node may run on another.
            Ok(Self {
                listener: listener.into_std()?,
                local_addr,
            })
        };
        listen().map_err(|error: io::Error| {
            TransportError(match error.kind() {
                io::ErrorKind::AddrInUse => format!(
                    "cannot listen on {name}: the address is in use; stop the other process, or choose another port"
                ),
                io::ErrorKind::AddrNotAvailable => format!(
                    "cannot listen on {name}: this machine has no such address; listen on 0.0.0.0 or [::] instead"
                ),
                _ => format!("cannot listen on {name}: {error}"),
            })
        })
    }

    /// Returns the address that the listener is bound to.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Creates the transport of node `me`. If `peers` includes `me`, that entry is the address at
    /// which the other nodes dial this node.
    pub fn with_peers(self, me: impl Into<NodeId>, peers: impl Into<Peers>) -> Tcp {
        Tcp::new(
            me.into(),
            peers.into(),
            self.local_addr,
            Source::Unregistered(self.listener),
        )
    }
}
