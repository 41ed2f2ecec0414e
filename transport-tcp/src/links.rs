//! [`Links`]: the peers that this node dials, with up to three connections each. Every connection
//! has its own outbox (send queue).

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use quorate_consensus_api::{
    ConnectionState, Frame, Lane, NodeId, PeerConnection, PeerRefusal, PeerRefusalKind, SendError,
    StoreId,
};
use quorate_lock::lock;
use quorate_net::SharedDialer;
use quorate_net::internal::PortTask;
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::{AbortHandle, JoinSet};
use tracing::Instrument;

use crate::dialer::Dialer;
use crate::hello::Purpose;
use crate::outbox::Outbox;
use crate::peer_addresses::PeerAddresses;
use crate::peers::Peers;
use crate::registry::Registry;
use crate::security::{Protection, UnprotectedPeers};

/// The outboxes and dialer tasks of all peers. Dropping `Links` aborts all tasks of the transport.
#[derive(Debug)]
pub(crate) struct Links {
    registry: Arc<Registry>,
    runtime: Handle,
    dialer: SharedDialer,
    by_peer: BTreeMap<NodeId, Link>,
    /// The addresses that this node was configured with.
    configured_peers: Peers,
    /// Notifies the acceptor of removed peers, whose connections must be closed.
    removed_peers: UnboundedSender<NodeId>,
    tasks: JoinSet<()>,
    acceptor: Option<PortTask>,
}

/// The addresses, outboxes and dialer tasks of a peer.
#[derive(Debug)]
struct Link {
    addresses: Arc<PeerAddresses>,
    /// The outbox for the control and data lanes.
    consensus: Arc<Outbox>,
    /// The outbox for the bulk lane, whose separate connection keeps large transfers from delaying
    /// consensus messages.
    bulk: Arc<Outbox>,
    /// The outbox for large frames. It is open while the consensus connection is, if the peer
    /// accepts a connection for large frames.
    large: Arc<Outbox>,
    protection: Arc<Mutex<Protection>>,
    dialers: [AbortHandle; 3],
}

impl Links {
    pub(crate) fn new(
        registry: Arc<Registry>,
        runtime: Handle,
        dialer: SharedDialer,
        peers: &Peers,
        removed_peers: UnboundedSender<NodeId>,
    ) -> Self {
        let by_peer = BTreeMap::new();
        let tasks = JoinSet::new();
        let configured_peers = peers.clone();
        let mut links = Self {
            registry,
            runtime,
            dialer,
            by_peer,
            configured_peers,
            removed_peers,
            tasks,
            acceptor: None,
        };
        peers
            .iter()
            .for_each(|(peer, address)| links.add(peer, PeerAddresses::configured(address)));
        links
    }

    /// Spawns the acceptor. Dropping `Links` frees its port at once.
    pub(crate) fn listen(&mut self, acceptor: impl Future<Output = ()> + Send + 'static) {
        self.acceptor = Some(PortTask::spawn(&self.runtime, acceptor.in_current_span()));
    }

    /// Sets a peer's address from the membership. The peer's configured address remains a fallback.
    pub(crate) fn set_address(&mut self, peer: NodeId, address: &str) {
        match self.by_peer.get(&peer) {
            Some(link) => link.addresses.set(address),
            None => self.add(
                peer,
                PeerAddresses::from_log(address, self.configured_peers.address(peer)),
            ),
        }
    }

    /// Stores an address hint for `peer`, and starts to dial a peer that is new.
    pub(crate) fn suggest_address(&mut self, peer: NodeId, address: &str) {
        match self.by_peer.get(&peer) {
            Some(link) => link.addresses.suggest(address),
            None => self.add(peer, PeerAddresses::configured(address)),
        }
    }

