//! The planning and the execution of a recovery, on the operator's host.

use futures::{StreamExt, stream};
use quorate_consensus_api::{Index, NodeId};
use quorate_retry::RetrySafety;

use crate::error::Error;
use crate::gossip::fetch_map;
use crate::map::change::Change;
use crate::map::placement::Stage;
use crate::map::recovery::RecoveryStep;
use crate::map::{Map, MapEntry};
use crate::map_group::MAP_GROUP;
use crate::mutation::mutated;
use crate::recovery::analysis::{self, SurvivingKeys};
use crate::recovery::plan::RecoveryPlan;
use crate::recovery::procedures::{BootstrapMap, CopyKeys};
use crate::recovery::survey::{ReplicaInventory, newest_map};
use crate::router::Router;
use crate::shard::transfer::ShardStep;
use crate::timer::{cancel_on, sleep};

/// Maximum number of changes of the map in flight.
const CHANGES_MAX: usize = 64;

/// A plan, with the steps that begin its execution.
pub(crate) struct Preparation {
    pub(crate) plan: RecoveryPlan,
    /// The first map of a new generation and the host that bootstraps it, if the map is rebuilt.
    first_map: Option<(NodeId, Map)>,
    /// The steps that freeze the groups without a quorum.
    freezes: Vec<RecoveryStep>,
}

/// Takes an inventory of the live hosts, and plans the recovery. Changes nothing.
pub(crate) async fn prepare(router: &Router, lost: &[NodeId]) -> Result<Preparation, Error> {
    let context = &*router.context;
    let map = newest_map(router, lost).await?;
    let inventory = ReplicaInventory::take(router, &map, lost, false).await?;
    let is_map_lost = map
        .placement(MAP_GROUP)
        .is_some_and(|placement| inventory.is_lost(MAP_GROUP, placement));
    // The steps of a recovery need the agreement of all members of group 0 on a version, which a
    // lost host can no longer give.
    let blocks_agreement = !context.latest.has_recovery_steps()
        && !lost.is_empty()
        && !analysis::freezes(&map, &inventory)?.is_empty();
    let mut first_map = None;
    if is_map_lost || (blocks_agreement && map.generation() == 0) {
        inventory.check_readable(MAP_GROUP)?;
        let members = context.map_replica().status().membership;
        first_map =
            Some(map.next_generation(&inventory.live, &inventory.all_holders(), &members)?);
    }
    let plan = analysis::plan(&map, first_map.as_ref(), &inventory, lost)?;
    let freezes = analysis::freezes(first_map.as_ref().unwrap_or(&map), &inventory)?;
    Ok(Preparation {
        plan,
        first_map: inventory.live.first().copied().zip(first_map),
        freezes,
    })
}

/// Executes a recovery, unless it would lose more than `accepted` announces.
pub(crate) async fn execute(router: &Router, accepted: &RecoveryPlan) -> Result<(), Error> {
    let Preparation {
        plan,
        first_map,
        freezes,
    } = prepare(router, &accepted.lost).await?;
    if let Some(loss) = accepted.unannounced_loss(&plan) {
        return Err(Error::refused(format!(
            "{loss}, which the plan does not announce; plan again"
        )));
    }
    if plan.is_empty() {
        return Ok(());
    }
    tracing::warn!("an unsafe recovery begins: {plan}");
    let recovery = Recovery {
        router,
        plan: accepted,
    };
    recovery.run(first_map, freezes).await.map_err(|error| {
        let reason = match error {
            Error::Refused { reason }
            | Error::Unavailable { reason }
            | Error::Unfinished { reason } => reason,
            other => other.to_string(),
        };
        Error::unknown(format!(
            "the recovery was interrupted: {reason}; plan and run it again"
        ))
    })
}

/// A recovery in progress.
struct Recovery<'a> {
    router: &'a Router,
    /// The plan that the operator has accepted.
    plan: &'a RecoveryPlan,
}

