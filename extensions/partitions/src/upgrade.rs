//! The version of the service's state machine for the whole cluster.
//!
//! Each group agrees on its version in its own log. With `manual_finalize`, a host allows its
//! replicas only the cluster's version, so no group passes that version, and a new group begins at
//! that version. A finalization is a single entry in the map's log. Each host that applies the entry
//! allows the new version, so the groups follow without the operator.
//!
//! A version on which any group has agreed counts as finalized too, because a map from release
//! 0.1.3, a map that was recovered, and a map of hosts without `manual_finalize` lack the record.

use std::future::ready;
use std::sync::{Arc, Weak};

use futures::future::join_all;
use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{GroupId, Incompatibility, NodeId, StopCause, Time};
use quorate_lock::lock;
use quorate_node::Host;
use quorate_node::internal::{HostInternals, NodeInternals};
use serde::{Deserialize, Serialize};

use crate::context::HostContext;
use crate::erased::ShardHandle;
use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::placement::Stage;
use crate::map_group::MAP_GROUP;
use crate::map_replica::HealthCheck;
use crate::mutation::mutated;
use crate::replica_manager::Shards;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::service_versions::Pin;

/// Interval between the checks of a host whose replicas all have the cluster's version, in multiples
/// of `probe_timeout`.
const IDLE_TIMEOUTS: u32 = 10;

/// Returns the cluster's version, as far as the map and this host's replicas show it.
pub(crate) fn agreed(context: &HostContext) -> u32 {
    let mut highest = context.latest.service_version();
    for replica in context.all_replicas() {
        let upgrade = replica.upgrade();
        if context.versions.program.set(upgrade.own.machine).is_ok() {
            context.latest.wake();
        }
        highest = highest.max(upgrade.agreed.machine);
    }
    let mut limits = lock(&context.versions.limits);
    limits.cluster = limits.cluster.max(highest);
    limits.cluster
}

/// Returns the highest version on which this host's replica of `group` may agree, or `None` if it
/// needs no finalization.
pub(crate) fn allowed_in(context: &HostContext, group: GroupId) -> Option<u32> {
    if !context.versions.is_manual {
        return None;
    }
    let mut limits = lock(&context.versions.limits);
    limits.cluster = limits.cluster.max(context.latest.service_version());
    let pins = limits.pins.iter();
    let pinned = pins.filter(|(to, pin)| [**to, pin.source].contains(&group));
    let pinned = pinned.map(|(_, pin)| pin.version).min();
    Some(pinned.unwrap_or(limits.cluster))
}

/// Returns `version`, or the cluster's version if `version` still waits for its finalization.
pub(crate) fn of_new_data(context: &HostContext, version: u32) -> u32 {
    if context.versions.is_manual {
        version.min(agreed(context))
    } else {
        version
    }
}

/// Returns the version in which this host, which runs `program`, sends the pages of `source` to the
/// group `to`. Its replicas of both groups agree on no later version until `to` has opened.
pub(crate) async fn pin(
    context: &HostContext,
    source: GroupId,
    to: GroupId,
    program: u32,
) -> Result<u32, Error> {
    if of_new_data(context, program) < program {
        // Before a restart, this host may have allowed a version that its log has not reached again.
        context.current_map().await?;
    }
    let version = of_new_data(context, program);
    let mut limits = lock(&context.versions.limits);
    // The cluster's version may have risen before the lock was taken.
    let version = version.max(limits.cluster).min(program);
    if mutated("upgrade/transfer-not-pinned") {
        return Ok(version);
    }
    if version < program {
        limits.pins.entry(to).or_insert(Pin { source, version });
    }
    Ok(limits.pins.get(&to).map_or(version, |pin| pin.version))
}

/// Records the lowest version of the responding initial `hosts` as that of a new cluster, before the
/// cluster has any group. Returns false if the call must be repeated.
pub(crate) async fn record_first_version(
    context: &Arc<HostContext>,
    hosts: &[NodeId],
) -> Result<bool, Error> {
    if !context.versions.is_manual {
        return Ok(true);
    }
    let own = program_version(context).await?;
    if own == 0 {
        return Ok(true);
    }
    // The voters of the map have all started once it can be read.
    if context.current_map().await.is_err() {
        return Ok(false);
    }
    let router = Router::new(context.clone());
    let deadline = context.after(context.config.probe_timeout * IDLE_TIMEOUTS);
    let calls = hosts
        .iter()
        .map(|host| router.call(*host, RunningVersion, deadline));
    let versions = join_all(calls).await.into_iter().flatten();
    let lowest = versions.fold(own, u32::min);
    Ok(context.change(Change::BeginAt(lowest)).await.is_ok())
}

/// Returns the version that this host runs, once it is known.
async fn program_version(context: &HostContext) -> Result<u32, Error> {
    let program = &context.versions.program;
    context
        .map_where(Time::MAX, |_| program.get().is_some())
        .await?;
    program.get().copied().ok_or(Error::Stopped)
}

/// Stops `host` if its program is too old for a group in which it votes, or has changed a type of
/// that group. `cause` has stopped its replica of `group`, or has kept that replica from starting.
///
/// A replica that is still joining stops alone. Without `manual_finalize`, a move may bring a group
/// that is upgraded already, while the host's other groups still need the host.
pub(crate) fn stop_if_incompatible(
    context: &HostContext,
    host: &Host<(), ()>,
    group: GroupId,
    cause: &StopCause,
) {
    let map = context.latest.get();
    if let StopCause::Incompatible(cause) = cause
        && let Incompatibility::OldStateMachine { .. } | Incompatibility::ChangedType { .. } =
            **cause
        && map
            .placement(group)
            .is_some_and(|it| it.is_settled_on(context.id))
    {
        stop(host, Incompatibility::clone(cause));
    }
}

