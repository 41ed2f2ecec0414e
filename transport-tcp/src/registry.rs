//! [`Registry`]: the state that all tasks of a transport share. Admits peers and throttles reports
//! to the operator.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_consensus_api::{Identity, Incarnation, NodeId, PeerRefusal, StoreId, TransportEvent};
use quorate_lock::lock;
use quorate_net::{LogThrottle, printable};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, warn};

use crate::caller::Caller;
use crate::config::TcpConfig;
use crate::dialled_process::DialledProcess;
use crate::frame::MESSAGE_BYTES_MAX;
use crate::hello::{Hello, Purpose};
use crate::inbox::Inbox;
use crate::peer_processes::{PeerProcess, PeerProcesses};
use crate::refusal::{Refusal, kind_of};
use crate::security::Security;

/// Maximum number of throttled subjects for peers. Unknown nodes have a separate limit, because
/// anyone can forge node IDs.
const REPORTS_OF_PEERS_MAX: usize = 4096;
const REPORTS_OF_OTHERS_MAX: usize = 256;
/// Timeout of the liveness probe of a peer's old process. A member that has moved from a dead
/// machine is delayed by this duration.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum interval between two events about unknown peers. It applies to all peers together.
const UNKNOWN_PEER_INTERVAL: Duration = Duration::from_millis(100);

/// The node's identity, configuration and knowledge of its peers, shared by all tasks of a
/// transport.
#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) identity: Identity,
    pub(crate) config: TcpConfig,
    pub(crate) security: Security,
    pub(crate) inbox: Arc<Inbox>,
    /// The TCP port that this node listens on, or 0.
    port: u16,
    state: Mutex<State>,
}

