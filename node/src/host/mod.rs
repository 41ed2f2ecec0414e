//! [`Host`]: many groups in one process, on one transport, one storage, one clock and one pool of threads.

pub(crate) mod bundle;
pub(crate) mod channel;
pub(crate) mod config;
pub(crate) mod exchange;
pub(crate) mod host_state;
pub(crate) mod hosting;
pub(crate) mod link;
pub(crate) mod mailbox;
pub(crate) mod outbox;
pub(crate) mod post;
pub(crate) mod storage;
pub(crate) mod task;
pub(crate) mod tenancy;

use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::{Arc, Mutex};

use consensus_api::{Clock, ClusterName, Error, Generation, GroupId, NodeId, PeerConnection, Prng};
use futures::future::{Either, select};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::host::exchange::Exchange;
use crate::host::host_state::HostState;
use crate::host::hosting::Interned;
use crate::host::mailbox::{Mailbox, Notices};
use crate::host::post::Claim;
use crate::lock::lock;
use replica::NodeConfig;
use replica::{RUNTIME_GONE, SHUT_DOWN};

/// A process that is a member of many groups. [`Host::builder`] begins one, and [`group`](Self::group) starts its replicas.
///
/// Each replica is a [`Node`](crate::Node) with all that a node can do. They share the host's connections, the syncs of its log, its threads
/// and its budgets. Idle groups rest: they send nothing, and keep little memory. `E` is the engine of all groups, and `D` the second
/// parameter of their nodes.
///
/// A clone is another handle. The host ends with [`shutdown`](Self::shutdown), or when its handles and all its groups are gone.
pub struct Host<D = (), E = D> {
    pub(crate) shared: Arc<Shared>,
    pub(crate) engines: PhantomData<fn() -> (D, E)>,
}

/// What the handles of a host share.
pub(crate) struct Shared {
    pub(crate) cluster: ClusterName,
    pub(crate) state: Arc<HostState>,
    pub(crate) group_config: NodeConfig,
    /// Set in a simulation.
    pub(crate) simulation: Option<Mutex<Prng>>,
    pub(crate) interned: Arc<Interned>,
    pub(crate) runtime: Handle,
    /// Closed once the host's task has ended, and the storage is closed.
    pub(crate) ended: watch::Receiver<()>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.state.is_abandoned.store(true, Release);
        self.state.exchange.wake_task();
    }
}

/// The state of a host a moment ago.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HostStatus {
    /// The replicas that run here.
    pub groups: usize,
    /// Those that lead their group.
    pub leading: usize,
    /// Those that rest.
    pub resting: usize,
    /// The transport's connections to the other hosts.
    pub connections: Vec<PeerConnection>,
    /// What an operator should know of storage and transport, the newest last. Each group has notes of its own.
    pub notes: Vec<String>,
    /// Why the host no longer runs, or is about to end.
    pub stopped: Option<Arc<str>>,
}

impl<D, E> Host<D, E> {
    fn exchange(&self) -> &Arc<Exchange> {
        &self.shared.state.exchange
    }

    /// The id of this process in all its groups.
    pub fn id(&self) -> NodeId {
        self.exchange().settings.node
    }

    /// The name of its cluster.
    pub fn cluster(&self) -> &ClusterName {
        &self.shared.cluster
    }

