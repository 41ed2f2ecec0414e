//! [`ReplicaManager`]: starts the replicas that the map assigns to this host, and removes those
//! that it no longer assigns.
//!
//! Until this start is recorded in the map's log, the manager may have a map that is older than a
//! map that it has acted on. With such a map it might remove a log that is needed again, or
//! bootstrap a group a second time after the group has moved away. So until then it only starts the
//! replicas whose logs have entries, which is safe with any map.
//!
//! A map from another host may start and stop replicas. Only a map from this host's own log removes
//! data.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, OptionFuture};
use quorate_consensus_api::{Failure, GroupId, NodeId, StartError, StopCause, Time};
use quorate_lock::lock;
use quorate_node::internal::{AnyNode, GroupBuilderInternals, HostInternals, NodeInternals};
use quorate_node::{BackupError, Choice, GroupBuilder, Host};

use crate::context::HostContext;
use crate::conversion::{Converted, Converter, Staged};
use crate::erased::ShardHandle;
use crate::error::Error;
use crate::map::Map;
use crate::map::placement::Stage;
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::Shard;
use crate::shard::factory::Factory;
use crate::upgrade::{self, stop_if_incompatible};

/// A function that applies the user's options to a group before the group starts.
pub(crate) type Configure<M, D, E> =
    Box<dyn Fn(GroupBuilder<M, D, E>) -> GroupBuilder<M, D, E> + Send + Sync>;

/// The way in which a replica starts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Start {
    /// The replica bootstraps its group with these initial members, unless its log has a
    /// membership.
    Bootstrap(Vec<NodeId>),
    /// The replica continues with its log, or waits to be added.
    Join,
    /// The replica of a frozen group has no contact with other replicas, and applies its whole log.
    Detached,
}

/// Creates and removes the shards of any state machine, on any engine. Blocking work runs on the
/// threads of the host of `node`.
pub(crate) trait Shards: Converter {
    /// Returns the groups that have a directory.
    fn groups(&self) -> Vec<GroupId>;

    /// Returns the version of the state machine.
    fn program_version(&self, node: AnyNode) -> BoxFuture<'_, Result<u32, Failure>>;

    /// Opens the shard of `group`, and starts its replica. `allowed_version` limits the version on
    /// which the replica agrees.
    fn start<'a>(
        &'a self,
        node: AnyNode,
        group: GroupId,
        start: &'a Start,
        has_log: bool,
        allowed_version: Option<u32>,
    ) -> BoxFuture<'a, Result<ShardHandle, StopCause>>;

    /// Removes the directory of `group`, if it exists.
    fn remove(&self, node: AnyNode, group: GroupId) -> BoxFuture<'_, Result<(), Failure>>;
}

/// The shards of the state machine `S`, on the engine `E`.
pub(crate) struct TypedShards<S, D, E> {
    pub(crate) host: Host<D, E>,
    pub(crate) factory: Factory<S>,
    pub(crate) configure: Configure<Shard<S>, D, E>,
}

impl<S: Partition, D: 'static, E: Choice + 'static> Shards for TypedShards<S, D, E> {
    fn groups(&self) -> Vec<GroupId> {
        self.factory.groups()
    }

    fn program_version(&self, node: AnyNode) -> BoxFuture<'_, Result<u32, Failure>> {
        Box::pin(async move { self.factory.program_version(&node).await })
    }

    fn start<'a>(
        &'a self,
        node: AnyNode,
        group: GroupId,
        start: &'a Start,
        has_log: bool,
        allowed_version: Option<u32>,
    ) -> BoxFuture<'a, Result<ShardHandle, StopCause>> {
        Box::pin(async move {
            let shard = self.factory.open(&node, group, has_log).await?;
            let initial_members = if let Start::Bootstrap(members) = start {
                &members[..]
            } else {
                &[]
            };
            let builder = (self.configure)(self.host.group(
                group,
                initial_members.iter().copied(),
                shard,
            ));
            let builder = builder.allowed_version(allowed_version);
            let replica = match start {
                Start::Bootstrap(_) => builder.start(),
                Start::Join => builder.join().start(),
                Start::Detached => builder.unsafe_detach().start(),
            };
            match replica {
                Ok(replica) => Ok(ShardHandle::new(&replica)),
                Err(StartError::Incompatible { cause, .. }) => Err(cause.into()),
                Err(error) => Err(error.to_string().into()),
            }
        })
    }

    fn remove(&self, node: AnyNode, group: GroupId) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move { self.factory.remove(&node, group).await })
    }
}

