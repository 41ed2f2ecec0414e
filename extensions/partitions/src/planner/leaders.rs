//! Balances the number of partitions that each host leads, within the ranks of leader placement.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::NodeId;

use crate::map::plan::Move;
use crate::mutation::mutated;
use crate::planner::cluster::Cluster;
use crate::planner::decision::{Action, Decisions, Wait};
use crate::planner::history::{History, Subject};
use crate::report::{GroupReport, HostState, ReplicaReport, ReplicaRole};

/// Maximum lag of a new leader. Writes wait while the target of a transfer catches up.
pub(super) const LAG_ENTRIES_MAX: u64 = 128;

/// Plans up to `transfers_max` transfers. The host with the most leaders goes first, after the
/// draining hosts. Each group is examined once.
pub(super) fn balance(
    cluster: &Cluster,
    history: &History,
    transfers_max: usize,
    decisions: &mut Decisions,
) {
    let mut led = BTreeMap::<NodeId, Vec<&GroupReport>>::new();
    for group in cluster
        .map
        .partitions()
        .iter()
        .rev()
        .filter_map(|partition| cluster.group(partition.group))
    {
        if let Some(leader) = group.leader {
            led.entry(leader).or_default().push(group);
        }
    }
    let counts = led
        .iter()
        .map(|(host, groups)| (*host, groups.len()))
        .collect();
    let mut balancer = Balancer {
        cluster,
        history,
        counts,
        decisions,
    };
    let sources = led
        .keys()
        .filter(|host| cluster.state(**host) == HostState::Up);
    let mut queue: BTreeSet<_> = sources.map(|host| balancer.position(*host)).collect();
    let mut transfers = 0;
    while let Some(QueuePosition { host: from, .. }) = queue.pop_first() {
        let Some(group) = led.get_mut(&from).and_then(Vec::pop) else {
            continue;
        };
        if let Some(to) = balancer.successor(group, from) {
            if transfers == transfers_max {
                return balancer.decisions.wait(Wait::Limit("transfers_max"));
            }
            transfers += 1;
            balancer.decisions.act(Action::Transfer(Move {
                group: group.id,
                from,
                to,
            }));
            let is_queued = queue.remove(&balancer.position(to));
            balancer.counts.entry(from).and_modify(|count| *count -= 1);
            *balancer.counts.entry(to).or_default() += 1;
            if is_queued {
                queue.insert(balancer.position(to));
            }
        }
        queue.insert(balancer.position(from));
    }
}

/// The order in which hosts give leaders away. The lowest value goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueuePosition {
    /// False for a draining host.
    is_active: bool,
    leaders: Reverse<usize>,
    host: NodeId,
}

/// The state of one call of [`balance`].
struct Balancer<'a> {
    cluster: &'a Cluster<'a>,
    history: &'a History,
    /// The number of partitions that each host leads after the planned transfers.
    counts: BTreeMap<NodeId, usize>,
    decisions: &'a mut Decisions,
}

impl Balancer<'_> {
    fn count(&self, host: NodeId) -> usize {
        self.counts.get(&host).copied().unwrap_or_default()
    }

    /// Returns the host's position in the queue of sources.
    fn position(&self, host: NodeId) -> QueuePosition {
        QueuePosition {
            is_active: !self.cluster.map.is_draining(host),
            leaders: Reverse(self.count(host)),
            host,
        }
    }

    /// Returns the follower that should lead `group` instead of `from`, if any.
    fn successor(&mut self, group: &GroupReport, from: NodeId) -> Option<NodeId> {
        let cluster = self.cluster;
        let history = self.history;
        if !cluster.is_idle(group.id) || self.decisions.has_action_for(group.id) {
            return None;
        }
        let voters = group
            .replicas
            .iter()
            .filter(|replica| replica.is_voter && cluster.state(replica.host) == HostState::Up);
        if let Some(voter) = voters
            .clone()
            .find(|voter| cluster.leader_rank(voter.host).is_none())
        {
            self.decisions.wait(Wait::LatencyPlacement(voter.host));
            return None;
        }
        // Leader placement would revert a transfer to a lower rank.
        let top_rank = voters
            .clone()
            .filter_map(|voter| cluster.leader_rank(voter.host))
            .max();
        // If the counts differ by only one, a transfer would merely exchange them.
        let mut gap = 2;
        if mutated("planner/leaders-exchanged") {
            gap = 1;
        }
        let is_candidate = |voter: &&ReplicaReport| {
            let mut has_top_rank = cluster.leader_rank(voter.host) == top_rank;
            has_top_rank |= mutated("planner/rank-ignored");
            let is_better =
                cluster.map.is_draining(from) || self.count(voter.host) + gap <= self.count(from);
            has_top_rank && is_better && is_ready(voter) && !cluster.map.is_draining(voter.host)
        };
        let is_backing_off = |host: &NodeId| history.is_backing_off(Subject::Leader(*host));
        let candidates = voters.filter(is_candidate).map(|voter| voter.host);
        let best = candidates.min_by_key(|host| (is_backing_off(host), self.count(*host)))?;
        let mut subjects = [Subject::Leader(best), Subject::Transfer(group.id)].into_iter();
        let Some(subject) = subjects.find(|subject| history.is_backing_off(*subject)) else {
            return Some(best);
        };
        self.decisions.wait(Wait::Backoff(subject));
        None
    }
}

/// Returns true if the voter could take over without a long pause of the writes.
fn is_ready(voter: &ReplicaReport) -> bool {
    voter.role == ReplicaRole::Follower
        && voter.lag_entries.is_some_and(|lag| lag <= LAG_ENTRIES_MAX)
}
