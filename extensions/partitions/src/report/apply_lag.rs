//! [`ApplyLag`]: reports the replicas of this host whose state machines are behind.
//!
//! A partition's group runs no periodic health checks, so that it can quiesce. Instead, each host
//! reads the published status of its replicas, which wakes no group. The host adds the result to
//! its own health report in the group of the map.

use std::collections::BTreeMap;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{GroupId, Index, Time};
use quorate_lock::ignore_poison;
use quorate_node::HealthCheckGuard;

use crate::context::HostContext;

/// The unapplied entries of a host's replicas.
#[derive(Default)]
pub(crate) struct ApplyLag {
    /// For each replica that is behind: a commit index that it has not applied, and the time since
    /// which that index is known.
    unapplied: BTreeMap<GroupId, (Index, Time)>,
    health_check: Option<HealthCheckGuard>,
}

impl ApplyLag {
    /// Checks all replicas. A replica lags if it has not applied an entry that it had committed
    /// `request_deadline` ago.
    pub(crate) fn check(&mut self, context: &HostContext) {
        let now = context.clock.now();
        let replicas = ignore_poison(context.replicas.read()).clone();
        let unapplied = replicas.into_iter().filter_map(|(group, replica)| {
            let status = replica.status();
            let earlier = self.unapplied.get(&group).copied();
            let (index, since) = earlier
                .filter(|(index, _)| status.applied < *index)
                .unwrap_or((status.commit, now));
            let is_behind = status.applied < index && status.stopped.is_none();
            is_behind.then_some((group, (index, since)))
        });
        self.unapplied = unapplied.collect();
        let lagging: Vec<GroupId> = self
            .unapplied
            .iter()
            .filter(|(_, (_, since))| now.since(*since) >= context.config.request_deadline)
            .map(|(group, _)| *group)
            .collect();
        self.health_check = condition(&lagging).map(|condition| {
            context
                .map_replica()
                .add_health_check(move |findings| findings.conditions.push(condition.clone()))
        });
    }
}

/// Returns the condition of a host whose replicas of the `lagging` groups are behind.
fn condition(lagging: &[GroupId]) -> Option<Condition> {
    let cause = match lagging {
        [] => return None,
        [only] => format!("the state machine of 1 partition (group {only}) is behind"),
        [first, ..] => format!(
            "the state machines of {} partitions (such as group {first}) are behind",
            lagging.len()
        ),
    };
    let remedy = "reduce the load, or find out why this host applies entries slowly";
    Some(Condition::warning(ProblemKind::ApplyLag, cause, remedy).subject("partitions"))
}
