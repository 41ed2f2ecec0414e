//! [`Registry`]: this node's identity, its peers, and which problems were reported to the operator.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use consensus_api::{Arrival, Identity, Incarnation, NodeId, PeerRefusal, StoreId};
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::config::TcpConfig;
use crate::frame::MESSAGE_BYTES_MAX;
use crate::hello::{Agreement, Hello, Purpose};
use crate::inbox::Inbox;
use crate::log_throttle::LogThrottle;
use crate::peer_processes::{PeerProcess, PeerProcesses};
use crate::refusal::{Refusal, kind_of};
use crate::security::Security;

/// The bounds of remembered reports about peers and about others. They are separate, because anyone can invent node ids.
const REPORTS_OF_PEERS_MAX: usize = 4096;
const REPORTS_OF_OTHERS_MAX: usize = 256;
const REPORTS_OF_LISTENER_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) identity: Identity,
    pub(crate) options: TcpConfig,
    pub(crate) security: Security,
    pub(crate) inbox: Arc<Inbox>,
    memory: Mutex<Memory>,
}

#[derive(Debug)]
struct Memory {
    /// Each peer, with the last refusal between it and this node, unless they have connected since.
    peers: BTreeMap<NodeId, Option<PeerRefusal>>,
    /// Refusals between this node and its peers, by reason.
    refusals: LogThrottle<(NodeId, u8)>,
    /// The same for nodes that are no peers.
    refusals_of_others: LogThrottle<(NodeId, u8)>,
    /// Callers dropped before they sent a hello.
    callers: LogThrottle<(IpAddr, &'static str)>,
    /// Problems of the listener that no single caller causes.
    listener: LogThrottle<&'static str>,
    /// Closed connections of peers, by cause.
    closings: LogThrottle<(NodeId, &'static str)>,
    /// Peers whose process was admitted again after another had replaced it.
    returns: LogThrottle<NodeId>,
    processes: HashMap<NodeId, PeerProcesses>,
    /// The process of each peer that has called last.
    incarnations: HashMap<NodeId, watch::Sender<Option<Incarnation>>>,
    /// The disks that the membership records.
    stores: HashMap<NodeId, StoreId>,
}

impl Registry {
    pub(crate) fn new(identity: Identity, options: TcpConfig, security: Security, inbox: Arc<Inbox>) -> Self {
        let memory = Memory {
            peers: BTreeMap::new(),
            refusals: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            refusals_of_others: LogThrottle::new(REPORTS_OF_OTHERS_MAX),
            callers: LogThrottle::new(REPORTS_OF_OTHERS_MAX),
            listener: LogThrottle::new(REPORTS_OF_LISTENER_MAX),
            closings: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            returns: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            processes: HashMap::new(),
            incarnations: HashMap::new(),
            stores: HashMap::new(),
        };
        Self { identity, options, security, inbox, memory: Mutex::new(memory) }
    }

    pub(crate) fn hello(&self, to: NodeId, purpose: Purpose) -> io::Result<Hello> {
        let hello = Hello::new(&self.identity, to, purpose, MESSAGE_BYTES_MAX);
        Ok(match self.security.nonce()? {
            Some(nonce) => hello.with_proof(nonce),
            None => hello,
        })
    }

    /// Whether a caller with this hello may connect.
    pub(crate) fn admit(&self, theirs: &Hello, mine: &Hello) -> Result<Agreement, Refusal> {
        let agreement = theirs.agree(mine)?;
        if !self.knows(theirs.from) {
            return Err(Refusal::Stranger { peer: theirs.from, me: mine.from });
        }
        Ok(agreement)
    }

    /// Admits the process of a caller that has passed all other checks.
    pub(crate) fn admit_process(&self, theirs: &Hello) -> Result<Arc<PeerProcess>, Refusal> {
        let peer = theirs.from;
        let mut memory = self.memory();
        let (incarnation, store) = (theirs.incarnation, theirs.store);
        let recorded = memory.stores.get(&peer).copied();
        let processes =
            memory.processes.entry(peer).or_insert_with(|| PeerProcesses::new(incarnation, store));
        processes.set_store(recorded);
        let returns = processes.have_replaced(incarnation);
        let process = processes.admit(incarnation, store).ok_or(Refusal::SameNode { node: peer })?;
        memory.peers.entry(peer).and_modify(|refusal| *refusal = None);
        if let Some(known) = memory.incarnations.get(&peer).filter(|_| !returns) {
            known.send_if_modified(|known| known.replace(incarnation) != Some(incarnation));
        }
        // Once may be a delayed hello. Two processes that take turns must be reported.
        let report = if returns { memory.returns.may_log(peer) } else { None };
        drop(memory);
        if let Some(withheld) = report {
            let reason = "another process with this node id had replaced it, and is gone; if this continues, there are two";
            warn!(%peer, reason, withheld, "peer reconnected");
        }
        Ok(process)
    }

    /// A peer, or a node that claims to be one, was refused or refused this node. Shown in the status, and reported to the node and its
    /// operator at growing intervals.
    pub(crate) fn refused(&self, peer: NodeId, code: u8, reason: &str) {
        let mut memory = self.memory();
        let subject = (peer, code);
        let report = match memory.peers.get_mut(&peer) {
            Some(refusal) => {
                *refusal = Some(PeerRefusal { kind: kind_of(code), reason: reason.into() });
                memory.refusals.may_log(subject)
            }
            None => memory.refusals_of_others.may_log(subject),
        };
        drop(memory);
        let Some(withheld) = report else {
            debug!(%peer, reason, "still refused");
            return;
        };
        debug!(%peer, reason, withheld, "refused"); // the node logs it
        self.inbox.notice(Arrival::Refused { peer: Some(peer), reason: reason.to_owned() });
    }

    /// A caller was dropped before it sent a hello. Logged per address and cause, at growing intervals.
    pub(crate) fn dropped(&self, address: SocketAddr, cause: &'static str, reason: &dyn Display) {
        let report = self.memory().callers.may_log((address.ip(), cause));
        if let Some(withheld) = report {
            warn!(%address, %reason, withheld, "refused a connection");
        } else {
            debug!(%address, %reason, "refused a connection");
        }
    }

    /// The listener has a problem that no single caller causes. Logged at growing intervals.
    pub(crate) fn listener_problem(&self, cause: &'static str, reason: &dyn Display) {
        let report = self.memory().listener.may_log(cause);
        if let Some(withheld) = report {
            warn!(%reason, withheld, "listener error");
        } else {
            debug!(%reason, "listener error");
        }
    }

    /// An unknown caller was refused. Reported to the node and its operator at growing intervals.
    pub(crate) fn caller_refused(&self, address: SocketAddr, cause: &'static str, reason: String) {
        let report = self.memory().callers.may_log((address.ip(), cause));
        let Some(withheld) = report else {
            debug!(%address, reason, "still refused");
            return;
        };
        debug!(%address, reason, withheld, "refused"); // the node logs it
        self.inbox.notice(Arrival::Refused { peer: None, reason });
    }

    /// A connection of a peer had to be closed. Logged at growing intervals.
    pub(crate) fn closed(&self, peer: NodeId, cause: &'static str, reason: &dyn Display) {
        let report = self.memory().closings.may_log((peer, cause));
        if let Some(withheld) = report {
            warn!(%peer, %reason, withheld, "closed a connection");
        } else {
            debug!(%peer, %reason, "closed a connection");
        }
    }

    /// The peer accepted this node.
    pub(crate) fn accepted(&self, peer: NodeId) {
        self.memory().peers.entry(peer).and_modify(|refusal| *refusal = None);
    }

    pub(crate) fn add(&self, peer: NodeId) {
        self.memory().peers.entry(peer).or_default();
    }

    /// Changes whenever a process of this peer calls for the first time.
    pub(crate) fn starts_of(&self, peer: NodeId) -> watch::Receiver<Option<Incarnation>> {
        self.memory().incarnations.entry(peer).or_default().subscribe()
    }

    /// Sets the disk that the membership records for this member, if any.
    pub(crate) fn set_store(&self, member: NodeId, store: Option<StoreId>) {
        let stores = &mut self.memory().stores;
        match store {
            Some(store) => drop(stores.insert(member, store)),
            None => drop(stores.remove(&member)),
        }
    }

    pub(crate) fn remove(&self, peer: NodeId) {
        let mut memory = self.memory();
        memory.peers.remove(&peer);
        memory.processes.remove(&peer);
        memory.incarnations.remove(&peer);
    }

    pub(crate) fn knows(&self, peer: NodeId) -> bool {
        self.memory().peers.contains_key(&peer)
    }

    /// Why this peer was last refused or refused this node, unless they have connected since.
    pub(crate) fn refusal(&self, peer: NodeId) -> Option<PeerRefusal> {
        self.memory().peers.get(&peer)?.clone()
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        // A panic cannot leave the state half-changed, so poisoning is ignored.
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