impl<S: Partition, D: 'static, E: Choice + 'static> Converter for TypedShards<S, D, E> {
    fn stage(&self, bytes: u64) -> Result<Staged, Failure> {
        self.factory.stage(bytes)
    }

    fn convert(
        &self,
        backup: Box<dyn Read + Send>,
        chunk_bytes: usize,
    ) -> Result<Converted, BackupError> {
        self.factory.convert(backup, chunk_bytes)
    }
}

/// The task that keeps this host's set of replicas equal to the map's assignment.
pub(crate) struct ReplicaManager {
    context: Arc<HostContext>,
    host: Host<(), ()>,
    shards: Arc<dyn Shards>,
    /// The groups whose replicas were started as [`Start::Detached`].
    detached: BTreeSet<GroupId>,
    /// The groups whose start or removal has failed with the last map, and the causes.
    failing: BTreeMap<GroupId, String>,
}

impl ReplicaManager {
    pub(crate) const fn new(
        context: Arc<HostContext>,
        host: Host<(), ()>,
        shards: Arc<dyn Shards>,
    ) -> Self {
        Self {
            context,
            host,
            shards,
            detached: BTreeSet::new(),
            failing: BTreeMap::new(),
        }
    }

    /// Applies each new map until the partitions stop.
    pub(crate) async fn run(mut self) -> Result<(), Error> {
        let context = self.context.clone();
        loop {
            let synced = context.synced_map();
            let is_synced = synced.is_some();
            let map = synced.unwrap_or_else(|| context.latest.get());
            let is_own = context
                .latest
                .own()
                .is_some_and(|own| Arc::ptr_eq(&own, &map));
            self.apply_map(&map, is_synced, is_own).await?;
            if is_synced {
                context.applied_epoch.store(map.epoch(), Ordering::Release);
            }
            context.set_replicas_started(map.epoch(), self.failing.clone());
            let retry_at = if self.failing.is_empty() {
                Time::MAX
            } else {
                context.after(context.config.probe_timeout)
            };
            let has_changed = |latest: &Map| {
                latest.epoch() > map.epoch()
                    || context.is_synced() != is_synced
                    || !is_own && context.latest.own().is_some()
            };
            context.map_where(retry_at, has_changed).await?;
        }
    }

    /// Starts, stops and removes replicas as `map` requires. `is_synced` is true if this start of
    /// the host is recorded in the map's log, and `is_own` if `map` comes from this host's own log.
    async fn apply_map(
        &mut self,
        map: &Map,
        mut is_synced: bool,
        is_own: bool,
    ) -> Result<(), Error> {
        is_synced |= mutated("replica-manager/stale-map-removes-logs");
        let me = self.context.id;
        let mut failures = BTreeMap::new();
        let logs: BTreeSet<GroupId> = self.host.groups().into_iter().collect();
        // A host that has closed its storage lists no logs, and a database without a log would be
        // set aside. The host stops before it closes the storage, so the listing must come first.
        self.check_host_runs()?;
        let mut groups: BTreeSet<GroupId> =
            logs.iter().copied().chain(self.shards.groups()).collect();
        groups.extend(
            map.groups()
                .filter(|(_, placement)| placement.has_replica_on(me))
                .map(|(group, _)| group),
        );
        // A recovery may still need any log.
        let may_remove = is_synced && is_own && !map.is_recovering();
        let mut unassigned = Vec::new();
        for group in groups
            .into_iter()
            .filter(|group| Map::is_partition_id(*group))
        {
            let start = self.start_of(map, group, is_synced);
            let has_log = logs.contains(&group);
            match start {
                Some(start) if has_log || is_synced => {
                    let outcome = self
                        .run_replica(map, group, start, has_log, is_synced)
                        .await;
                    if let Err(cause) = outcome {
                        failures.insert(group, cause);
                    }
                }
                None if may_remove && map.has_allocated(group) => unassigned.push(group),
                _ => self.stop(group).await,
            }
        }
        for group in unassigned {
            if let Err(cause) = self.remove(group).await {
                failures.insert(group, cause);
            }
        }
        // A host that has begun to stop refuses starts and removals, which is no fault of a replica.
        self.check_host_runs()?;
        for (group, cause) in failures
            .iter()
            .filter(|(group, _)| !self.failing.contains_key(group))
        {
            tracing::error!(
                "the replica of group {group} cannot be started or removed, which is retried: {cause}"
            );
        }
        self.failing = failures;
        Ok(())
    }