/// The mutable state of a [`Registry`].
#[derive(Debug)]
struct State {
    /// Each peer, with the last refusal between it and this node, unless they have connected since.
    peers: BTreeMap<NodeId, Option<PeerRefusal>>,
    /// Refusals between this node and its peers, by reason.
    refusals: LogThrottle<(NodeId, u8)>,
    /// Refusals of nodes that are not peers, by reason.
    refusals_of_others: LogThrottle<(NodeId, u8)>,
    /// Inbound connections that were closed before a hello, by source address and cause.
    callers: LogThrottle<(Option<IpAddr>, &'static str)>,
    /// Closed connections of peers, by cause.
    closings: LogThrottle<(NodeId, &'static str)>,
    /// Peers whose process was admitted again after another process had replaced it.
    readmissions: LogThrottle<NodeId>,
    /// The incarnations of each peer that have connected to this node.
    processes: HashMap<NodeId, PeerProcesses>,
    /// The address of each peer's most recently admitted process.
    admitted_from: HashMap<NodeId, Arc<str>>,
    /// Each peer's process on the most recent outbound connection.
    dialled: HashMap<NodeId, Arc<DialledProcess>>,
    /// Each peer's incarnation on the most recent inbound connection.
    incarnations: HashMap<NodeId, watch::Sender<Option<Incarnation>>>,
    /// The store IDs that the membership records.
    stores: HashMap<NodeId, StoreId>,
    /// The time of the last event about an unknown peer.
    unknown_peer_at: Option<Instant>,
}

impl Registry {
    pub(crate) fn new(
        identity: Identity,
        port: u16,
        config: TcpConfig,
        security: Security,
        inbox: Arc<Inbox>,
    ) -> Self {
        let state = State {
            peers: BTreeMap::new(),
            refusals: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            refusals_of_others: LogThrottle::new(REPORTS_OF_OTHERS_MAX),
            callers: LogThrottle::new(REPORTS_OF_OTHERS_MAX),
            closings: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            readmissions: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            processes: HashMap::new(),
            admitted_from: HashMap::new(),
            dialled: HashMap::new(),
            incarnations: HashMap::new(),
            stores: HashMap::new(),
            unknown_peer_at: None,
        };
        Self {
            identity,
            config,
            security,
            inbox,
            port,
            state: Mutex::new(state),
        }
    }

    /// Builds this node's hello for a connection with `to`.
    pub(crate) fn hello(&self, to: NodeId, purpose: Purpose) -> io::Result<Hello> {
        let mut hello = Hello::new(&self.identity, to, purpose, MESSAGE_BYTES_MAX);
        hello.port = self.port;
        Ok(match self.security.nonce()? {
            Some(nonce) => hello.with_secret(nonce, self.security.is_secret_optional),
            None => hello,
        })
    }

    /// Refuses an authenticated node that is not a peer, and reports the address at which that node
    /// listens.
    fn check_is_peer(&self, peer_hello: &Hello, source: Caller) -> Result<(), Refusal> {
        let peer = peer_hello.from;
        let now = Instant::now();
        let mut state = self.state();
        if state.peers.contains_key(&peer) {
            return Ok(());
        }
        let is_due = state
            .unknown_peer_at
            .is_none_or(|at| now >= at + UNKNOWN_PEER_INTERVAL);
        if is_due
            && peer_hello.port != 0
            && let Caller(Some(address)) = source.listening_on(peer_hello.port)
        {
            state.unknown_peer_at = Some(now);
            drop(state);
            self.inbox.push_event(TransportEvent::UnknownPeer {
                peer,
                address: address.to_string(),
            });
        }
        Err(Refusal::UnknownPeer {
            peer,
            me: self.identity.node,
        })
    }

    /// Admits the process behind an inbound connection that has passed all other checks. Refuses
    /// unknown nodes, clones and duplicate node IDs.
    pub(crate) async fn admit_process(
        &self,
        peer_hello: &Hello,
        source: Caller,
    ) -> Result<Arc<PeerProcess>, Refusal> {
        self.check_is_peer(peer_hello, source)?;
        let address: Arc<str> = source.listening_on(peer_hello.port).to_string().into();
        match self.running_original(peer_hello).await {
            Some(original) if original.incarnation != peer_hello.incarnation => {
                let me = self.identity.node;
                let original = Arc::clone(&original.address);
                Err(Refusal::ClonedDisk {
                    me,
                    node: peer_hello.from,
                    original,
                    clone: address,
                })
            }
            original => self.replace_process(peer_hello, address, original.is_some()),
        }
    }

    /// Returns the live process at the peer's address that has the same store as `peer_hello`, if
    /// any. A restart and a clone send the same hello, so only a probe of that process
    /// distinguishes them. Returns `None` without a probe if the probe cannot affect the admission.
    async fn running_original(&self, peer_hello: &Hello) -> Option<Arc<DialledProcess>> {
        let dialled = {
            let state = self.state();
            let dialled = state
                .dialled
                .get(&peer_hello.from)
                .filter(|dialled| dialled.store == peer_hello.store)?;
            let processes = state.processes.get(&peer_hello.from);
            let needs_probe = if dialled.incarnation == peer_hello.incarnation {
                processes.is_some_and(|processes| processes.have_replaced(peer_hello.incarnation))
            } else {
                !processes.is_some_and(|processes| processes.is_current(peer_hello.incarnation))
            };
            if !needs_probe {
                return None;
            }
            Arc::clone(dialled)
        };
        let wait_max = PROBE_TIMEOUT.min(self.config.handshake_timeout / 2);
        if dialled.is_running(wait_max).await {
            Some(dialled)
        } else {
            None
        }
    }

    /// Makes the sender of `peer_hello` the peer's current process, or refuses the sender.
    /// `is_original` means that a probe found it alive.
    fn replace_process(
        &self,
        peer_hello: &Hello,
        address: Arc<str>,
        is_original: bool,
    ) -> Result<Arc<PeerProcess>, Refusal> {
        let peer = peer_hello.from;
        let mut state = self.state();
        let incarnation = peer_hello.incarnation;
        let store = peer_hello.store;
        let recorded = state.stores.get(&peer).copied();
        let processes = state
            .processes
            .entry(peer)
            .or_insert_with(|| PeerProcesses::new(incarnation, store));
        processes.set_store(recorded);
        let is_readmitted = processes.have_replaced(incarnation);
        if is_original {
            processes.reinstate(incarnation);
        }
        let Some(process) = processes.admit(incarnation, store) else {
            let admitted = state.admitted_from.get(&peer).cloned().unwrap_or_default();
            return Err(Refusal::SecondProcess {
                me: self.identity.node,
                node: peer,
                admitted,
                refused: address,
            });
        };
        state.admitted_from.insert(peer, address);
        state
            .peers
            .entry(peer)
            .and_modify(|refusal| *refusal = None);
        if !is_readmitted && let Some(watchers) = state.incarnations.get(&peer) {
            watchers.send_if_modified(|known| known.replace(incarnation) != Some(incarnation));
        }
        // A single return may be a delayed hello. Two processes that keep replacing each other must
        // be reported.
        let report = if is_readmitted {
            state.readmissions.may_log(peer)
        } else {
            None
        };
        drop(state);
        if let Some(withheld) = report {
            let reason = "another process with this node id had replaced it, and is gone; if this continues, there are two";
            warn!(%peer, reason, withheld, "peer reconnected");
        }
        Ok(process)
    }

    /// Records a refusal in either direction between this node and `peer`. The refusal shows in the
    /// status, and is reported to the node at growing intervals.
    pub(crate) fn record_refusal(&self, peer: NodeId, code: u8, reason: &str) {
        if let Some(refusal) = self.state().peers.get_mut(&peer) {
            *refusal = Some(PeerRefusal {
                kind: kind_of(code),
                reason: printable(reason).into(),
            });
        }
        self.report_refusal(peer, code, reason);
    }

    /// Reports a refusal to the node at growing intervals, without changing the status of the
    /// connection to `peer`.
    pub(crate) fn report_refusal(&self, peer: NodeId, code: u8, reason: &str) {
        let reason = printable(reason);
        let mut state = self.state();
        let subject = (peer, code);
        let report = if state.peers.contains_key(&peer) {
            state.refusals.may_log(subject)
        } else {
            state.refusals_of_others.may_log(subject)
        };
        drop(state);
        let Some(withheld) = report else {
            debug!(%peer, reason, "still refused");
            return;
        };
        debug!(%peer, reason, withheld, "refused"); // the node logs the event
        self.inbox.push_event(TransportEvent::Refused {
            peer: Some(peer),
            reason,
        });
    }

    /// Logs an inbound connection that was closed before a hello. Throttled per source address and
    /// cause.
    pub(crate) fn log_dropped_connection(
        &self,
        address: Caller,
        cause: &'static str,
        reason: &dyn Display,
    ) {
        let report = self.state().callers.may_log((address.ip(), cause));
        if let Some(withheld) = report {
            warn!(%address, %reason, withheld, "refused a connection");
        } else {
            debug!(%address, %reason, "refused a connection");
        }
    }

    /// Reports the refusal of an unidentified connection to the node. Throttled per source address
    /// and cause.
    pub(crate) fn report_unidentified_refusal(
        &self,
        address: Caller,
        cause: &'static str,
        reason: &str,
    ) {
        let reason = printable(reason);
        let report = self.state().callers.may_log((address.ip(), cause));
        let Some(withheld) = report else {
            debug!(%address, reason, "still refused");
            return;
        };
        debug!(%address, reason, withheld, "refused"); // the node logs the event
        self.inbox
            .push_event(TransportEvent::Refused { peer: None, reason });
    }

    /// Logs that a peer's connection was closed because of an error. Throttled per peer and cause.
    pub(crate) fn log_closed_connection(
        &self,
        peer: NodeId,
        cause: &'static str,
        reason: &dyn Display,
    ) {
        let report = self.state().closings.may_log((peer, cause));
        if let Some(withheld) = report {
            warn!(%peer, %reason, withheld, "closed a connection");
        } else {
            debug!(%peer, %reason, "closed a connection");
        }
    }

    /// Clears the last refusal, because `peer` has accepted this node or no longer listens.
    pub(crate) fn clear_refusal(&self, peer: NodeId) {
        self.state()
            .peers
            .entry(peer)
            .and_modify(|refusal| *refusal = None);
    }

    /// Records the process that responds at the peer's address.
    pub(crate) fn set_dialled(&self, peer: NodeId, process: Arc<DialledProcess>) {
        self.state().dialled.insert(peer, process);
    }

    /// Makes `peer` a peer, whose inbound connections are admitted.
    pub(crate) fn add(&self, peer: NodeId) {
        self.state().peers.entry(peer).or_default();
    }

    /// Returns a receiver that changes whenever a new incarnation of `peer` connects.
    pub(crate) fn watch_incarnations(&self, peer: NodeId) -> watch::Receiver<Option<Incarnation>> {
        self.state()
            .incarnations
            .entry(peer)
            .or_default()
            .subscribe()
    }

    /// Sets the store ID that the membership records for `member`, if any.
    pub(crate) fn set_store(&self, member: NodeId, store: Option<StoreId>) {
        let stores = &mut self.state().stores;
        match store {
            Some(store) => drop(stores.insert(member, store)),
            None => drop(stores.remove(&member)),
        }
    }

    pub(crate) fn remove(&self, peer: NodeId) {
        let mut state = self.state();
        state.peers.remove(&peer);
        state.processes.remove(&peer);
        state.admitted_from.remove(&peer);
        state.dialled.remove(&peer);
        state.incarnations.remove(&peer);
    }

    pub(crate) fn knows(&self, peer: NodeId) -> bool {
        self.state().peers.contains_key(&peer)
    }

    /// Returns the last refusal between this node and `peer`, unless they have connected since.
    pub(crate) fn refusal(&self, peer: NodeId) -> Option<PeerRefusal> {
        self.state().peers.get(&peer)?.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}
