//! [`MapManager`]: runs this host's replica of the map, and replaces the replica after a recovery
//! of the map.
//!
//! Each recovery begins a new generation of the map: a new cluster in group 0, with a new log on
//! every host. The replicas of two generations refuse each other by their cluster IDs. The IDs have
//! the same [`Lineage`], by which the hosts recognize each other.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{select, try_join3};
use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::{GroupId, Index, NodeId, StartError, Time};
use quorate_node::internal::{HostInternals, NodeInternals};
use quorate_node::{Host, Node, ReadLevel};

use crate::context::HostContext;
use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::layout::Layout;
use crate::map::machine::{LINEAGE_VERSION, LatestMap, MapMachine, RECOVERY_VERSION, VERSION};
use crate::map::zones::Zones;
use crate::map_group::MAP_GROUP;
use crate::rpc::identity::IdentityCheck;
use crate::timer::{cancel_on, sleep};
use crate::upgrade;

/// The log of generation `n` has the group number `LOG_BASE + n`, except for generation 0. The map
/// allocates no such number.
const LOG_BASE: u32 = 3 << 30;

/// Starts this host's replica of the map on the host's engine. The arguments are the initial
/// voters, the state machine, the group number of the log, and the lineage that a bootstrap
/// continues. A host that is no initial voter joins.
pub(crate) type StartMap = Box<
    dyn Fn(&[NodeId], MapMachine, GroupId, Option<Lineage>) -> Result<Node<MapMachine>, StartError>
        + Send
        + Sync,
>;

/// The replica that has to replace the running replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replacement {
    /// A replica of a later generation.
    Later,
    /// A replica of the same generation, with an empty log.
    Empty,
}

/// The task that owns this host's replica of the map.
pub(crate) struct MapManager {
    pub(crate) host: Host<(), ()>,
    pub(crate) start_map: StartMap,
    pub(crate) latest: Arc<LatestMap>,
    pub(crate) identity: Arc<IdentityCheck>,
    /// The initial layout of the cluster. `None` on a host that joins.
    pub(crate) layout: Option<Layout>,
    /// The zones of the initial hosts, if the builder was given them.
    pub(crate) zones: Option<Zones>,
    /// The generation of the running replica.
    pub(crate) generation: u32,
}

impl MapManager {
    /// Starts the replica of the newest generation whose log has entries.
    pub(crate) fn start_newest(&mut self) -> Result<Node<MapMachine>, StartError> {
        let mut newest = 0;
        for generation in self.later_generations() {
            if self.host.has_entries(log_of(generation))? {
                newest = generation;
            }
        }
        let replica = self.start(newest, None)?;
        // A log without a map has no lineage: voters that have all lost their disks bootstrap such
        // a log.
        let has_data = self.latest.own().is_some() || self.identity.has_logs();
        if let Some(id) = replica.cluster_id()
            && has_data
        {
            self.identity.set_lineage(id.into());
        }
        Ok(replica)
    }

    /// Returns the generations above 0 that have a log on this host, in ascending order.
    fn later_generations(&self) -> Vec<u32> {
        let logs = self
            .host
            .groups()
            .into_iter()
            .filter(|group| is_log_of_recovered_map(*group));
        logs.map(|group| group.0 - LOG_BASE).collect()
    }

    /// Starts the replica of `generation`. With `first_map`, this host bootstraps that generation
    /// alone.
    fn start(
        &mut self,
        generation: u32,
        first_map: Option<Map>,
    ) -> Result<Node<MapMachine>, StartError> {
        let me = self.host.id();
        let first_map = first_map.map(Arc::new);
        let voters = match (&first_map, &self.layout) {
            (Some(_), _) => vec![me],
            (None, Some(layout)) if generation == 0 => layout.map_voters().to_vec(),
            (None, _) => Vec::new(),
        };
        // The only voter agrees on its version at once, so all hosts must be known to support that
        // version. A host without the lineage, for example, could drop the frames that have one.
        let version = match (&first_map, self.identity.required()) {
            (None, _) => VERSION,
            (Some(_), None) => RECOVERY_VERSION,
            (Some(_), Some(_)) => self.latest.version().max(LINEAGE_VERSION),
        };
        let lineage = self.identity.lineage().filter(|_| first_map.is_some());
        let machine = MapMachine::new(
            first_map.clone().unwrap_or_default(),
            self.latest.clone(),
            version,
        );
        let replica = (self.start_map)(&voters, machine, log_of(generation), lineage)?;
        self.generation = generation;
        if let Some(map) = first_map {
            self.latest.offer(map);
        }
        Ok(replica)
    }