impl Recovery<'_> {
    async fn run(
        &self,
        first_map: Option<(NodeId, Map)>,
        freezes: Vec<RecoveryStep>,
    ) -> Result<(), Error> {
        let context = &*self.router.context;
        let mut attempts = context.attempts(RetrySafety::Idempotent);
        if let Some((host, map)) = first_map {
            let generation = map.generation();
            self.router
                .call(
                    host,
                    BootstrapMap(map),
                    context.after(context.config.request_deadline * 2),
                )
                .await?;
            // The gossip would bring the new generation to this host only after a while.
            while context.latest.get().generation() < generation {
                fetch_map(context, host, Map::first_epoch_of(generation) - 1).await;
                let outcome = if context.latest.get().generation() >= generation {
                    Ok(())
                } else {
                    Err(Error::unavailable(format!("host {host} does not respond")))
                };
                attempts.succeeded_or_wait(outcome).await?;
            }
        }
        while !attempts
            .succeeded_or_wait(self.freeze(&freezes).await)
            .await?
        {}
        while !attempts.succeeded_or_wait(self.rebuild().await).await? {}
        // The inventory waits until each live host has the final map. A host that misses it gets it
        // from the map's log.
        let _ = ReplicaInventory::take(self.router, &context.latest.get(), &self.plan.lost, false)
            .await;
        tracing::warn!("the unsafe recovery is complete");
        Ok(())
    }

    /// Marks the map as recovering, and freezes the groups without a quorum.
    async fn freeze(&self, freezes: &[RecoveryStep]) -> Result<(), Error> {
        let context = &*self.router.context;
        if !context.is_synced() {
            // The inventory passes the map to all hosts, which then join its generation.
            ReplicaInventory::take(self.router, &context.latest.get(), &self.plan.lost, false)
                .await?;
            return Err(Error::unavailable(format!(
                "host {} has not synced the map",
                context.id
            )));
        }
        self.change(vec![RecoveryStep::Begin]).await?;
        self.change(freezes.to_vec()).await
    }

    /// Proposes all `steps` to the map concurrently, and returns the first error once all have
    /// ended.
    async fn change(&self, steps: Vec<RecoveryStep>) -> Result<(), Error> {
        let changes =
            stream::iter(steps).map(|step| self.router.context.change(Change::Recovery(step)));
        changes
            .buffer_unordered(CHANGES_MAX)
            .collect::<Vec<_>>()
            .await
            .into_iter()
            .collect()
    }

    /// Takes the steps that follow from a new inventory. Returns `Ok` once the recovery has ended.
    async fn rebuild(&self) -> Result<(), Error> {
        let context = &*self.router.context;
        let map = context.current_map().await?;
        if !map.is_recovering() {
            return Ok(());
        }
        let inventory = ReplicaInventory::take(self.router, &map, &self.plan.lost, true).await?;
        check_is_current(&map, &inventory)?;
        let surviving = SurvivingKeys::of(&map, &inventory);
        let replacements = analysis::replacements(&surviving, &inventory.live);
        if !replacements.is_empty() {
            self.change(replacements).await?;
            return Err(Error::unavailable("new groups are being bootstrapped"));
        }
        for (group, to) in surviving.unreleased().collect::<Vec<_>>() {
            self.router
                .send_step(group, &ShardStep::Release(to))
                .await?;
        }
        let is_closed = |partition: &&MapEntry| map.stage(partition.group) != Some(Stage::Serving);
        let fills: Vec<_> = map
            .partitions()
            .iter()
            .filter(is_closed)
            .map(|partition| self.fill(&surviving, partition))
            .collect();
        if fills.is_empty() {
            return self.change(vec![RecoveryStep::End]).await;
        }
        let outcomes: Vec<_> = stream::iter(fills)
            .buffer_unordered(context.config.changes_max)
            .collect()
            .await;
        outcomes.into_iter().collect::<Result<(), _>>()?;
        Err(Error::unavailable(
            "the rebuilt partitions are being checked",
        ))
    }

    /// Takes the next step towards opening `partition`.
    async fn fill(&self, surviving: &SurvivingKeys<'_>, partition: &MapEntry) -> Result<(), Error> {
        let context = &*self.router.context;
        let MapEntry { span, group, .. } = partition;
        if context.latest.get().stage(*group) != Some(Stage::Opening) {
            return Err(Error::unavailable(format!(
                "group {group} is being bootstrapped"
            )));
        }
        let source = surviving.source(span);
        let mut is_served = source.is_some_and(|held| {
            held.sealed_for.is_none() && !surviving.is_frozen(held.replica.group)
        });
        is_served &= !mutated("recovery/served-keys-copied");
        match source {
            _ if surviving.has_opened(partition) => {}
            // A group that still serves the keys must give them up first.
            Some(source) if is_served => {
                let seal = ShardStep::Seal {
                    at: span.bounds().start,
                    to: *group,
                };
                // A refusal ends once the group has released an earlier half.
                let sealed = self.router.send_step(source.replica.group, &seal).await;
                return sealed
                    .map(drop)
                    .map_err(|error| Error::unavailable(error.to_string()));
            }
            Some(source) => {
                self.copy(
                    source.replica.host,
                    CopyKeys {
                        from: source.replica.group,
                        span: span.clone(),
                        to: *group,
                    },
                )
                .await?;
            }
            None if self.plan.gives_up(span) => {
                if context.latest.can_skip_indexes() {
                    self.router
                        .send_step(*group, &ShardStep::SkipIndexes(Index::ZERO))
                        .await?;
                }
                _ = self
                    .router
                    .send_step(*group, &ShardStep::Open(span.clone()))
                    .await?;
            }
            None => {
                return Err(Error::refused(format!(
                    "the keys {span} have no survivor, which the plan does not announce"
                )));
            }
        }
        context.change(Change::Opened(*group)).await
    }

    /// Executes `request` on `host`, for as long as the host responds to probes.
    async fn copy(&self, host: NodeId, request: CopyKeys) -> Result<(), Error> {
        let context = &*self.router.context;
        let silence = async {
            while context.presence_at(host, MAP_GROUP).await.is_some() {
                sleep(&*context.clock, context.config.probe_timeout).await;
            }
        };
        let copy = self
            .router
            .call(host, request, context.after(context.config.change_deadline));
        cancel_on(silence, copy)
            .await
            .unwrap_or_else(|| Err(Error::unavailable(format!("host {host} does not respond"))))
    }
}

/// Fails unless the inventory shows the final keys of each frozen group, and the current keys of
/// each other group.
fn check_is_current(map: &Map, inventory: &ReplicaInventory) -> Result<(), Error> {
    for (group, placement) in map.groups().filter(|(group, _)| *group != MAP_GROUP) {
        let is_current = |host| {
            inventory
                .states(group)
                .any(|(other, state)| other == host && state.is_current)
        };
        let missing = match placement.stage {
            Stage::Bootstrapping => None,
            Stage::Frozen => {
                inventory.check_readable(group)?;
                placement
                    .survivors()
                    .find(|host| !is_current(*host))
                    .map(|host| format!("no replica on host {host}"))
            }
            _ => (!inventory.live.iter().copied().any(is_current)).then(|| "no leader".to_owned()),
        };
        if let Some(missing) = missing {
            return Err(Error::unavailable(format!("group {group} has {missing}")));
        }
    }
    Ok(())
}
