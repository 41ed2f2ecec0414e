//! [`Statistics`]: what a host records about itself for the reports of the cluster.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use quorate_consensus_api::{GroupId, NodeId, Time};
use quorate_lock::lock;
use quorate_node::{LeaderPlacement, NodeConfig};
use serde::{Deserialize, Serialize};

/// Length of a window of request counts. A rate covers the previous window and the current window.
const LOAD_WINDOW: Duration = Duration::from_secs(10);
/// The label that [`NodeConfig::zone`] sets.
const ZONE_LABEL: &str = "zone";

/// The state of the planner after its last round. The counters start at 0 when a host becomes the
/// leader of the map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlannerReport {
    /// The host that runs the planner: the leader of the map.
    pub host: NodeId,
    /// The actions of the last round, as text for an operator. A long list is shortened.
    pub actions: Vec<String>,
    /// The reasons why the last round did not do more, as text for an operator.
    pub waits: Vec<String>,
    /// The most recent action that failed, with the cause.
    pub last_error: Option<String>,
    /// Number of completed leadership transfers.
    pub transfers: u64,
    /// Number of replica moves that the planner has started.
    pub moves: u64,
    /// Number of splits that the planner has started.
    pub splits: u64,
    /// Number of dead hosts that the planner has marked as draining.
    pub replacements: u64,
}

impl PlannerReport {
    pub(crate) fn new(host: NodeId) -> Self {
        Self {
            host,
            actions: Vec::new(),
            waits: Vec::new(),
            last_error: None,
            transfers: 0,
            moves: 0,
            splits: 0,
            replacements: 0,
        }
    }
}

/// The numbers of requests that a replica has executed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Requests {
    pub(crate) writes: u64,
    pub(crate) reads: u64,
}

/// The request counts of two consecutive windows.
#[derive(Default)]
struct Load {
    current_since: Time,
    current: BTreeMap<GroupId, Requests>,
    previous: BTreeMap<GroupId, Requests>,
}

impl Load {
    /// Starts a new window if the current window has ended.
    fn advance(&mut self, now: Time) {
        let age = now.since(self.current_since);
        if age >= 2 * LOAD_WINDOW {
            *self = Self {
                current_since: now,
                ..Self::default()
            };
        } else if age >= LOAD_WINDOW {
            self.previous = mem::take(&mut self.current);
            self.current_since = self.current_since + LOAD_WINDOW;
        }
    }
}

/// The zone, the rank, the load and the planner's state of one host.
pub(crate) struct Statistics {
    /// The part of the host's rank that its `NodeConfig` determines. `None` if the host places
    /// leaders by latency.
    configured_rank: Option<u32>,
    /// The last known zone of each host, including this host.
    zones: Mutex<BTreeMap<NodeId, String>>,
    load: Mutex<Load>,
    planner: Mutex<Option<PlannerReport>>,
}

impl Statistics {
    pub(crate) fn new(host: NodeId, config: &NodeConfig) -> Self {
        let zone = config.labels.get(ZONE_LABEL);
        let is_preferred = zone.is_some() && zone == config.preferred_zone.as_ref();
        // Each criterion has one byte. `leader_rank` adds the engine's priority above them.
        let rank = u32::from_be_bytes([0, 0, is_preferred.into(), config.leader_priority]);
        Self {
            configured_rank: (config.leader_placement == LeaderPlacement::Rank).then_some(rank),
            zones: Mutex::new(zone.map(|zone| (host, zone.clone())).into_iter().collect()),
            load: Mutex::default(),
            planner: Mutex::default(),
        }
    }

    /// Returns the host's rank, in the order of leader placement: the engine's priority, the
    /// preferred zone, the host's priority.
    pub(crate) fn leader_rank(&self, engine_priority: u8) -> Option<u32> {
        self.configured_rank
            .map(|rank| u32::from(engine_priority) << 16 | rank)
    }

    pub(crate) fn zones(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        lock(&self.zones)
    }

    pub(crate) fn planner(&self) -> MutexGuard<'_, Option<PlannerReport>> {
        lock(&self.planner)
    }

    pub(crate) fn count_request(&self, group: GroupId, is_write: bool, now: Time) {
        let mut load = self.load_at(now);
        let requests = load.current.entry(group).or_default();
        if is_write {
            requests.writes += 1;
        } else {
            requests.reads += 1;
        }
    }

    /// Returns the length of a period that ends at `now`, and the requests of each group in that
    /// period.
    pub(crate) fn recent_requests(&self, now: Time) -> (Duration, BTreeMap<GroupId, Requests>) {
        let load = self.load_at(now);
        let mut sums = load.previous.clone();
        for (group, requests) in &load.current {
            let sum = sums.entry(*group).or_default();
            sum.writes += requests.writes;
            sum.reads += requests.reads;
        }
        (LOAD_WINDOW + now.since(load.current_since), sums)
    }

    fn load_at(&self, now: Time) -> MutexGuard<'_, Load> {
        let mut load = lock(&self.load);
        load.advance(now);
        load
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_requests_give_steady_rate_and_expire() {
        let statistics = Statistics::new(NodeId(1), &NodeConfig::default());
        let group = GroupId(7);
        let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
        for second in 0..35 {
            [true, false, false]
                .into_iter()
                .for_each(|is_write| statistics.count_request(group, is_write, at(second)));
        }
        let (period, requests) = statistics.recent_requests(at(35));
        assert_eq!(
            (period.as_secs(), requests[&group]),
            (
                15,
                Requests {
                    writes: 15,
                    reads: 30
                }
            )
        );
        assert_eq!(statistics.recent_requests(at(41)).1[&group].writes, 5);
        assert_eq!(statistics.recent_requests(at(50)).1, BTreeMap::new());
    }

    #[test]
    fn leader_rank_has_order_of_leader_placement() {
        let rank =
            |config: NodeConfig, engine| Statistics::new(NodeId(1), &config).leader_rank(engine);
        let in_zone = |zone: &str| {
            NodeConfig::default()
                .zone(zone)
                .preferred_zone(Some("a".to_owned()))
        };
        let ranks = [
            rank(
                NodeConfig::default().leader_placement(LeaderPlacement::Latency),
                9,
            ),
            rank(in_zone("b"), 0),
            rank(in_zone("b").leader_priority(255), 0),
            rank(in_zone("a"), 0),
            rank(in_zone("b"), 1),
        ];
        assert!(
            ranks[0].is_none() && ranks.is_sorted_by(|a, b| a < b),
            "{ranks:?}"
        );
    }
}