    /// Runs until the partitions or the replica stop.
    pub(crate) async fn run(mut self, context: &Arc<HostContext>) -> Result<(), Error> {
        loop {
            let replica = context.map_replica();
            let is_outdated =
                |map: &Map| map.generation() > self.generation || context.has_first_map();
            let upkeep = try_join3(
                Box::pin(self.sync(context, &replica)),
                self.follow_lineage(context, &replica),
                take_snapshots(context, &replica),
            );
            let outdated = async {
                context
                    .map_where(Time::MAX, is_outdated)
                    .await
                    .map(|_| Replacement::Later)
            };
            let misjoined = async {
                self.wait_until_misjoined(context, &replica).await;
                Ok(Replacement::Empty)
            };
            let needed = async {
                let (first, _) = select(pin!(outdated), pin!(misjoined)).await.factor_first();
                first
            };
            let needed = cancel_on(
                replica.run_until(pending::<()>()),
                cancel_on(upkeep, needed),
            )
            .await;
            let Some(Some(needed)) = needed else {
                // The replica has stopped, or its upkeep has failed.
                return Err(Error::Stopped);
            };
            let needed = needed?;
            if let Err(error) = self.replace(context, needed).await {
                tracing::error!(
                    "the replica of the recovered map cannot start; restart this host: {error}"
                );
                return Err(Error::Stopped);
            }
        }
    }

    /// Completes if `replica` has joined an earlier generation. A replica with an empty log joins
    /// the first cluster that lists it, and a host that has missed the last recovery still runs
    /// such a cluster.
    async fn wait_until_misjoined(&self, context: &HostContext, replica: &Node<MapMachine>) {
        if self.generation == 0 {
            return pending().await;
        }
        loop {
            let has_joined = replica.cluster_id().is_some();
            sleep(&*context.clock, context.config.request_deadline).await;
            // The first snapshot of a generation has a map of that generation.
            match replica
                .read_internal(ReadLevel::AtLeast(Index::ZERO), MapMachine::epoch)
                .await
            {
                Ok(epoch) if epoch >= Map::first_epoch_of(self.generation) => {
                    return pending().await;
                }
                Ok(epoch) if epoch > 0 || has_joined && replica.status().last == Index::ZERO => {
                    return;
                }
                _ => {}
            }
        }
    }

    /// Replaces the replica by a replica of the newest generation. The old log stays until the next
    /// recovery is complete.
    async fn replace(&mut self, context: &HostContext, needed: Replacement) -> Result<(), String> {
        let known = self.latest.get().generation().max(self.generation);
        let first_map = context
            .take_first_map()
            .filter(|map| map.generation() > known);
        let generation = first_map.as_ref().map_or(known, Map::generation);
        if generation == self.generation && needed == Replacement::Later {
            return Ok(());
        }
        let old = context.map_replica();
        // The first log of a new host may get the map just before its replacement. Without a
        // lineage, that host could not be readmitted.
        if let Some(lineage) = self.own_lineage(&old) {
            self.identity.set_lineage(lineage);
        }
        // A graceful shutdown would wait for proposals that can no longer commit.
        old.fail(format!(
            "the map was recovered, and continues in generation {generation}"
        ));
        old.shutdown().await;
        if first_map.is_some() || generation == self.generation {
            // An interrupted recovery, or a replica that has joined an earlier generation, may have
            // left a log.
            self.host
                .remove(log_of(generation))
                .await
                .map_err(|error| error.to_string())?;
        }
        let new = self
            .start(generation, first_map)
            .map_err(|error| error.to_string())?;
        context.map_replica_mut().replace(new);
        Ok(())
    }

    /// Returns the lineage of `replica`, if the newest map is from that replica.
    fn own_lineage(&self, replica: &Node<MapMachine>) -> Option<Lineage> {
        self.latest
            .own()
            .and(replica.cluster_id())
            .map(Lineage::from)
    }

