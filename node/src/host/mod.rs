//! [`Host`]: runs many groups in one process, with a shared transport, storage, clock and thread
//! pool.
//!
//! Group 0 uses the transport like a plain node, and manages the peers' addresses.

pub(crate) mod bundle;
pub(crate) mod channel;
pub(crate) mod conditions;
pub(crate) mod config;
pub(crate) mod group_setup;
pub(crate) mod group_transport;
pub(crate) mod host_state;
pub(crate) mod hosted_group;
pub(crate) mod link;
pub(crate) mod mailbox;
pub(crate) mod outbox;
pub(crate) mod scheduler;
pub(crate) mod shared;
pub(crate) mod storage;
pub(crate) mod task;

use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::{Arc, Mutex};

use futures::future::{Either, select};
use quorate_consensus_api::{
    Clock, ClusterName, Error, Generation, GroupId, Identity, Index, LogStorage, NodeId,
    PeerConnection, Prng, StartError, StopCause, StorageError, StoreId,
};
use quorate_lock::lock;
use quorate_replica::NodeConfig;
use quorate_replica::internal::ComparisonBudget;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::host::conditions::HostConditions;
use crate::host::group_setup::Interned;
use crate::host::group_transport::GroupRegistration;
use crate::host::host_state::HostState;
use crate::host::mailbox::{Mailbox, Notices};
use crate::host::shared::HostShared;
use crate::metrics::SlowLineLimit;

/// A process that is a member of many groups. [`Host::builder`] starts a host, and
/// [`group`](Self::group) starts its replicas.
///
/// Each replica is a full [`Node`](crate::Node). The replicas share the host's connections, log
/// syncs, threads and budgets. An idle group quiesces: it sends no messages, and frees its buffers.
/// `E` is the engine of all groups. `D` is the second type parameter of their nodes.
///
/// A clone is another handle to the same host. The host ends at [`shutdown`](Self::shutdown), or
/// once all its handles are dropped and all its groups have stopped.
///
/// | need | function |
/// |---|---|
/// | start the host | [`HostBuilder::start`](crate::HostBuilder::start) |
/// | start the replica of a group | [`GroupBuilder::start`](crate::GroupBuilder::start) |
/// | start a replica while the runtime has other work | [`GroupBuilder::start_async`](crate::GroupBuilder::start_async) |
pub struct Host<D = (), E = D> {
    pub(crate) inner: Arc<HostInner>,
    pub(crate) engines: PhantomData<fn() -> (D, E)>,
}

/// The state that all handles of a host share.
pub(crate) struct HostInner {
    pub(crate) identity: Identity,
    pub(crate) state: Arc<HostState>,
    pub(crate) group_config: NodeConfig,
    /// The source of the groups' seeds, in a simulation.
    pub(crate) simulation: Option<Mutex<Prng>>,
    /// The options and other values that the groups share, to save memory.
    pub(crate) interned: Arc<Interned>,
    /// The rate limit that the groups share for their log lines about slow requests.
    pub(crate) slow_lines: Arc<SlowLineLimit>,
    pub(crate) comparisons: Arc<ComparisonBudget>,
    pub(crate) conditions: Arc<HostConditions>,
    pub(crate) runtime: Handle,
    /// Closed once the host's task has ended, and the storage is closed.
    pub(crate) ended: watch::Receiver<()>,
}

impl Drop for HostInner {
    fn drop(&mut self) {
        self.state.is_abandoned.store(true, Release);
        self.state.shared.wake_task();
    }
}

/// The recent state of a host.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HostStatus {
    /// Number of replicas that run on this host.
    pub groups: usize,
    /// Number of replicas that lead their group.
    pub leading: usize,
    /// Number of quiescent replicas.
    pub quiescent: usize,
    /// The transport's connections to the other hosts.
    pub connections: Vec<PeerConnection>,
    /// Warnings about the storage and the transport, with the newest last. Each group also has its
    /// own warnings.
    pub warnings: Vec<String>,
    /// The cause of the host's stop. It is set as soon as the host begins to stop.
    pub stopped: Option<StopCause>,
}

impl<D, E> Host<D, E> {
    /// Returns a handle to the same host without the types of its engines. It cannot start groups.
    #[must_use]
    pub(crate) fn erased(&self) -> Host<(), ()> {
        Host {
            inner: self.inner.clone(),
            engines: PhantomData,
        }
    }

    fn shared(&self) -> &Arc<HostShared> {
        &self.inner.state.shared
    }

    /// Returns the node ID of this process, which is the same in all its groups.
    pub fn id(&self) -> NodeId {
        self.shared().settings.node
    }

    /// Returns the name of the cluster.
    pub fn cluster(&self) -> &ClusterName {
        &self.inner.identity.cluster
    }