    fn check_host_runs(&self) -> Result<(), Error> {
        match self.host.status().stopped {
            Some(_) => Err(Error::Stopped),
            None => Ok(()),
        }
    }

    /// Returns how this host's replica of `group` starts, or `None` if it must not run.
    fn start_of(&self, map: &Map, group: GroupId, is_synced: bool) -> Option<Start> {
        let me = self.context.id;
        let Some(placement) = map.placement(group) else {
            // A stale map lacks the newest groups. A group that a map has abandoned never returns.
            return (!is_synced && !map.has_allocated(group)).then_some(Start::Join);
        };
        match placement.stage {
            Stage::Frozen if !placement.survivors().any(|host| host == me) => None,
            Stage::Frozen => {
                if mutated("replica-manager/survivor-without-its-tail") {
                    return Some(Start::Join);
                }
                Some(Start::Detached)
            }
            _ if !is_synced => Some(Start::Join),
            // After the bootstrap, each initial member's log holds the membership. A replica
            // without a log must never bootstrap the group again.
            Stage::Bootstrapping if placement.is_settled_on(me) => {
                Some(Start::Bootstrap(placement.initial_members()))
            }
            _ => placement.has_replica_on(me).then_some(Start::Join),
        }
    }

    /// Starts the replica of `group`, unless it runs.
    async fn run_replica(
        &mut self,
        map: &Map,
        group: GroupId,
        start: Start,
        has_log: bool,
        is_synced: bool,
    ) -> Result<(), String> {
        if start == Start::Detached && !self.detached.contains(&group) {
            self.stop(group).await;
        }
        if self.context.replica(group).is_some() {
            return Ok(());
        }
        if mutated("replica-manager/new-group-bootstrapped-again") {
            if !is_synced {
                return Ok(());
            }
            let is_new = map.stage(group) == Some(Stage::Opening);
            OptionFuture::from(is_new.then(|| self.host.remove(group))).await;
        }
        // A replica that joins with an empty log could not bootstrap its group afterwards.
        if !is_synced
            && start == Start::Join
            && !self
                .host
                .has_entries(group)
                .map_err(|error| error.to_string())?
        {
            return Ok(());
        }
        let node = self.context.map_replica().erased();
        let allowed_version = upgrade::allowed_in(&self.context, group);
        let replica = self
            .shards
            .start(node, group, &start, has_log, allowed_version)
            .await
            .inspect_err(|cause| stop_if_incompatible(&self.context, &self.host, group, cause))
            .map_err(|cause| cause.to_string())?;
        self.context.replicas_mut().insert(group, replica);
        if start == Start::Detached {
            self.detached.insert(group);
        }
        // Thousands of starts must not starve the groups that already run.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Takes the replica of `group` out of service. A shutdown waits for the replica until
    /// [`end_stop`](Self::end_stop), even if this task is aborted.
    fn begin_stop(&mut self, group: GroupId) -> Option<ShardHandle> {
        self.detached.remove(&group);
        let replica = self.context.replicas_mut().remove(&group);
        lock(&self.context.stopping_replica).clone_from(&replica);
        replica
    }

    fn end_stop(&self) {
        *lock(&self.context.stopping_replica) = None;
    }

    /// Stops the replica of `group` if it runs, and keeps its log.
    async fn stop(&mut self, group: GroupId) {
        let Some(replica) = self.begin_stop(group) else {
            return;
        };
        // A graceful shutdown would wait for proposals that can no longer commit.
        replica.fail("the map has frozen or replaced its group".to_owned());
        replica.shutdown().await;
        self.end_stop();
    }

    /// Removes the log, and then the directory of a state on disk. A log without its database could
    /// not start again.
    pub(crate) async fn remove(&mut self, group: GroupId) -> Result<(), String> {
        let replica = self.begin_stop(group);
        let removed = self.host.remove(group).await;
        // A host that is stopping refuses the removal, and does not wait for the replica.
        if let Some(replica) = replica.filter(|_| removed.is_err()) {
            replica.shutdown().await;
        }
        self.end_stop();
        removed.map_err(|error| error.to_string())?;
        self.shards
            .remove(self.context.map_replica().erased(), group)
            .await
            .map_err(|failure| failure.0)
    }
}
