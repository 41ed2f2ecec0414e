//! [`Registry`]: this node's identity, its peers, and which problems were reported to the operator.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use consensus_api::{Identity, Incarnation, NodeId, PeerRefusal, StoreId, TransportEvent};
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::config::TcpConfig;
use crate::dialled_process::DialledProcess;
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
/// How long a process has to prove that it still runs. A member that has moved from a dead machine waits this long.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) identity: Identity,
    pub(crate) options: TcpConfig,
    pub(crate) security: Security,
    pub(crate) inbox: Arc<Inbox>,
    /// The port that this node listens on.
    port: u16,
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
    /// The address of the process of each peer that was admitted last.
    admitted_from: HashMap<NodeId, Arc<str>>,
    /// The process of each peer that this node has dialled last.
    dialled: HashMap<NodeId, Arc<DialledProcess>>,
    /// The process of each peer that has called last.
    incarnations: HashMap<NodeId, watch::Sender<Option<Incarnation>>>,
    /// The disks that the membership records.
    stores: HashMap<NodeId, StoreId>,
}

impl Registry {
    pub(crate) fn new(
        (identity, port): (Identity, u16),
        options: TcpConfig,
        security: Security,
        inbox: Arc<Inbox>,
    ) -> Self {
        let memory = Memory {
            peers: BTreeMap::new(),
            refusals: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            refusals_of_others: LogThrottle::new(REPORTS_OF_OTHERS_MAX),
            callers: LogThrottle::new(REPORTS_OF_OTHERS_MAX),
            listener: LogThrottle::new(REPORTS_OF_LISTENER_MAX),
            closings: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            returns: LogThrottle::new(REPORTS_OF_PEERS_MAX),
            processes: HashMap::new(),
            admitted_from: HashMap::new(),
            dialled: HashMap::new(),
            incarnations: HashMap::new(),
            stores: HashMap::new(),
        };
        Self { identity, options, security, inbox, port, memory: Mutex::new(memory) }
    }

    pub(crate) fn hello(&self, to: NodeId, purpose: Purpose) -> io::Result<Hello> {
        let hello = Hello { port: self.port, ..Hello::new(&self.identity, to, purpose, MESSAGE_BYTES_MAX) };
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
    pub(crate) async fn admit_process(
        &self,
        theirs: &Hello,
        source: SocketAddr,
    ) -> Result<Arc<PeerProcess>, Refusal> {
        // The source port of a connection tells an operator little.
        let port = if theirs.port == 0 { source.port() } else { theirs.port };
        let address: Arc<str> = SocketAddr::new(source.ip().to_canonical(), port).to_string().into();
        match self.running_original(theirs).await {
            Some(original) if original.incarnation != theirs.incarnation => {
                let (me, original) = (self.identity.node, Arc::clone(&original.address));
                Err(Refusal::ClonedDisk { me, node: theirs.from, original, clone: address })
            }
            original => self.replace_process(theirs, address, original.is_some()),
        }
    }

    /// The process that runs on the caller's store at the peer's address. A restart and a clone send the same hello, so only a probe of
    /// that process tells them apart. `None` without a probe if the caller is admitted in any case.
    async fn running_original(&self, theirs: &Hello) -> Option<Arc<DialledProcess>> {
        let dialled = {
            let memory = self.memory();
            let dialled = memory.dialled.get(&theirs.from).filter(|dialled| dialled.store == theirs.store)?;
            let processes = memory.processes.get(&theirs.from);
            let needs_probe = if dialled.incarnation == theirs.incarnation {
                processes.is_some_and(|processes| processes.have_replaced(theirs.incarnation))
            } else {
                !processes.is_some_and(|processes| processes.is_current(theirs.incarnation))
            };
            needs_probe.then(|| Arc::clone(dialled))?
        };
        let wait_max = PROBE_WAIT_MAX.min(self.options.handshake_wait_max / 2);
        dialled.is_running(wait_max).await.then_some(dialled)
    }

    fn replace_process(
        &self,
        theirs: &Hello,
        address: Arc<str>,
        is_original: bool,
    ) -> Result<Arc<PeerProcess>, Refusal> {
        let peer = theirs.from;
        let mut memory = self.memory();
        let (incarnation, store) = (theirs.incarnation, theirs.store);
        let recorded = memory.stores.get(&peer).copied();
        let processes =
            memory.processes.entry(peer).or_insert_with(|| PeerProcesses::new(incarnation, store));
        processes.set_store(recorded);
        let returns = processes.have_replaced(incarnation);
        if is_original {
            processes.reinstate(incarnation);
        }
        let Some(process) = processes.admit(incarnation, store) else {
            let admitted = memory.admitted_from.get(&peer).cloned().unwrap_or_default();
            return Err(Refusal::SecondProcess {
                me: self.identity.node,
                node: peer,
                admitted,
                refused: address,
            });
        };
        memory.admitted_from.insert(peer, address);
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
        if let Some(refusal) = self.memory().peers.get_mut(&peer) {
            *refusal = Some(PeerRefusal { kind: kind_of(code), reason: reason.into() });
        }
        self.report_refusal(peer, code, reason);
    }

    /// Like [`refused`](Self::refused), but the status of the connection to the peer does not change.
    pub(crate) fn report_refusal(&self, peer: NodeId, code: u8, reason: &str) {
        let mut memory = self.memory();
        let subject = (peer, code);
        let report = if memory.peers.contains_key(&peer) {
            memory.refusals.may_log(subject)
        } else {
            memory.refusals_of_others.may_log(subject)
        };
        drop(memory);
        let Some(withheld) = report else {
            debug!(%peer, reason, "still refused");
            return;
        };
        debug!(%peer, reason, withheld, "refused"); // the node logs it
        self.inbox.notice(TransportEvent::Refused { peer: Some(peer), reason: reason.to_owned() });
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
        self.inbox.notice(TransportEvent::Refused { peer: None, reason });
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

    /// This process answers at the peer's address.
    pub(crate) fn set_dialled(&self, peer: NodeId, process: Arc<DialledProcess>) {
        self.memory().dialled.insert(peer, process);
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
        memory.admitted_from.remove(&peer);
        memory.dialled.remove(&peer);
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
