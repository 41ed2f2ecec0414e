//! [`Leadership`]: checks the properties of leadership and quiescence for one group.
//!
//! Most are liveness properties: a bad condition must end within a number of election timeouts.
//! Their timers restart whenever the group's faults change, and do not run while the faults allow
//! no progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_consensus_api::{Capabilities, Generation, NodeId, Role};

use super::property::Property;
use super::view::{ActiveFaults, MemberHealth, ReplicaView, View};

/// Election timeouts for which a quorum may hold no election, if it reaches no other member.
const FAILOVER_TIMEOUTS: u32 = 2;
/// Election timeouts for which a quorum may have no leader. It allows for split votes.
const ELECTIONS_TIMEOUTS: u32 = 6;
/// Election timeouts for which a replica may stay quiescent on outdated information.
const STALE_QUIESCENCE_TIMEOUTS: u32 = 1;
/// Election timeouts for which an idle group may stay active, and for which a group may still
/// change its leader after a fault.
const SETTLING_TIMEOUTS: u32 = 3;

/// A bad condition that is tolerated for a while: the property, the node (`None` for the quorum),
/// and a description.
type Anomaly = (Property, Option<NodeId>, &'static str);

/// The checker of a group's leadership and quiescence.
pub(super) struct Leadership {
    capabilities: Capabilities,
    /// The longest election timeout.
    timeout: Duration,
    /// False for group 0, which quiesces only on hosts that have other groups.
    must_quiesce: bool,
    leaders: BTreeMap<Generation, NodeId>,
    faults: ActiveFaults,
    faults_since: Duration,
    /// The largest quorum whose members are all connected to each other.
    clique: Option<Vec<NodeId>>,
    /// The highest generation in `clique`.
    newest_generation: Generation,
    /// The time at which `newest_generation` was first seen.
    newest_since: Duration,
    /// The time at which each current anomaly was first seen.
    anomalies: BTreeMap<Anomaly, Duration>,
    /// The members that have followed their leader since the faults last settled.
    followers: BTreeSet<NodeId>,
}

impl Leadership {
    pub(super) fn new(capabilities: Capabilities, timeout: Duration, must_quiesce: bool) -> Self {
        Self {
            capabilities,
            timeout,
            must_quiesce,
            leaders: BTreeMap::new(),
            faults: ActiveFaults::default(),
            faults_since: Duration::ZERO,
            clique: None,
            newest_generation: Generation::ZERO,
            newest_since: Duration::ZERO,
            anomalies: BTreeMap::new(),
            followers: BTreeSet::new(),
        }
    }

    /// Restarts the timers after an action that may change the leader.
    pub(super) fn reset_timers(&mut self) {
        self.faults = ActiveFaults::default();
    }

    pub(super) fn check(&mut self, view: &View) -> Vec<(Property, String)> {
        let mut violations = self.check_leaders(view);
        if self.faults != view.faults {
            self.faults = view.faults.clone();
            self.faults_since = view.now;
            self.clique = self.faults.clique();
            self.anomalies.clear();
            self.followers.clear();
        }
        let is_degraded = self
            .faults
            .members
            .values()
            .any(|condition| *condition == MemberHealth::Degraded);
        // With a torn write, only all members together are certain to elect a leader.
        let has_all = |clique: &Vec<NodeId>| clique.len() == self.faults.members.len();
        let may_wait = self.faults.has_torn_member && !self.clique.as_ref().is_some_and(has_all);
        if self.capabilities.leader && !is_degraded && !self.faults.is_unstable && !may_wait {
            violations.extend(self.check_generation(view));
            violations.extend(self.check_followers(view));
            let before = std::mem::take(&mut self.anomalies);
            for (anomaly, timeouts) in self
                .stale_quiescence(view)
                .into_iter()
                .chain(self.pending_progress(view))
            {
                let since = before.get(&anomaly).copied().unwrap_or(view.now);
                self.anomalies.insert(anomaly, since);
                if view.now > since + self.timeout * timeouts {
                    let (property, node, what) = anomaly;
                    let subject = node.map_or("a quorum".to_owned(), |node| format!("node {node}"));
                    violations.push((
                        property,
                        format!("since {:.3} s {subject} {what}", since.as_secs_f64()),
                    ));
                }
            }
        }
        violations
            .into_iter()
            .map(|(property, what)| (property, format!("{what}{view}")))
            .collect()
    }

    fn check_leaders(&mut self, view: &View) -> Vec<(Property, String)> {
        let mut violations = Vec::new();
        for (node, replica) in &view.replicas {
            if replica.role == Role::Leader {
                // A Raft term has one leader. In Paxos, each member has its own ballot in every
                // round.
                let owner = if self.capabilities.holes {
                    replica.generation.node
                } else {
                    NodeId(0)
                };
                let first = *self
                    .leaders
                    .entry(Generation {
                        node: owner,
                        ..replica.generation
                    })
                    .or_insert(*node);
                if first != *node {
                    violations.push((
                        Property::Leaders,
                        format!("nodes {first} and {node} lead at {}", replica.generation),
                    ));
                }
            }
            if replica
                .quiescent
                .is_some_and(|at| at != replica.generation || replica.leader != Some(at.node))
            {
                violations.push((
                    Property::RestAgreement,
                    format!("node {node} is quiescent under a node that is not its leader"),
                ));
            }
        }
        violations
    }

    /// Detects an election, and reports it if no fault explains it.
    fn check_generation(&mut self, view: &View) -> Option<(Property, String)> {
        let clique = self.clique.as_ref()?;
        let newest_generation = clique
            .iter()
            .filter_map(|node| Some(view.replicas.get(node)?.generation))
            .max()?;
        if newest_generation == self.newest_generation {
            return None;
        }
        let had_leader = self
            .anomalies
            .keys()
            .all(|(property, ..)| *property != Property::Failover);
        let before = std::mem::replace(&mut self.newest_generation, newest_generation);
        self.newest_since = view.now;
        // The votes were split, or the election is about to end.
        self.anomalies.remove(&NO_ELECTION);
        let has_settled = view.now > self.faults_since + self.timeout * SETTLING_TIMEOUTS;
        (had_leader && has_settled && self.faults.is_isolated(clique)).then(|| {
            (
                Property::Stability,
                format!("generation {newest_generation} follows {before} without a fault"),
            )
        })
    }

    /// Reports a follower that loses a healthy leader. That follower would start an election if the
    /// other members allowed it.
    fn check_followers(&mut self, view: &View) -> Option<(Property, String)> {
        let clique = self
            .clique
            .as_ref()
            .filter(|clique| self.faults.is_isolated(clique))?;
        let leads = |node: &NodeId| {
            view.replicas
                .get(node)
                .is_some_and(|status| status.role == Role::Leader)
        };
        let has_leader = |node: &NodeId| {
            view.replicas
                .get(node)
                .is_some_and(|status| status.leader.is_some())
        };
        let lost = self
            .followers
            .iter()
            .copied()
            .find(|node| !has_leader(node));
        let has_settled = view.now > self.faults_since.max(self.newest_since) + self.timeout;
        if !has_settled || !clique.iter().any(leads) {
            self.followers.clear();
            return None;
        }
        self.followers
            .extend(clique.iter().copied().filter(has_leader));
        lost.map(|node| {
            (
                Property::Stability,
                format!("node {node} has lost its leader without a fault"),
            )
        })
    }

    /// Returns the replicas that are quiescent and should not be, each with the election timeouts
    /// for which that is tolerated.
    fn stale_quiescence(&self, view: &View) -> Vec<(Anomaly, u32)> {
        let faults = &self.faults;
        let stale_reason = |node: NodeId, replica: &ReplicaView| {
            let at = replica.quiescent.filter(|_| faults.is_healthy(node))?;
            let is_same = |leader: &ReplicaView| {
                leader.quiescent == Some(at) && leader.commit == replica.commit
            };
            if matches!(
                faults.members.get(&node),
                Some(MemberHealth::Healthy {
                    quiesces: false,
                    ..
                })
            ) {
                Some("is quiescent on a host without host heartbeats")
            } else if !faults.reaches(at.node, node) {
                Some("is quiescent under an unreachable leader")
            } else {
                (!view.replicas.get(&at.node).is_some_and(is_same))
                    .then_some("is quiescent in another state than its leader")
            }
        };
        let stale = view
            .replicas
            .iter()
            .filter_map(|(node, replica)| Some((*node, stale_reason(*node, replica)?)));
        stale
            .map(|(node, what)| {
                (
                    (Property::RestAgreement, Some(node), what),
                    STALE_QUIESCENCE_TIMEOUTS,
                )
            })
            .collect()
    }

    /// Returns the progress that is still due, each item with its limit in election timeouts: an
    /// election, following the leader, or quiescing.
    fn pending_progress(&self, view: &View) -> Vec<(Anomaly, u32)> {
        let (faults, Some(clique)) = (&self.faults, &self.clique) else {
            return Vec::new();
        };
        let is_isolated = faults.is_isolated(clique);
        let leads = |(node, replica): &(&NodeId, &ReplicaView)| {
            replica.role == Role::Leader && faults.is_quorum(&faults.connected(**node))
        };
        let Some((leader, _)) = view
            .replicas
            .iter()
            .filter(leads)
            .max_by_key(|(_, it)| it.generation)
        else {
            let no_election = is_isolated.then_some((NO_ELECTION, FAILOVER_TIMEOUTS));
            return no_election
                .into_iter()
                .chain([(
                    (Property::Failover, None, "has no leader"),
                    ELECTIONS_TIMEOUTS,
                )])
                .collect();
        };
        let connected = faults.connected(*leader);
        let has_host_heartbeats = |node| {
            matches!(
                faults.members.get(node),
                Some(MemberHealth::Healthy { quiesces: true, .. })
            )
        };
        let may_quiesce =
            self.must_quiesce && is_isolated && connected.iter().all(has_host_heartbeats);
        let is_idle = view.now > view.busy_at.max(self.newest_since) + self.timeout / 4;
        let delay = |node: &NodeId| {
            let replica = view.replicas.get(node)?;
            if replica.leader != Some(*leader) {
                return Some((
                    (
                        Property::Failover,
                        Some(*node),
                        "does not follow the leader",
                    ),
                    FAILOVER_TIMEOUTS,
                ));
            }
            let is_active = may_quiesce && is_idle && replica.quiescent.is_none();
            is_active.then_some((
                (Property::Rest, Some(*node), "is idle and not quiescent"),
                SETTLING_TIMEOUTS,
            ))
        };
        connected.iter().filter_map(delay).collect()
    }
}

const NO_ELECTION: Anomaly = (
    Property::Failover,
    None,
    "has no leader, and holds no election",
);