fn stop(host: &Host<(), ()>, cause: Incompatibility) {
    if host.status().stopped.is_none() {
        tracing::error!("the host stops: {cause}");
        host.fail(cause.into());
    }
}

/// Lets this host's replicas follow the cluster's version, and stops the host if its program is
/// older. Also puts the service's versions into the health checks of the map's group.
pub(crate) fn follow(
    context: Arc<HostContext>,
    host: Host<(), ()>,
    shards: Arc<dyn Shards>,
) -> impl Future<Output = Result<(), Error>> {
    let health_check = report_versions(Arc::downgrade(&context));
    context.map_replica_mut().add_health_check(&health_check);
    async move {
        let _health_check = health_check;
        let versions = &context.versions;
        if !versions.is_manual {
            // The first replica tells the version, and saves the opening of a temporary database.
            let has_no_replica = |map: &Map| {
                let mut groups = map.groups().filter(|(group, _)| *group != MAP_GROUP);
                map.epoch() > 0 && !groups.any(|(_, it)| it.has_replica_on(context.id))
            };
            let deadline = context.after(context.config.probe_timeout * IDLE_TIMEOUTS);
            context.map_where(deadline, has_no_replica).await?;
        }
        loop {
            let recorded = context.latest.service_version();
            let cluster = agreed(&context);
            if versions.program.get().is_none() {
                match shards.program_version(context.map_replica().erased()).await {
                    Ok(version) => _ = versions.program.set(version),
                    Err(failure) => tracing::warn!("a new database cannot be opened: {failure}"),
                }
                context.latest.wake();
            }
            check_program(&context, &host, recorded);
            let is_pending = allow_version(&context, cluster);
            if versions.is_manual && cluster > recorded {
                record_agreed(&context, cluster).await;
            }
            // After a start, the replicas show their versions only once they have read their logs.
            let is_starting = versions.is_manual && !context.is_synced();
            let interval = if is_pending || is_starting {
                context.config.probe_timeout
            } else {
                context.config.probe_timeout * IDLE_TIMEOUTS
            };
            let has_changed = |_: &_| context.latest.service_version() != recorded;
            context
                .map_where(context.after(interval), has_changed)
                .await?;
        }
    }
}

/// Returns the check that makes a health report show the versions of the service.
fn report_versions(context: Weak<HostContext>) -> Arc<HealthCheck> {
    Arc::new(move |findings: &mut Findings| {
        if let Some(context) = context.upgrade() {
            let agreed = agreed(&context);
            let runs = context.versions.program.get().copied();
            findings.service_versions = Some((runs.unwrap_or(agreed), agreed));
        }
    })
}

/// Stops `host` if its program is too old. `recorded` is the version in the map.
fn check_program(context: &HostContext, host: &Host<(), ()>, recorded: u32) {
    if let Some(&own) = context.versions.program.get()
        && own < recorded
    {
        let cause = Incompatibility::OldStateMachine {
            agreed: recorded,
            own,
            recorded_in: "the map".to_owned(),
        };
        stop(host, cause);
    }
    for replica in context.all_replicas() {
        if let Some(cause) = replica.status().stopped {
            stop_if_incompatible(context, host, replica.group(), &cause);
        }
    }
}

/// Records `version`, on which a group has agreed, for the hosts that have no such group. The record
/// stops all older hosts, so it waits until there is none. A recovery cannot wait for lost hosts.
async fn record_agreed(context: &HostContext, version: u32) {
    if !context.is_synced() || !context.latest.can_skip_indexes() {
        return;
    }
    let health = context.map_replica().health().await;
    let mut reports = health.members.iter().filter_map(|member| member.report());
    let may_record = health.can_finalize(version).is_ok()
        || context.latest.get().is_recovering() && reports.all(|it| it.machine_version >= version);
    if may_record {
        // The next round repeats a change that fails.
        let _ = context.change(Change::Finalize(version)).await;
    }
}

/// Raises the limit of each replica that is below the version `cluster`. Returns true if there is
/// such a replica, or a pin.
fn allow_version(context: &HostContext, cluster: u32) -> bool {
    let map = context.latest.get();
    let mut limits = lock(&context.versions.limits);
    limits
        .pins
        .retain(|to, _| map.stage(*to) == Some(Stage::Opening));
    let mut is_pending = !limits.pins.is_empty();
    drop(limits);
    for replica in replicas_below(context, cluster) {
        if let Some(version) = allowed_in(context, replica.group()) {
            replica.allow_version(version);
            is_pending = true;
        }
    }
    is_pending
}

/// Returns this host's replicas that have not applied the agreement on `version`.
fn replicas_below(context: &HostContext, version: u32) -> impl Iterator<Item = ShardHandle> {
    let replicas = context.all_replicas().into_iter();
    replicas.filter(move |replica| replica.upgrade().agreed.machine < version)
}

/// The request for a group whose replica on the host has not reached this version.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindGroupBelow(pub(crate) u32);

impl Procedure for FindGroupBelow {
    const ID: u16 = 45;

    type Output = Option<GroupId>;

    fn serve(self, router: &Router) -> impl Future<Output = Result<Self::Output, Error>> + Send {
        let replica = replicas_below(&router.context, self.0).next();
        ready(Ok(replica.map(|replica| replica.group())))
    }
}

/// The request for the version of the state machine that a host runs. The host needs no replica.
#[derive(Serialize, Deserialize)]
pub(crate) struct RunningVersion;

impl Procedure for RunningVersion {
    const ID: u16 = 46;

    type Output = u32;

    async fn serve(self, router: &Router) -> Result<u32, Error> {
        program_version(&router.context).await
    }
}
