//! [`Plan`]: all replica moves that the planner would make, for an operator to review and run.

use std::collections::BTreeMap;
use std::fmt;

use quorate_consensus_api::NodeId;
use serde::{Deserialize, Serialize};

use crate::map::Map;
use crate::map::plan::Move;
use crate::map_group::MAP_GROUP;
use crate::planner::cluster::Cluster;
use crate::planner::decision::{Decisions, Wait};
use crate::planner::replicas::{Draft, Scope};
use crate::report::{HostState, Report};

/// A rebalancing plan. Its moves empty the draining hosts, spread the replicas of each group over
/// the zones, and balance the hosts by the sizes of their replicas. Without zones and sizes, the
/// replica counts of the hosts then differ by at most one.
///
/// `Display` prints the plan for an operator. Nothing happens until it is
/// [run](crate::Partitions::run).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Plan {
    moves: Vec<Move>,
    /// Number of partition replicas on each host, before and after the moves.
    counts: BTreeMap<NodeId, (usize, usize)>,
    /// The reasons for omitted moves.
    waits: Vec<String>,
}

impl Plan {
    /// Computes the plan for `map` alone: all hosts count as up, and no zone or size is known.
    /// [`Partitions::plan`](crate::Partitions::plan) also uses a report. Moves in progress count as
    /// complete; groups that are still bootstrapping are not moved.
    pub fn of(map: &Map) -> Self {
        Self::for_cluster(&Cluster::of(map))
    }

    pub(crate) fn with_report(map: &Map, report: &Report) -> Self {
        Self::for_cluster(&Cluster::new(map, report))
    }

    fn for_cluster(cluster: &Cluster) -> Self {
        let map = cluster.map;
        let mut decisions = Decisions::default();
        let excluded = map
            .hosts()
            .find(|host| !map.is_draining(*host) && cluster.state(*host) == HostState::Unreachable);
        if let Some(host) = excluded {
            decisions.wait(Wait::HostExcluded(host));
        }
        let mut draft = Draft::new(cluster, Scope::Complete, &mut decisions);
        draft.drain();
        draft.spread();
        draft.balance();
        let mut moves = Vec::new();
        let mut counts: BTreeMap<NodeId, (usize, usize)> =
            map.hosts().map(|host| (host, (0, 0))).collect();
        // Derive the moves from the difference, so that a replica that the draft moved twice is
        // moved once.
        for ((group, placement), after) in map.groups().zip(draft.hosts.into_values()) {
            let before = placement.hosts();
            let sources = before.iter().copied().filter(|host| !after.contains(host));
            let targets = after.iter().copied().filter(|host| !before.contains(host));
            moves.extend(
                sources
                    .zip(targets)
                    .map(|(from, to)| Move { group, from, to }),
            );
            if group != MAP_GROUP {
                for host in before {
                    let (count_before, _) = counts.entry(*host).or_default();
                    *count_before += 1;
                }
                for host in &after {
                    let (_, count_after) = counts.entry(*host).or_default();
                    *count_after += 1;
                }
            }
        }
        Self {
            moves,
            counts,
            waits: decisions.waits.iter().map(Wait::to_string).collect(),
        }
    }

    /// Returns the moves, sorted by group. Empty if the hosts are balanced.
    pub fn moves(&self) -> &[Move] {
        &self.moves
    }
}

/// Formats a line for each move. A precision, as in `{plan:.50}`, limits the number of these lines.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.waits
            .iter()
            .try_for_each(|wait| writeln!(f, "{wait}"))?;
        if self.moves.is_empty() {
            return f.write_str(if self.waits.is_empty() {
                "nothing has to move"
            } else {
                "nothing else has to move"
            });
        }
        let shown = f.precision().unwrap_or(usize::MAX);
        self.moves
            .iter()
            .take(shown)
            .try_for_each(|step| writeln!(f, "{step}"))?;
        if self.moves.len() > shown {
            writeln!(f, "and {} more moves", self.moves.len() - shown)?;
        }
        let count = |(host, (before, after)): (&NodeId, &(usize, usize))| {
            format!("host {host} {before} -> {after}")
        };
        write!(
            f,
            "replicas: {}",
            self.counts.iter().map(count).collect::<Vec<_>>().join(", ")
        )
    }
}