    /// Returns the clock that all groups use.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.shared().clock.clone()
    }

    /// Returns the options that groups get by default: see
    /// [`HostBuilder::group_config`](crate::HostBuilder::group_config).
    pub fn group_config(&self) -> &NodeConfig {
        &self.inner.group_config
    }

    /// Returns the groups that have a log on this host, running or not, in ascending order. Start
    /// these groups after a restart.
    pub fn groups(&self) -> Vec<GroupId> {
        lock(&self.inner.state.storage)
            .as_ref()
            .map_or_default(|storage| storage.groups())
    }

    /// Returns whether the log of `group` has, or has had, an entry. The group must be among
    /// [`groups`](Self::groups), and must not be running. A replica that is started with
    /// [`join`](crate::GroupBuilder::join) on a log without entries can no longer bootstrap its
    /// group.
    ///
    /// # Errors
    /// [`StartError`] if the group is running, or if the storage has failed.
    pub(crate) fn has_entries(&self, group: GroupId) -> Result<bool, StartError> {
        let _registration = GroupRegistration::new(self.shared(), group, Mailbox::default())
            .map_err(|problem| StartError::Group { group, problem })?;
        let mut log = lock(&self.inner.state.storage)
            .as_mut()
            .ok_or(StorageError::Poisoned)?
            .log(group)?;
        let identity = Identity {
            store: StoreId::default(),
            ..self.inner.identity.clone()
        };
        Ok(log.attach(&identity)?.outline.last() > Index::ZERO)
    }

    /// Returns the host's status.
    pub fn status(&self) -> HostStatus {
        let HostShared {
            counts, stopped, ..
        } = &**self.shared();
        HostStatus {
            groups: counts.running.load(Relaxed),
            leading: counts.leading.load(Relaxed),
            quiescent: counts.quiescent.load(Relaxed),
            connections: self
                .shared()
                .with_transport(|transport| transport.peers())
                .unwrap_or_default(),
            warnings: self.inner.state.warnings(),
            stopped: stopped.get().cloned(),
        }
    }

    /// Returns the generation in which the replica of `group` is quiescent, which also identifies
    /// the leader. Returns `None` if the replica is awake or does not run on this host.
    pub fn quiescent(&self, group: impl Into<GroupId>) -> Option<Generation> {
        lock(&self.shared().mailboxes)
            .get(&group.into())?
            .quiescent()
    }

    /// Sets the address of a host that is new or has moved. If group 0 runs on this host, its
    /// membership sets the addresses of its members.
    ///
    /// # Errors
    /// [`Error::Refused`] if the address is invalid for the transport.
    pub fn set_address(&self, node: impl Into<NodeId>, address: &str) -> Result<(), Error> {
        let node = node.into();
        let set = self.shared().with_transport(|transport| {
            transport
                .check_address(address)
                .map(|address| transport.set_address(node, &address))
        });
        set.ok_or_else(|| self.stopped())?
            .map_err(|error| Error::Refused {
                reason: error.to_string(),
            })
    }

    /// Stops the replica of `group` if it runs, and permanently deletes its log and its snapshots
    /// on this host. [Remove](crate::Node::remove) the member from its group first, unless the
    /// whole group is being deleted. A replica that is started here afterwards has a new log, which
    /// the other members reject until it is added again.
    ///
    /// # Errors
    /// [`Error::Refused`] for group 0, whose log is deleted only with the storage, and for the
    /// number of a channel. [`Error::Stopped`] if the host has stopped. [`Error::OutcomeUnknown`]
    /// if the storage fails meanwhile.
    pub async fn remove(&self, group: impl Into<GroupId>) -> Result<(), Error> {
        let group = group.into();
        let shared = self.shared();
        if group == GroupId::ZERO {
            return Err(Error::Refused {
                reason: "the log of group 0 is removed only with the host's storage".to_owned(),
            });
        }
        // The registration prevents the group from being started meanwhile.
        let registration = loop {
            let mut departure = pin!(shared.departures.notified());
            departure.as_mut().enable();
            let running = lock(&shared.mailboxes).get(&group).cloned();
            match (
                GroupRegistration::new(shared, group, Mailbox::default()),
                running,
            ) {
                (Ok(registration), _) => break registration,
                (Err(_), _) if shared.stopped.get().is_some() => return Err(self.stopped()),
                (Err(_), Some(mailbox)) if mailbox.is_replica() => {
                    mailbox.notify(Notices::STOP);
                    mailbox.wake();
                    departure.await;
                }
                (Err(problem), _) => {
                    return Err(Error::Refused {
                        reason: StartError::Group { group, problem }.to_string(),
                    });
                }
            }
        };
        let removal = lock(&self.inner.state.storage)
            .as_mut()
            .map(|storage| storage.remove(group));
        drop(registration);
        let removed = removal.ok_or_else(|| self.stopped())?.await;
        removed.map_err(|_| {
            Error::outcome_unknown("the host's storage has failed or is closed, as its status says")
        })
    }

    /// Shuts down all groups like [`Node::shutdown`](crate::Node::shutdown), and closes the
    /// transport and the storage. Afterwards the data directory can be opened again.
    pub async fn shutdown(&self) {
        self.inner.state.stop(StopCause::ShutDown);
        self.ended().await;
    }

    /// Stops the host and all its groups, so that [`run_until`](Self::run_until) returns `cause`.
    pub(crate) fn fail(&self, cause: StopCause) {
        self.inner.state.stop(cause);
    }

    /// Waits until `stop` completes, and then shuts the host down. Returns early if the host fails.
    ///
    /// # Errors
    /// [`Error::Stopped`] with the cause, if the host ended before `stop` completed.
    pub async fn run_until(&self, stop: impl Future) -> Result<(), Error> {
        if let Either::Right(_) = select(pin!(stop), pin!(self.ended())).await {
            return Err(self.stopped());
        }
        self.shutdown().await;
        Ok(())
    }

    async fn ended(&self) {
        let mut ended = self.inner.ended.clone();
        while ended.changed().await.is_ok() {}
    }

    fn stopped(&self) -> Error {
        let cause = self
            .shared()
            .stopped
            .get()
            .unwrap_or(&StopCause::RuntimeGone);
        Error::Stopped {
            cause: cause.clone(),
        }
    }
}

impl<D, E> Clone for Host<D, E> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            engines: PhantomData,
        }
    }
}

impl<D, E> fmt::Debug for Host<D, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Host({})", self.id())
    }
}
