//! [`HostContext`]: the state that the router, server, replica manager and reconciler of one host share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};
use std::time::Duration;

use consensus_api::{Clock, GroupId, Index, NodeId, Time};
use futures::future::join_all;
use node::Node;

use crate::config::PartitionsConfig;
use crate::error::Error;
use crate::image::Exports;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::machine::{LatestMap, MapMachine};
use crate::partition::Partition;
use crate::rpc::Rpc;
use crate::rpc::message::Presence;
use crate::shard::Shard;
use crate::shard::request::{Reply, Request};
use crate::statistics::Statistics;
use crate::timer::{sleep_until, unless};

pub(crate) type Replicas<S> = BTreeMap<GroupId, Node<Shard<S>>>;

/// The state that the tasks of one host's partitions share.
pub(crate) struct HostContext<S: Partition> {
    pub(crate) id: NodeId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) config: PartitionsConfig,
    /// This host's replica of group 0.
    pub(crate) map_replica: Node<MapMachine>,
    pub(crate) latest: Arc<LatestMap>,
    pub(crate) rpc: Rpc,
    pub(crate) statistics: Statistics,
    pub(crate) replicas: RwLock<Replicas<S>>,
    /// The epoch of the last map that the replica manager has applied.
    pub(crate) applied_epoch: AtomicU64,
    pub(crate) is_stopped: AtomicBool,
    /// True if the partitions keep their states on disk.
    pub(crate) is_on_disk: bool,
    pub(crate) exports: Exports,
}

impl<S: Partition> HostContext<S> {
    pub(crate) fn replica(&self, group: GroupId) -> Option<Node<Shard<S>>> {
        self.replicas.read().unwrap_or_else(PoisonError::into_inner).get(&group).cloned()
    }

    /// Returns true once every host runs this program or a later program. The result never changes back, and an older program can no longer
    /// join or restart. Only then may a group receive a command, or write a snapshot format, that release 0.1.1 cannot read.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.latest.is_upgraded()
    }

    pub(crate) fn replicas_mut(&self) -> RwLockWriteGuard<'_, Replicas<S>> {
        self.replicas.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the leader of `group`, as known to the local replica.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        if group == GroupId::ZERO {
            self.map_replica.known_leader()
        } else {
            self.replica(group)?.known_leader()
        }
    }

    pub(crate) fn leads(&self, group: GroupId) -> bool {
        self.leader_of(group) == Some(self.id)
    }

    pub(crate) fn presence(&self, group: GroupId) -> Presence {
        // Read the epoch first, so that the replica is at least as current as that epoch.
        let applied_epoch = self.applied_epoch.load(Ordering::Acquire);
        let status =
            self.replica(group).map(|replica| replica.status()).filter(|status| status.stopped.is_none());
        let mut refusals = status.iter().flat_map(|status| &status.refused_stores);
        let lacks_log = refusals.find(|refusal| refusal.node == self.id).map(|refusal| refusal.known.0);
        let has_begun = status.as_ref().is_some_and(|status| status.applied > Index::ZERO);
        Presence { runs: status.is_some(), has_begun, lacks_log, applied_epoch }
    }

    /// Returns the state of `group` on a local or remote host, or `None` if the host does not respond.
    pub(crate) async fn presence_at(&self, host: NodeId, group: GroupId) -> Option<Presence> {
        if host == self.id {
            return Some(self.presence(group));
        }
        self.rpc.probe(host, group).await.ok().map(|(_, presence)| presence)
    }

    /// Returns the `hosts` that respond, and whose state of `group` satisfies `holds`.
    pub(crate) async fn hosts_where(
        &self,
        hosts: &[NodeId],
        group: GroupId,
        holds: fn(Presence) -> bool,
    ) -> Vec<NodeId> {
        let presences = join_all(hosts.iter().map(|host| self.presence_at(*host, group))).await;
        hosts
            .iter()
            .zip(presences)
            .filter_map(|(host, presence)| presence.is_some_and(holds).then_some(*host))
            .collect()
    }

    /// Executes a request on the local replica. Fails at once if the request needs a leader and the replica knows none: another replica may.
    pub(crate) async fn execute<R: Request<S>>(
        &self,
        group: GroupId,
        request: R,
    ) -> Result<Reply<R::Output>, Error> {
        let unavailable_error =
            |what| Error::unavailable(format!("host {} has no {what} of group {group}", self.id));
        let replica = self.replica(group).ok_or_else(|| unavailable_error("replica"))?;
        if request.needs_leader() && replica.known_leader().is_none() {
            return Err(unavailable_error("leader"));
        }
        self.statistics.count_request(group, R::IS_COMMAND, self.clock.now());
        request.execute(&replica).await
    }

    /// Returns a map that includes every change made before this call.
    pub(crate) async fn current_map(&self) -> Result<Arc<Map>, Error> {
        self.map_replica.read(|_| ()).await?;
        Ok(self.latest.get())
    }

    pub(crate) async fn change(&self, change: Change) -> Result<(), Error> {
        self.map_replica.propose(change).await?
    }

    /// Waits until this host's start is recorded and the map satisfies `holds`. Returns `None` at the deadline.
    pub(crate) async fn map_where(
        &self,
        deadline: Time,
        holds: impl Fn(&Map) -> bool,
    ) -> Result<Option<Arc<Map>>, Error> {
        loop {
            let changed = self.latest.changed();
            if self.is_stopped.load(Ordering::Acquire) {
                return Err(Error::Stopped);
            }
            // Read the incarnation first, so that the map is no older than this start.
            if let Some(map) = self.rpc.incarnation().map(|_| self.latest.get()).filter(|map| holds(map)) {
                return Ok(Some(map));
            }
            if self.clock.now() >= deadline {
                return Ok(None);
            }
            unless(sleep_until(&*self.clock, deadline), changed).await;
        }
    }

    /// Returns the newest map that this host has seen, and waits for the first map.
    pub(crate) async fn known_map(&self, deadline: Time) -> Result<Arc<Map>, Error> {
        let map = self.map_where(deadline, |map| !map.partitions().is_empty()).await?;
        map.ok_or_else(|| {
            let why = self
                .map_replica
                .status()
                .why_no_leader()
                .unwrap_or_else(|| "the sync is in progress".to_owned());
            Error::unavailable(format!("host {} has not synced the map since its start: {why}", self.id))
        })
    }

    pub(crate) fn after(&self, time: Duration) -> Time {
        self.clock.now() + time
    }

    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        self.latest.wake();
    }
}
