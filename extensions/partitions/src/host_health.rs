//! The faults of one host's partitions, for the probes and the life cycle of a program.

use std::sync::Arc;

use quorate_consensus_api::{StopCause, Time};
use quorate_lock::ignore_poison;

use crate::handle::Partitions;
use crate::map_replica::HealthCheck;
use crate::partition::Partition;

/// Adds `check` to the health checks of the host's replica of the map, until the last clone of
/// `check` is dropped. The check outlives a recovery of the map.
pub fn add_health_check<S: Partition>(partitions: &Partitions<S>, check: &Arc<HealthCheck>) {
    let mut replica = partitions.context().map_replica_mut();
    replica.add_health_check(check);
}

/// Returns the fault of a replica that this host should run and does not, if there is any.
pub fn replica_fault<S: Partition>(partitions: &Partitions<S>) -> Option<String> {
    let context = partitions.context();
    if let Some((group, cause)) = context.start_failures(0).and_then(|mut it| it.pop_first()) {
        return Some(format!(
            "the replica of group {group} cannot be started or removed: {cause}"
        ));
    }
    let replicas = ignore_poison(context.replicas.read()).clone();
    replicas.iter().find_map(|(group, replica)| {
        let cause = replica.status().stopped?;
        Some(format!("the replica of group {group} has stopped: {cause}"))
    })
}

/// Waits until the partitions have stopped. Returns the cause if the replica of the map has it.
pub async fn stopped<S: Partition>(partitions: &Partitions<S>) -> Option<StopCause> {
    let context = partitions.context();
    let _ = context.map_where(Time::MAX, |_| false).await;
    context.map_replica().status().stopped
}