    /// Starts to dial `peer`, unless `peer` is this node.
    fn add(&mut self, peer: NodeId, addresses: PeerAddresses) {
        if peer == self.registry.identity.node {
            return;
        }
        self.registry.add(peer);
        let addresses = Arc::new(addresses);
        let consensus = Arc::new(Outbox::new(&self.registry.config));
        let bulk = Arc::new(Outbox::new(&self.registry.config));
        let large = Arc::new(Outbox::new(&self.registry.config));
        let protection = Arc::default();
        let mut dial = |purpose, outbox: &Arc<Outbox>| {
            let dialer = Dialer {
                registry: Arc::clone(&self.registry),
                peer,
                addresses: Arc::clone(&addresses),
                streams: self.dialer.clone(),
                purpose,
                outbox: Arc::clone(outbox),
                large_outbox: Arc::clone(&large),
                has_recorded_refusal: AtomicBool::new(false),
                protection: Arc::clone(&protection),
            };
            self.tasks
                .spawn_on(dialer.run().in_current_span(), &self.runtime)
        };
        let dialers = [
            dial(Purpose::Consensus, &consensus),
            dial(Purpose::Bulk, &bulk),
            dial(Purpose::Large, &large),
        ];
        self.by_peer.insert(
            peer,
            Link {
                addresses,
                consensus,
                bulk,
                large,
                protection,
                dialers,
            },
        );
        while self.tasks.try_join_next().is_some() {} // reaps the dialers of removed peers
    }

    /// Returns the addresses that this node was configured with.
    pub(crate) const fn configured_peers(&self) -> &Peers {
        &self.configured_peers
    }

    /// Removes a peer and ends its connections in both directions.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        let Some(link) = self.by_peer.remove(&peer) else {
            return;
        };
        link.dialers.iter().for_each(AbortHandle::abort);
        self.registry.remove(peer);
        self.registry.inbox.revoke(peer);
        // The acceptor lives as long as the links.
        let _ = self.removed_peers.send(peer);
    }

    pub(crate) fn set_store(&self, peer: NodeId, store: Option<StoreId>) {
        self.registry.set_store(peer, store);
    }

    pub(crate) fn send(&self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let link = self.by_peer.get(&to).ok_or(SendError::UnknownPeer)?;
        match lane {
            Lane::Control | Lane::Data => link.consensus.try_push(lane, frame),
            Lane::Bulk => link.bulk.try_push(lane, frame),
        }
    }

    /// Queues a frame for the connection of large frames. Until the peer is connected, the frame
    /// waits in the data lane.
    pub(crate) fn send_large(&self, to: NodeId, frame: Frame) -> Result<(), SendError> {
        let link = self.by_peer.get(&to).ok_or(SendError::UnknownPeer)?;
        if link.large.connection_state() == ConnectionState::Open {
            link.large.try_push(Lane::Data, frame)
        } else {
            link.consensus.try_push(Lane::Data, frame)
        }
    }

    pub(crate) fn unprotected_peers(&self) -> UnprotectedPeers {
        let without = |has: fn(Protection) -> bool| {
            let links = self.by_peer.iter();
            let lacking = links.filter(|(_, link)| !has(*lock(&link.protection)));
            lacking.map(|(peer, _)| *peer).collect()
        };
        UnprotectedPeers {
            without_tls: without(|it| it.has_tls),
            without_secret: without(|it| it.has_secret),
        }
    }

    pub(crate) fn connections(&self) -> Vec<PeerConnection> {
        let problem = |reason| PeerRefusal {
            kind: PeerRefusalKind::Unreachable,
            reason,
        };
        let connection = |(peer, link): (&NodeId, &Link)| PeerConnection {
            peer: *peer,
            address: link.addresses.address(),
            // The state of the outbound consensus connection.
            reach: link.consensus.connection_state(),
            // Whether the peer has an inbound connection to this node.
            calls: self.registry.inbox.has_inbound(*peer),
            refusal: self
                .registry
                .refusal(*peer)
                .or_else(|| link.addresses.problem().map(problem)),
        };
        self.by_peer.iter().map(connection).collect()
    }
}
