//! [`HostContext`]: the state that the router, server, replica manager and reconciler of one host
//! share.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock, RwLockWriteGuard, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use quorate_consensus_api::{Clock, ClusterId, GroupId, Index, NodeId, Time};
use quorate_lock::{ignore_poison, lock};
use quorate_node::internal::NodeInternals;
use quorate_node::{Node, ReadLevel};
use quorate_retry::{Backoff, Retry, RetrySafety};

use crate::config::PartitionsConfig;
use crate::conversion::Converter;
use crate::erased::{PartitionType, ShardHandle};
use crate::error::Error;
use crate::export_table::Exports;
use crate::host_disk::HostDisk;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::machine::{LatestMap, MapMachine};
use crate::map_group::MAP_GROUP;
use crate::map_replica::MapReplica;
use crate::retry::Attempts;
use crate::routed::Request;
use crate::rpc::Rpc;
use crate::rpc::message::Presence;
use crate::service_versions::ServiceVersions;
use crate::shard::events::Numbers;
use crate::shard::request::Reply;
use crate::span::Span;
use crate::statistics::Statistics;
use crate::timer::{cancel_on, sleep_until};

pub(crate) type Replicas = BTreeMap<GroupId, ShardHandle>;

/// A function that returns the numbers of a replica's events whose keys are in a span.
pub(crate) type NumbersIn = fn(ShardHandle, Span) -> BoxFuture<'static, Result<Numbers, Error>>;

/// The state that the tasks of one host's partitions share.
pub(crate) struct HostContext {
    pub(crate) id: NodeId,
    pub(crate) partition_type: &'static dyn PartitionType,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) config: PartitionsConfig,
    /// This host's replica of group 0. A recovery of the map replaces it.
    pub(crate) map_replica: RwLock<MapReplica>,
    /// The newest map that this host has seen.
    pub(crate) latest: Arc<LatestMap>,
    pub(crate) versions: ServiceVersions,
    /// The limit of idempotency keys that this host's commands carry.
    pub(crate) idempotency_keys_max: u32,
    pub(crate) rpc: Rpc,
    pub(crate) statistics: Statistics,
    pub(crate) replicas: RwLock<Replicas>,
    /// The replica that the replica manager is stopping. The replica is no longer in `replicas`,
    /// so it gets no requests, but a shutdown must still wait for it.
    pub(crate) stopping_replica: Mutex<Option<ShardHandle>>,
    /// The epoch of the last synced map that the replica manager has applied.
    pub(crate) applied_epoch: AtomicU64,
    pub(crate) signals: Mutex<Signals>,
    /// True once this host has asked the other hosts for their maps, and may serve requests.
    pub(crate) is_admitted: AtomicBool,
    pub(crate) is_stopped: AtomicBool,
    /// The directory of the partitions, if they keep their states on disk.
    pub(crate) disk: Option<HostDisk>,
    /// The states of partitions that this host keeps for backups in progress.
    pub(crate) exports: Exports,
    /// Set once this host delivers events, because only the deliverer can name their keys.
    pub(crate) numbers_in: OnceLock<NumbersIn>,
    /// The replica manager owns the converter, because it locks a directory.
    pub(crate) converter: Weak<dyn Converter>,
}

/// Rarely changing state that one task passes to another task. Each change wakes the waiters of
/// [`HostContext::map_where`].
#[derive(Default)]
pub(crate) struct Signals {
    /// The generation of the map in whose log this start is recorded.
    synced_generation: Option<u32>,
    /// The reason why this host does not serve yet. `None` until the host has asked the other hosts
    /// for their maps.
    obstacle: Option<String>,
    /// The hosts that have connected, and have not been asked for their maps since.
    new_connections: BTreeSet<NodeId>,
    /// The map with which this host is to bootstrap a new generation.
    first_map: Option<Map>,
    /// For each locally led group, the hosts that have reported the loss of their logs.
    lost_logs: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// Whether the reconciler has yet to see an entry of `lost_logs`.
    has_new_lost_logs: bool,
    /// The epoch of the last map that the replica manager has applied, synced or not, and the
    /// groups that failed to start with it.
    replicas_started: Option<(u64, BTreeMap<GroupId, String>)>,
}

/// The result of the checks at the start of a host.
pub(crate) enum Admission {
    /// The host must not serve, for this reason.
    Waiting(String),
    Admitted,
}