    /// The clock of all its groups.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.exchange().clock.clone()
    }

    /// The groups that have a log here, whether or not they run, in ascending order. After a restart these are the ones to start.
    pub fn groups(&self) -> Vec<GroupId> {
        lock(&self.shared.state.storage).as_ref().map(|storage| storage.groups()).unwrap_or_default()
    }

    /// Its state.
    pub fn status(&self) -> HostStatus {
        let Exchange { counts, stopped, .. } = &**self.exchange();
        HostStatus {
            groups: counts.running.load(Relaxed),
            leading: counts.leading.load(Relaxed),
            resting: counts.resting.load(Relaxed),
            connections: self.exchange().with_transport(|transport| transport.peers()).unwrap_or_default(),
            notes: self.shared.state.notes(),
            stopped: stopped.get().cloned(),
        }
    }

    /// The generation, and so the leader, under which the replica of this group rests. `None` if it is awake, or does not run here.
    pub fn resting(&self, group: impl Into<GroupId>) -> Option<Generation> {
        lock(&self.exchange().mailboxes).get(&group.into())?.resting()
    }

    /// Tells the transport where another host is: one that is new, or has moved. If group 0 runs here, its membership does that for its
    /// members.
    ///
    /// # Errors
    /// [`Error::Refused`] if the transport cannot dial such an address.
    pub fn set_address(&self, node: impl Into<NodeId>, address: &str) -> Result<(), Error> {
        let node = node.into();
        let set = self.exchange().with_transport(|transport| {
            transport.check_address(address).map(|address| transport.set_address(node, &address))
        });
        set.ok_or_else(|| self.stopped())?.map_err(|error| Error::Refused { reason: error.to_string() })
    }

    /// Stops the replica of this group, if it runs, and removes its log and its snapshots from this host for good. [Remove](crate::Node::remove)
    /// the member from its group first, unless the whole group is to go: a replica that is started here afterwards has a new log, which the
    /// others refuse until it is added again.
    ///
    /// # Errors
    /// [`Error::Refused`] for group 0, whose log goes only with the storage, and for the number of a channel. [`Error::Stopped`] if the host
    /// has stopped; [`Error::OutcomeUnknown`] if its storage fails meanwhile.
    pub async fn remove(&self, group: impl Into<GroupId>) -> Result<(), Error> {
        let (group, exchange) = (group.into(), self.exchange());
        if group == GroupId::ZERO {
            return Err(Error::Refused {
                reason: "the log of group 0 is removed only with the host's storage".to_owned(),
            });
        }
        // The claim keeps the group from being started meanwhile.
        let claim = loop {
            let mut departure = pin!(exchange.departures.notified());
            departure.as_mut().enable();
            let running = lock(&exchange.mailboxes).get(&group).cloned();
            match (Claim::new(exchange, group, Mailbox::default()), running) {
                (Ok(claim), _) => break claim,
                (Err(_), _) if exchange.stopped.get().is_some() => return Err(self.stopped()),
                (Err(_), Some(mailbox)) if mailbox.is_of_a_replica() => {
                    mailbox.leave(Notices::STOP);
                    mailbox.wake();
                    departure.await;
                }
                (Err(problem), _) => {
                    return Err(Error::Refused { reason: format!("group {group} {problem}") });
                }
            }
        };
        let removal = lock(&self.shared.state.storage).as_mut().map(|storage| storage.remove(group));
        drop(claim);
        let removed = removal.ok_or_else(|| self.stopped())?.await;
        removed.map_err(|_| Error::OutcomeUnknown {
            reason: "the host's storage has failed or is closed, as its status says",
        })
    }

    /// Shuts all groups down, each as [`Node::shutdown`](crate::Node::shutdown) does, and closes transport and storage. Afterwards the
    /// folder may be opened again.
    pub async fn shutdown(&self) {
        self.shared.state.stop(SHUT_DOWN);
        self.ended().await;
    }

    /// Runs until `stop` is ready, and then shuts down; or until the host fails.
    ///
    /// # Errors
    /// [`Error::Stopped`] with the cause, if the host ended before `stop` was ready.
    pub async fn run_until(&self, stop: impl Future) -> Result<(), Error> {
        if let Either::Right(_) = select(pin!(stop), pin!(self.ended())).await {
            return Err(self.stopped());
        }
        self.shutdown().await;
        Ok(())
    }

    async fn ended(&self) {
        let mut ended = self.shared.ended.clone();
        while ended.changed().await.is_ok() {}
    }

    fn stopped(&self) -> Error {
        Error::Stopped {
            cause: self.exchange().stopped.get().cloned().unwrap_or_else(|| RUNTIME_GONE.into()),
        }
    }
}

impl<D, E> Clone for Host<D, E> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), engines: PhantomData }
    }
}

impl<D, E> fmt::Debug for Host<D, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Host({})", self.id())
    }
}
