//! The task that runs the planner on the leader of the map, once per `interval`, and executes its
//! actions.
//!
//! The driver has no essential state. The map records each split, move and replacement before it
//! begins, so the next leader of the map finds the work in progress there, and counts it towards
//! the rate limits.

use std::sync::Arc;

use futures::future::join_all;
use quorate_consensus_api::Time;
use quorate_node::HealthCheckGuard;

use crate::context::HostContext;
use crate::error::Error;
use crate::map::Map;
use crate::map::change::Change;
use crate::map_group::MAP_GROUP;
use crate::planner::decide;
use crate::planner::decision::{Action, Decisions};
use crate::planner::history::{History, Subject};
use crate::planner::procedures::{ChooseSplitKey, balance_leader};
use crate::report::{ApplyLag, Report, collect};
use crate::room::CheckRoom;
use crate::router::Router;
use crate::statistics::PlannerReport;
use crate::timer::sleep_until;

/// Maximum number of actions that a [`PlannerReport`] lists.
const ACTIONS_SHOWN_MAX: usize = 16;

/// Runs a round in each interval in which this host leads the map, and at the end of a recovery.
/// In every interval, also checks whether this host's state machines keep up.
pub(crate) async fn run(router: Arc<Router>) {
    let context = &*router.context;
    let config = &router.context.config.planner;
    let mut driver = None;
    let mut apply_lag = ApplyLag::default();
    let mut round_at = context.after(config.interval);
    loop {
        if has_recovery_ended(context, round_at).await {
            // The last report describes groups that the recovery has replaced.
            driver = None;
        } else {
            sleep_until(&*context.clock, round_at).await;
        }
        round_at = context.after(config.interval);
        apply_lag.check(context);
        if context.leads(MAP_GROUP) {
            let new = || Driver {
                history: History::default(),
                status: PlannerReport::new(context.id),
                health_check: None,
            };
            driver.get_or_insert_with(new).run_round(&router).await;
        } else {
            driver = None;
        }
        *context.statistics.planner() = driver.as_ref().map(|driver| driver.status.clone());
    }
}

/// Returns true as soon as a recovery ends, and false at `deadline` or when the partitions stop.
async fn has_recovery_ended(context: &HostContext, deadline: Time) -> bool {
    let Ok(Some(_)) = context.map_where(deadline, Map::is_recovering).await else {
        return false;
    };
    let ended = context
        .map_where(deadline, |map| !map.is_recovering())
        .await;
    matches!(ended, Ok(Some(_)))
}

/// The state of the planner during one leadership of the map.
struct Driver {
    history: History,
    status: PlannerReport,
    /// Adds the problems of the last report to the health checks of the map's group.
    health_check: Option<HealthCheckGuard>,
}

impl Driver {
    async fn run_round(&mut self, router: &Router) {
        let context = &*router.context;
        let mut config = context.config.planner.clone();
        // Without leadership, there is nothing to transfer.
        config.balance_leaders &= !context.map_replica().status().is_leaderless();
        let Ok((map, report)) = collect(router, config.needs_sizes()).await else {
            return;
        };
        self.history.observe(&report);
        let problems = Some(report.problems()).filter(|problems| !problems.is_empty());
        self.health_check = problems.map(|problems| {
            context
                .map_replica()
                .add_health_check(move |findings| findings.conditions.extend(problems.clone()))
        });
        let Decisions {
            mut actions, waits, ..
        } = decide(&map, &report, &self.history, &config);
        self.status.waits = waits.iter().map(ToString::to_string).collect();
        // A deposed leader, or a leader with a stale map, must not act. An idle round omits the
        // read, which would wake the map's group.
        if !actions.is_empty() {
            let is_current = context
                .current_map()
                .await
                .is_ok_and(|current| current.epoch() == map.epoch());
            if !is_current || !context.leads(MAP_GROUP) {
                self.status
                    .waits
                    .push("the map has changed during the round, which is repeated".to_owned());
                actions.clear();
            }
        }
        self.status.actions = actions
            .iter()
            .take(ACTIONS_SHOWN_MAX)
            .map(ToString::to_string)
            .collect();
        if actions.len() > ACTIONS_SHOWN_MAX {
            self.status.actions.push(format!(
                "{} more actions",
                actions.len() - ACTIONS_SHOWN_MAX
            ));
        }
        let outcomes = join_all(
            actions
                .iter()
                .map(|action| execute(router, &map, &report, *action)),
        )
        .await;
        for (action, outcome) in actions.into_iter().zip(outcomes) {
            self.record(action, outcome);
        }
    }

    /// Logs the outcome of an action, and adds it to the history and the status.
    fn record(&mut self, action: Action, outcome: Result<(), Error>) {
        let host = self.status.host.0;
        let Self {
            history, status, ..
        } = self;
        if let Action::Transfer(transfer) = action {
            history.record_transfer(transfer);
        }
        if let Err(error) = outcome {
            if let Action::Split(group) = action {
                history.back_off(Subject::Split(group));
            }
            tracing::debug!(
                host,
                "the planner's action \"{action}\" has failed: {error}"
            );
            status.last_error = Some(format!("\"{action}\" has failed: {error}"));
            return;
        }
        match action {
            Action::ReplaceHost(_) => tracing::warn!(host, "{action}"),
            Action::Split(_) | Action::Move(_) => tracing::info!(host, "{action}"),
            Action::Transfer(_) => tracing::debug!(host, "{action}"),
        }
        match action {
            Action::ReplaceHost(_) => status.replacements += 1,
            Action::Split(_) => status.splits += 1,
            Action::Move(_) => status.moves += 1,
            Action::Transfer(_) => status.transfers += 1,
        }
    }
}

/// Completes a transfer, or records another action in the map, where the reconcilers find it.
async fn execute(router: &Router, map: &Map, report: &Report, action: Action) -> Result<(), Error> {
    let context = &*router.context;
    match action {
        Action::ReplaceHost(host) => context.change(Change::Drain(host)).await,
        Action::Move(step) => context.change(Change::Move(vec![step])).await,
        Action::Transfer(transfer) => balance_leader(router, transfer.group, transfer.to).await,
        Action::Split(group) => {
            let leader = report
                .groups()
                .find(|reported| reported.id == group)
                .and_then(|group| group.leader);
            let leader = leader.ok_or_else(|| Error::unavailable("the group has no leader"))?;
            // The reconciler would abandon the split, which starts no backoff.
            CheckRoom::CopyOf(group).on_hosts_of(router, group).await?;
            let deadline = context.after(context.config.request_deadline);
            let at = router.call(leader, ChooseSplitKey(group), deadline).await?;
            let no_key = || Error::refused("the state machine names no split key inside the range");
            let range = map.partition_in(group).map(|partition| &partition.span);
            let at = at
                .filter(|at| range.is_some_and(|range| range.cut(at).is_some()))
                .ok_or_else(no_key)?;
            let latest = context.latest.get();
            let placement = map.placement(group);
            if latest.placement(group) != placement
                || latest.partition_in(group) != map.partition_in(group)
            {
                return Err(Error::unavailable(
                    "another split or move has begun in the group",
                ));
            }
            let initial_members = placement.map_or_default(|placement| placement.hosts().to_vec());
            context
                .change(Change::Split {
                    at,
                    initial_members,
                })
                .await
        }
    }
}