impl HostContext {
    fn signals(&self) -> MutexGuard<'_, Signals> {
        lock(&self.signals)
    }

    /// Applies `change` to the signals, and wakes the tasks that wait in `map_where`.
    fn signal(&self, change: impl FnOnce(&mut Signals)) {
        change(&mut self.signals());
        self.latest.wake();
    }

    /// Returns true once this start is recorded in the map's log. From then on, the latest map is
    /// at least as new as any map that this host has acted on.
    pub(crate) fn is_synced(&self) -> bool {
        self.synced_map().is_some()
    }

    /// Returns the latest map, if this start is recorded in the generation of that map.
    pub(crate) fn synced_map(&self) -> Option<Arc<Map>> {
        // Read the generation first, so that the map is no older than this start.
        let generation = self.signals().synced_generation?;
        let map = self.latest.get();
        if map.generation() != generation {
            return None;
        }
        Some(map)
    }

    pub(crate) fn set_synced(&self, generation: u32) {
        self.signal(|signals| signals.synced_generation = Some(generation));
    }

    /// Returns true once this host may serve requests.
    pub(crate) fn is_admitted(&self) -> bool {
        self.is_admitted.load(Ordering::Acquire)
    }

    /// Returns true once this host has asked the other hosts for their maps.
    pub(crate) fn has_asked_hosts(&self) -> bool {
        self.is_admitted() || self.signals().obstacle.is_some()
    }

    pub(crate) fn set_admission(&self, admission: Admission) {
        self.signal(|signals| match admission {
            Admission::Waiting(obstacle) => signals.obstacle = Some(obstacle),
            Admission::Admitted => self.is_admitted.store(true, Ordering::Release),
        });
    }

    /// Returns the error for a request that arrives before this host is admitted.
    pub(crate) fn not_admitted(&self) -> Error {
        let obstacle = self.signals().obstacle.clone();
        let why =
            obstacle.unwrap_or_else(|| "it is asking the other hosts for their maps".to_owned());
        Error::unavailable(format!("host {} does not serve yet: {why}", self.id))
    }

    pub(crate) fn add_new_connection(&self, host: NodeId) {
        self.signal(|signals| _ = signals.new_connections.insert(host));
    }

    pub(crate) fn has_new_connections(&self) -> bool {
        !self.signals().new_connections.is_empty()
    }

    pub(crate) fn take_new_connections(&self) -> BTreeSet<NodeId> {
        mem::take(&mut self.signals().new_connections)
    }

    pub(crate) fn set_first_map(&self, map: Map) {
        self.signal(|signals| signals.first_map = Some(map));
    }

    pub(crate) fn has_first_map(&self) -> bool {
        self.signals().first_map.is_some()
    }

    pub(crate) fn take_first_map(&self) -> Option<Map> {
        self.signals().first_map.take()
    }

    /// Records for the reconciler that `host` has lost its logs of `groups`.
    pub(crate) fn report_lost_logs(&self, host: NodeId, groups: impl Iterator<Item = GroupId>) {
        let groups: Vec<GroupId> = groups.collect();
        self.signal(|signals| {
            for group in groups {
                signals.has_new_lost_logs |=
                    signals.lost_logs.entry(group).or_default().insert(host);
            }
        });
    }

    pub(crate) fn has_new_lost_logs(&self) -> bool {
        self.signals().has_new_lost_logs
    }

    /// Returns the groups for which a host has reported the loss of its log.
    pub(crate) fn groups_with_lost_logs(&self) -> BTreeSet<GroupId> {
        let mut signals = self.signals();
        signals.has_new_lost_logs = false;
        signals.lost_logs.retain(|group, _| self.leads(*group));
        signals.lost_logs.keys().copied().collect()
    }

    pub(crate) fn take_lost_logs(&self, group: GroupId) -> BTreeSet<NodeId> {
        self.signals().lost_logs.remove(&group).unwrap_or_default()
    }

    pub(crate) fn set_replicas_started(&self, epoch: u64, failures: BTreeMap<GroupId, String>) {
        self.signal(|signals| signals.replicas_started = Some((epoch, failures)));
    }

    /// Returns the groups that failed to start, once the replica manager has applied a map with at
    /// least this epoch.
    pub(crate) fn start_failures(&self, epoch: u64) -> Option<BTreeMap<GroupId, String>> {
        let signals = self.signals();
        match &signals.replicas_started {
            Some((applied, failures)) if *applied >= epoch => Some(failures.clone()),
            _ => None,
        }
    }

    /// Returns this host's replica of group 0. Do not keep it, because a recovery of the map
    /// replaces it.
    pub(crate) fn map_replica(&self) -> Node<MapMachine> {
        ignore_poison(self.map_replica.read()).node().clone()
    }

    pub(crate) fn map_replica_mut(&self) -> RwLockWriteGuard<'_, MapReplica> {
        ignore_poison(self.map_replica.write())
    }

    /// Returns true if the cluster had the ID `id` before a recovery of the map that this process
    /// has taken part in.
    pub(crate) fn had_cluster_id(&self, id: ClusterId) -> bool {
        ignore_poison(self.map_replica.read()).had_cluster_id(id)
    }

    pub(crate) fn replica(&self, group: GroupId) -> Option<ShardHandle> {
        ignore_poison(self.replicas.read()).get(&group).cloned()
    }

    /// Returns this host's replicas of partitions.
    pub(crate) fn all_replicas(&self) -> Vec<ShardHandle> {
        ignore_poison(self.replicas.read())
            .values()
            .cloned()
            .collect()
    }

    pub(crate) fn replicas_mut(&self) -> RwLockWriteGuard<'_, Replicas> {
        ignore_poison(self.replicas.write())
    }

    /// Returns the leader of `group`, as known to the local replica. With a leaderless engine, the
    /// first reachable voter counts as the leader. No result may depend on the leader being unique.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        if group == MAP_GROUP {
            self.map_replica().coordinator()
        } else {
            self.replica(group)?.coordinator()
        }
    }

    pub(crate) fn leads(&self, group: GroupId) -> bool {
        self.leader_of(group) == Some(self.id)
    }

    /// Returns the state of this host's replica of `group`.
    pub(crate) fn presence(&self, group: GroupId) -> Presence {
        // Read the epoch first, so that the replica is at least as current as that epoch.
        let applied_epoch = self.applied_epoch.load(Ordering::Acquire);
        let status = match group {
            MAP_GROUP => Some(self.map_replica().status()),
            _ => self.replica(group).map(|replica| replica.status()),
        };
        let status = status.filter(|status| status.stopped.is_none());
        let mut refusals = status.iter().flat_map(|status| &status.refused_stores);
        let lacks_log = refusals
            .find(|refusal| refusal.node == self.id)
            .map(|refusal| refusal.known.0);
        let has_begun = status
            .as_ref()
            .is_some_and(|status| status.applied > Index::ZERO);
        Presence {
            runs: status.is_some(),
            has_begun,
            lacks_log,
            applied_epoch,
        }
    }

    /// Returns the state of `group` on a local or remote host, or `None` if the host does not
    /// respond.
    pub(crate) async fn presence_at(&self, host: NodeId, group: GroupId) -> Option<Presence> {
        if host == self.id {
            return Some(self.presence(group));
        }
        self.rpc
            .probe(host, group)
            .await
            .ok()
            .map(|(_, presence)| presence)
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

    /// Executes a request on the local replica. Fails at once if the request needs a leader and the
    /// replica knows none: another replica may.
    pub(crate) async fn execute<R: Request>(
        &self,
        group: GroupId,
        request: R,
    ) -> Result<Reply<R::Output>, Error> {
        let unavailable_error =
            |what| Error::unavailable(format!("host {} has no {what} of group {group}", self.id));
        let replica = self
            .replica(group)
            .ok_or_else(|| unavailable_error("replica"))?;
        if request.needs_leader() && replica.coordinator().is_none() {
            return Err(unavailable_error("leader"));
        }
        self.statistics
            .count_request(group, R::IS_COMMAND, self.clock.now());
        request.execute(replica).await
    }

    /// Returns a map that includes every change made before this call.
    pub(crate) async fn current_map(&self) -> Result<Arc<Map>, Error> {
        self.map_replica()
            .read_internal(ReadLevel::Linearizable, |_| ())
            .await?;
        Ok(self.latest.get())
    }

    /// Proposes a change of the map, and waits until it is applied.
    pub(crate) async fn change(&self, change: Change) -> Result<(), Error> {
        let (_, outcome) = self.map_replica().propose_internal(change).await?;
        outcome
    }

    /// Waits until the latest map satisfies `holds`. The map may be empty or stale. Returns `None`
    /// at the deadline.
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
            if let Some(map) = Some(self.latest.get()).filter(|map| holds(map)) {
                return Ok(Some(map));
            }
            if self.clock.now() >= deadline {
                return Ok(None);
            }
            cancel_on(sleep_until(&*self.clock, deadline), changed).await;
        }
    }

    /// Returns the newest map that this host has seen, and waits until this host may serve
    /// requests.
    pub(crate) async fn known_map(&self, deadline: Time) -> Result<Arc<Map>, Error> {
        self.map_where(deadline, |_| self.is_admitted())
            .await?
            .ok_or_else(|| self.not_admitted())?;
        // Read the map after the admission, so that it includes the maps of the other hosts.
        Ok(self.latest.get())
    }

    /// Starts the retry state of an operator's call, which lasts until `change_deadline`.
    pub(crate) fn attempts(&self, safety: RetrySafety) -> Attempts<'_> {
        let deadline = self.after(self.config.change_deadline);
        let backoff = Backoff::constant(self.config.probe_timeout / 2);
        Attempts {
            clock: &*self.clock,
            retry: Retry::new(safety, deadline, backoff),
        }
    }

    /// Returns the deadline that is `time` from now.
    pub(crate) fn after(&self, time: Duration) -> Time {
        self.clock.now() + time
    }

    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        self.latest.wake();
    }
}
