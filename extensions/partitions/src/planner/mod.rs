//! The planner: a pure function from the map, a report and the options to the next actions.
//! `driver` runs it on the leader of the map.
//!
//! Each action lowers one of these quantities, and raises none of the earlier quantities. A cluster
//! without faults and writes therefore reaches a state in which the planner does nothing.
//!
//! 1. The number of dead hosts that are not draining.
//! 2. The bytes by which ranges exceed the size limit.
//! 3. The number of replicas on draining hosts.
//! 4. The number of pairs of a group's replicas that share a zone.
//! 5. The sum of the squares of the hosts' loads.
//! 6. The number of leaders on draining hosts.
//! 7. The sum of the squares of the hosts' leader counts.

mod cluster;
pub(crate) mod copies;
mod decision;
pub(crate) mod driver;
mod history;
mod leaders;
pub(crate) mod plan;
pub(crate) mod procedures;
mod replicas;
#[cfg(test)]
pub(crate) mod tests;

use std::cmp::Reverse;

use quorate_consensus_api::{GroupId, NodeId};

use self::cluster::Cluster;
use self::decision::{Action, Decisions, Wait};
use self::history::{History, Subject};
use self::replicas::{Draft, Scope};
use crate::config::PlannerConfig;
use crate::map::Map;
use crate::mutation::mutated;
use crate::report::{HostState, Report};

/// Returns the actions of one round. `report` describes `map`, and `history` has observed `report`.
fn decide(map: &Map, report: &Report, history: &History, config: &PlannerConfig) -> Decisions {
    let cluster = Cluster::new(map, report);
    let mut decisions = Decisions::default();
    if map.is_recovering() {
        decisions.wait(Wait::Recovery);
        return decisions;
    }
    replace_dead_hosts(&cluster, history, config, &mut decisions);
    if config.split_ranges {
        split_large_ranges(&cluster, history, config, &mut decisions);
    }
    if config.moves_replicas() {
        move_replicas(&cluster, config, &mut decisions);
    }
    if config.balance_leaders {
        leaders::balance(&cluster, history, config.transfers_max, &mut decisions);
    }
    decisions
}

/// Marks the hosts that have been unreachable for `replace_after` as draining. Later rounds move
/// their replicas.
fn replace_dead_hosts(
    cluster: &Cluster,
    history: &History,
    config: &PlannerConfig,
    decisions: &mut Decisions,
) {
    let Some(timeout) = config.replace_after else {
        return;
    };
    let map = cluster.map;
    // A host that has been replaced no longer counts as dead, even if no operator has removed it
    // yet.
    let is_replaced = |host| {
        map.is_draining(host)
            && !map
                .groups()
                .any(|(_, placement)| placement.has_replica_on(host))
    };
    let unreachable = map
        .hosts()
        .filter(|host| cluster.state(*host) == HostState::Unreachable);
    let dead: Vec<NodeId> = unreachable.filter(|host| !is_replaced(*host)).collect();
    let copies = map
        .groups()
        .map(|(_, placement)| placement.hosts().len())
        .max()
        .unwrap_or_default();
    let has_spare = map
        .hosts()
        .filter(|host| cluster.is_active_and_up(*host))
        .count()
        >= copies;
    let mut are_too_many = dead.len() > config.dead_hosts_max;
    are_too_many &= !mutated("planner/all-dead-hosts-replaced");
    for &host in dead.iter().filter(|host| !map.is_draining(**host)) {
        let mut remaining = timeout.saturating_sub(
            config
                .interval
                .saturating_mul(history.unreachable_rounds(host)),
        );
        if mutated("planner/host-replaced-at-once") {
            remaining = std::time::Duration::ZERO;
        }
        if are_too_many {
            decisions.wait(Wait::TooManyDead {
                dead: dead.len(),
                max: config.dead_hosts_max,
            });
        } else if !has_spare {
            decisions.wait(Wait::NoSpareHost(host));
        } else if remaining.is_zero() {
            decisions.act(Action::ReplaceHost(host));
        } else {
            decisions.wait(Wait::Timeout { host, remaining });
        }
    }
}

/// Splits the ranges above the size limit, the largest first.
fn split_large_ranges(
    cluster: &Cluster,
    history: &History,
    config: &PlannerConfig,
    decisions: &mut Decisions,
) {
    let partitions = cluster.map.partitions();
    let in_progress = partitions
        .iter()
        .filter(|partition| partition.split.is_some())
        .count();
    let ranges = partitions
        .iter()
        .filter(|partition| partition.span.range().is_some() && partition.split.is_none());
    let sizes =
        ranges.filter_map(|range| Some((Reverse(cluster.bytes(range.group)?), range.group)));
    let mut large: Vec<(Reverse<u64>, GroupId)> = sizes
        .filter(|(size, _)| size.0 > config.range_bytes_max)
        .collect();
    large.sort_unstable();
    let mut splits = in_progress;
    for (_, group) in large {
        let mut is_stable = cluster.is_stable(group);
        is_stable |= mutated("planner/unhealthy-range-split");
        if !is_stable {
            decisions.wait(Wait::SplitBlocked(group));
        } else if history.is_backing_off(Subject::Split(group)) {
            decisions.wait(Wait::Backoff(Subject::Split(group)));
        } else if partitions.len() + splits >= Map::PARTITIONS_MAX {
            return decisions.wait(Wait::PartitionsMax);
        } else if splits >= config.splits_max {
            return decisions.wait(Wait::Limit("splits_max"));
        } else {
            splits += 1;
            decisions.act(Action::Split(group));
        }
    }
}

/// Empties the draining hosts. With `balance_replicas`, also spreads replicas over zones and
/// balances the hosts.
fn move_replicas(cluster: &Cluster, config: &PlannerConfig, decisions: &mut Decisions) {
    let map = cluster.map;
    let mut in_progress = map
        .groups()
        .filter(|(_, placement)| !placement.is_settled())
        .count();
    if mutated("planner/moves-in-progress-ignored") {
        in_progress = 0;
    }
    let scope = Scope::Round {
        moves: config.moves_max.saturating_sub(in_progress),
    };
    let mut draft = Draft::new(cluster, scope, decisions);
    draft.drain();
    if !config.balance_replicas {
        return;
    }
    // A host that restarts must not cause moves, which its return would revert.
    if let Some(host) = map
        .hosts()
        .find(|host| !map.is_draining(*host) && cluster.state(*host) != HostState::Up)
    {
        return decisions.wait(Wait::HostNotUp(host));
    }
    draft.spread();
    match cluster.partition_without_size() {
        Some(group) => decisions.wait(Wait::SizeUnknown(group)),
        None => draft.balance(),
    }
}