    /// Gives this host the lineage of `replica` whenever the newest map is from that replica. So
    /// the host never passes on a map of one cluster with the lineage of another cluster.
    async fn follow_lineage(
        &self,
        context: &HostContext,
        replica: &Node<MapMachine>,
    ) -> Result<(), Error> {
        let own = || self.own_lineage(replica);
        loop {
            context
                .map_where(Time::MAX, |_| {
                    own().is_some_and(|own| Some(own) != self.identity.lineage())
                })
                .await?;
            if let Some(lineage) = own() {
                self.identity.set_lineage(lineage);
            }
        }
    }

    /// Records this start in the map's log. Once the entry is applied, the local map is at least as
    /// new as any map that this host has acted on.
    async fn sync(
        &self,
        context: &Arc<HostContext>,
        replica: &Node<MapMachine>,
    ) -> Result<(), Error> {
        // If the voters have lost their disks and another host has the map, a layout would begin a
        // second, empty cluster.
        context
            .map_where(Time::MAX, |map| {
                map.epoch() > 0 || context.has_asked_hosts()
            })
            .await?;
        let entry = loop {
            let layout = self
                .layout
                .clone()
                .filter(|_| self.latest.get().epoch() == 0);
            if let Some(layout) = &layout
                && !upgrade::record_first_version(context, &layout.hosts).await?
            {
                sleep(&*context.clock, context.config.probe_timeout / 4).await;
                continue;
            }
            let change = match (layout, self.zones.clone()) {
                (Some(layout), Some(zones)) => Change::StartedInZones { layout, zones },
                (layout, _) => Change::Started(layout),
            };
            match replica.propose_internal(change).await {
                Ok((entry, outcome)) => break outcome.map(|()| entry)?,
                Err(quorate_consensus_api::Error::Stopped { .. }) => return Err(Error::Stopped),
                Err(_) => sleep(&*context.clock, context.config.probe_timeout / 4).await,
            }
        };
        if replica
            .read_internal(ReadLevel::AtLeast(entry), MapMachine::epoch)
            .await
            == Ok(0)
        {
            tracing::error!("all voters of the map have lost their disks; recover the map");
            return Ok(());
        }
        // The log never reaches a map that an empty host has fetched from another cluster.
        context
            .map_where(Time::MAX, |_| self.latest.own().is_some())
            .await?;
        if self
            .layout
            .as_ref()
            .is_some_and(|layout| !layout.fits(&self.latest.get()))
        {
            tracing::warn!(
                "the partitioning scheme of this host differs from the map's; the map's scheme is used"
            );
        }
        context.set_synced(self.generation);
        // The log that was replaced last stays, so that an operator can examine a recovery that was
        // a mistake.
        for old in self
            .later_generations()
            .into_iter()
            .filter(|old| *old < self.generation)
            .rev()
            .skip(1)
        {
            // The next start repeats a removal that fails.
            let _ = self.host.remove(log_of(old)).await;
        }
        Ok(())
    }
}

/// Takes a snapshot soon after each change of the map. A log does not record its commit index
/// promptly, so without a snapshot a host that restarts while the map has no leader might not find
/// the map.
async fn take_snapshots(context: &HostContext, replica: &Node<MapMachine>) -> Result<(), Error> {
    let latest = &context.latest;
    let state = || {
        (
            latest.get().epoch(),
            latest.version(),
            latest.service_version(),
        )
    };
    // The state at the last snapshot.
    let mut saved = (0, 0, 0);
    loop {
        context.map_where(Time::MAX, |_| state() != saved).await?;
        saved = state();
        // The replica's status reports a failed snapshot, and the next change repeats the attempt.
        let _ = replica.take_snapshot().await;
        sleep(&*context.clock, context.config.probe_timeout).await;
    }
}

/// Returns true if `group` names the log of a recovered map. Hosts serve the newest of these logs
/// as group 0.
pub const fn is_log_of_recovered_map(group: GroupId) -> bool {
    group.0 > LOG_BASE && group.0 - LOG_BASE <= Map::GENERATIONS_MAX
}

/// Returns the group number under which the host stores the log of `generation`.
const fn log_of(generation: u32) -> GroupId {
    if generation == 0 {
        MAP_GROUP
    } else {
        GroupId(LOG_BASE + generation)
    }
}
