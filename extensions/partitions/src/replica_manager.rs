//! [`ReplicaManager`]: starts the replicas that the map assigns to this host, and removes those that it no longer assigns.
//!
//! The manager never acts on a map from before its own start. With such a map it might remove a log that is needed again, or bootstrap
//! a group a second time after the group has moved away.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use consensus_api::{Failure, GroupId, Time};
use futures::future::OptionFuture;
use node::{Choice, GroupBuilder, Host};

use crate::context::HostContext;
use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::layout::Layout;
use crate::map::placement::{Placement, Stage};
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::rpc::message::Incarnation;
use crate::shard::Shard;
use crate::shard::factory::Factory;
use crate::timer::sleep;

/// A function that applies the user's options to a group before the group starts.
pub(crate) type Configure<M, D, E> =
    Box<dyn Fn(GroupBuilder<M, D, E>) -> GroupBuilder<M, D, E> + Send + Sync>;

/// The task that keeps this host's set of replicas equal to the map's assignment.
pub(crate) struct ReplicaManager<S: Partition, D, E> {
    pub(crate) context: Arc<HostContext<S>>,
    pub(crate) host: Host<D, E>,
    pub(crate) factory: Factory<S>,
    pub(crate) configure_shard: Configure<Shard<S>, D, E>,
    /// The groups whose start or removal has failed and was logged.
    pub(crate) failing: BTreeSet<GroupId>,
}

impl<S: Partition, D: 'static, E: Choice + 'static> ReplicaManager<S, D, E> {
    /// Applies each new map until the partitions stop.
    pub(crate) async fn run(mut self, layout: Option<Layout>) -> Result<(), Error> {
        self.record_start(layout).await?;
        let context = self.context.clone();
        loop {
            let retry_at =
                if self.failing.is_empty() { Time::MAX } else { context.after(context.config.probe_timeout) };
            context
                .map_where(retry_at, |map| map.epoch() > context.applied_epoch.load(Ordering::Acquire))
                .await?;
            let map = context.latest.get();
            self.apply_map(&map).await;
            context.applied_epoch.store(map.epoch(), Ordering::Release);
        }
    }

    /// Records this start in the map's log. The entry identifies this incarnation of the host. Once it is applied, the local map is current.
    async fn record_start(&self, layout: Option<Layout>) -> Result<(), Error> {
        let context = &*self.context;
        let entry = loop {
            match context.map_replica.propose_indexed(Change::Started(layout.clone())).await {
                Ok((entry, outcome)) => break outcome.map(|()| entry)?,
                Err(consensus_api::Error::Stopped { .. }) => return Err(Error::Stopped),
                Err(_) => sleep(&*context.clock, context.config.probe_timeout / 4).await,
            }
        };
        if layout.is_some_and(|layout| !layout.fits(&context.latest.get())) {
            tracing::warn!(
                "the partitioning scheme of this host differs from the map's; the map's scheme is used"
            );
        }
        context.rpc.set_incarnation(Incarnation(entry.0));
        context.latest.wake();
        Ok(())
    }

    async fn apply_map(&mut self, map: &Map) {
        let (me, mut failures) = (self.context.id, Vec::new());
        let logs: BTreeSet<GroupId> = self.host.groups().into_iter().collect();
        for (group, placement) in map.groups().filter(|(group, _)| *group != GroupId::ZERO) {
            if placement.has_replica_on(me) && self.context.replica(group).is_none() {
                if mutated("replica-manager/new-group-bootstrapped-again") {
                    let is_new = placement.stage == Stage::Opening;
                    OptionFuture::from(is_new.then(|| self.host.remove(group))).await;
                }
                let started = self.start(group, placement, logs.contains(&group)).await;
                failures.extend(started.err().map(|error| (group, error.to_string())));
                // Thousands of starts must not starve the groups that already run.
                tokio::task::yield_now().await;
            }
        }
        let is_assigned =
            |group: GroupId| map.placement(group).is_some_and(|placement| placement.has_replica_on(me));
        let stored: BTreeSet<GroupId> = logs.into_iter().chain(self.factory.groups()).collect();
        for group in stored.into_iter().filter(|group| map.has_allocated(*group) && !is_assigned(*group)) {
            failures.extend(self.remove(group).await.err().map(|error| (group, error.to_string())));
        }
        for (group, cause) in failures.iter().filter(|(group, _)| !self.failing.contains(group)) {
            tracing::error!(
                "the replica of group {group} cannot be started or removed, which is retried: {cause}"
            );
        }
        self.failing = failures.into_iter().map(|(group, _)| group).collect();
    }

    /// Removes the log, and then the directory of a state on disk. A log without its database could not start again.
    async fn remove(&self, group: GroupId) -> Result<(), Failure> {
        let replica = self.context.replicas_mut().remove(&group);
        self.host.remove(group).await.map_err(|error| Failure(error.to_string()))?;
        drop(replica);
        self.factory.remove(&self.context.map_replica, group).await
    }

    async fn start(&self, group: GroupId, placement: &Placement, has_log: bool) -> Result<(), Failure> {
        let shard = self.factory.open(&self.context.map_replica, group, has_log).await?;
        let builder = self.host.group(group, placement.initial_members(), shard);
        let builder = (self.configure_shard)(builder);
        // After the bootstrap, each initial member's log holds the membership. A replica without a log must never bootstrap the group again.
        let bootstraps = placement.stage == Stage::Bootstrapping && placement.is_settled_on(self.context.id);
        let replica = if bootstraps { builder.start() } else { builder.join().start() };
        let replica = replica.map_err(|error| Failure(error.to_string()))?;
        self.context.replicas_mut().insert(group, replica.of_any_engine());
        Ok(())
    }
}
