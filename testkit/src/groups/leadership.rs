//! [`Leadership`]: checks the properties of leadership and quiescence for one group.
//!
//! Most are liveness properties: a bad condition must end within a number of election timeouts. Their timers restart whenever the group's
//! faults change, and do not run while the faults allow no progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus_api::{Capabilities, Generation, NodeId, Role};

use super::law::Law;
use super::view::{Fitness, ReplicaView, Situation, View};

/// Election timeouts for which a quorum may hold no election, if it reaches no other member.
const FAILOVER_TIMEOUTS: u32 = 2;
const ELECTIONS_TIMEOUTS: u32 = 6;
/// Election timeouts for which a replica may stay quiescent on outdated information.
const STALE_REST_TIMEOUTS: u32 = 1;
/// Election timeouts for which an idle group may stay active, and for which a group may still change its leader after a fault.
const SETTLING_TIMEOUTS: u32 = 3;

/// A bad condition that is tolerated for a while: the property, the node (`None` for the quorum), and a description.
type Symptom = (Law, Option<NodeId>, &'static str);

pub(super) struct Leadership {
    capabilities: Capabilities,
    timeout: Duration,
    /// False for group 0, which quiesces only on hosts that have other groups.
    must_rest: bool,
    leaders: BTreeMap<Generation, NodeId>,
    situation: Situation,
    situation_since: Duration,
    clique: Option<Vec<NodeId>>,
    /// The highest generation in `clique`, and the time at which it was first seen.
    newest: (Generation, Duration),
    symptoms: BTreeMap<Symptom, Duration>,
    /// The members that have followed their leader since the faults last settled.
    followers: BTreeSet<NodeId>,
}

impl Leadership {
    pub(super) fn new(capabilities: Capabilities, timeout: Duration, must_rest: bool) -> Self {
        Self {
            capabilities,
            timeout,
            must_rest,
            leaders: BTreeMap::new(),
            situation: Situation::default(),
            situation_since: Duration::ZERO,
            clique: None,
            newest: (Generation::ZERO, Duration::ZERO),
            symptoms: BTreeMap::new(),
            followers: BTreeSet::new(),
        }
    }

    /// Restarts the timers after an action that may change the leader.
    pub(super) fn disturb(&mut self) {
        self.situation = Situation::default();
    }

    pub(super) fn check(&mut self, view: &View) -> Vec<(Law, String)> {
        let mut breaches = self.check_leaders(view);
        if self.situation != view.situation {
            (self.situation, self.situation_since) = (view.situation.clone(), view.now);
            self.clique = self.situation.clique();
            self.symptoms.clear();
            self.followers.clear();
        }
        let is_unsure = self.situation.members.values().any(|fitness| *fitness == Fitness::Unsure);
        if self.capabilities.leader && !is_unsure && !self.situation.is_unsettled {
            breaches.extend(self.check_generation(view));
            breaches.extend(self.check_followers(view));
            let before = std::mem::take(&mut self.symptoms);
            for (symptom, timeouts) in self.stale_rests(view).into_iter().chain(self.delays(view)) {
                let since = before.get(&symptom).copied().unwrap_or(view.now);
                self.symptoms.insert(symptom, since);
                if view.now > since + self.timeout * timeouts {
                    let (law, node, what) = symptom;
                    let who = node.map_or("a quorum".to_owned(), |node| format!("node {node}"));
                    breaches.push((law, format!("since {:.3} s {who} {what}", since.as_secs_f64())));
                }
            }
        }
        breaches.into_iter().map(|(law, what)| (law, format!("{what}{view}"))).collect()
    }

    fn check_leaders(&mut self, view: &View) -> Vec<(Law, String)> {
        let mut breaches = Vec::new();
        for (node, replica) in &view.replicas {
            if replica.role == Role::Leader {
                // A Raft term has one leader. In Paxos, each member has its own ballot in every round.
                let owner = if self.capabilities.holes { replica.generation.node } else { NodeId(0) };
                let first =
                    *self.leaders.entry(Generation { node: owner, ..replica.generation }).or_insert(*node);
                if first != *node {
                    breaches.push((
                        Law::Leaders,
                        format!("nodes {first} and {node} lead at {}", replica.generation),
                    ));
                }
            }
            if replica.resting.is_some_and(|at| at != replica.generation || replica.leader != Some(at.node)) {
                breaches.push((
                    Law::RestAgreement,
                    format!("node {node} rests under one whom it does not follow"),
                ));
            }
        }
        breaches
    }

    /// Detects an election, and reports it if no fault explains it.
    fn check_generation(&mut self, view: &View) -> Option<(Law, String)> {
        let clique = self.clique.as_ref()?;
        let newest = clique.iter().filter_map(|node| Some(view.replicas.get(node)?.generation)).max()?;
        if newest == self.newest.0 {
            return None;
        }
        let was_led = self.symptoms.keys().all(|(law, ..)| *law != Law::Failover);
        let (before, _) = std::mem::replace(&mut self.newest, (newest, view.now));
        // The votes were split, or the election is about to end.
        self.symptoms.remove(&NO_ELECTION);
        let has_settled = view.now > self.situation_since + self.timeout * SETTLING_TIMEOUTS;
        (was_led && has_settled && self.situation.is_alone(clique))
            .then(|| (Law::Stability, format!("generation {newest} follows {before} without a fault")))
    }

    /// Reports a follower that loses a healthy leader. That follower would start an election if the other members allowed it.
    fn check_followers(&mut self, view: &View) -> Option<(Law, String)> {
        let clique = self.clique.as_ref().filter(|clique| self.situation.is_alone(clique))?;
        let leads = |node: &NodeId| view.replicas.get(node).is_some_and(|it| it.role == Role::Leader);
        let has_leader = |node: &NodeId| view.replicas.get(node).is_some_and(|it| it.leader.is_some());
        let lost = self.followers.iter().copied().find(|node| !has_leader(node));
        let has_settled = view.now > self.situation_since.max(self.newest.1) + self.timeout;
        if !has_settled || !clique.iter().any(leads) {
            self.followers.clear();
            return None;
        }
        self.followers.extend(clique.iter().copied().filter(has_leader));
        lost.map(|node| (Law::Stability, format!("node {node} has lost its leader without a fault")))
    }

    /// Returns the replicas that are quiescent and should not be, each with the election timeouts for which that is tolerated.
    fn stale_rests(&self, view: &View) -> Vec<(Symptom, u32)> {
        let situation = &self.situation;
        let why = |node: NodeId, replica: &ReplicaView| {
            let at = replica.resting.filter(|_| situation.is_fit(node))?;
            let is_same =
                |leader: &ReplicaView| leader.resting == Some(at) && leader.commit == replica.commit;
            if matches!(situation.members.get(&node), Some(Fitness::Fit { rests: false, .. })) {
                Some("rests on a host that knows no pulses")
            } else if !situation.is_heard(at.node, node) {
                Some("rests under a leader that it cannot hear")
            } else {
                (!view.replicas.get(&at.node).is_some_and(is_same))
                    .then_some("rests, and its leader is elsewhere")
            }
        };
        let stale = view.replicas.iter().filter_map(|(node, replica)| Some((*node, why(*node, replica)?)));
        stale.map(|(node, what)| ((Law::RestAgreement, Some(node), what), STALE_REST_TIMEOUTS)).collect()
    }

    /// Returns the progress that is still due, each item with its limit in election timeouts: an election, following the leader, or quiescing.
    fn delays(&self, view: &View) -> Vec<(Symptom, u32)> {
        let (situation, Some(clique)) = (&self.situation, &self.clique) else { return Vec::new() };
        let is_alone = situation.is_alone(clique);
        let leads = |(node, replica): &(&NodeId, &ReplicaView)| {
            replica.role == Role::Leader && situation.is_quorum(&situation.partners(**node))
        };
        let Some((leader, _)) = view.replicas.iter().filter(leads).max_by_key(|(_, it)| it.generation) else {
            let silence = is_alone.then_some((NO_ELECTION, FAILOVER_TIMEOUTS));
            return silence
                .into_iter()
                .chain([((Law::Failover, None, "has no leader"), ELECTIONS_TIMEOUTS)])
                .collect();
        };
        let partners = situation.partners(*leader);
        let knows_pulses =
            |node| matches!(situation.members.get(node), Some(Fitness::Fit { rests: true, .. }));
        let may_rest = self.must_rest && is_alone && partners.iter().all(knows_pulses);
        let is_idle = view.now > view.busy_at.max(self.newest.1) + self.timeout / 4;
        let delay = |node: &NodeId| {
            let replica = view.replicas.get(node)?;
            if replica.leader != Some(*leader) {
                return Some(((Law::Failover, Some(*node), "does not follow the leader"), FAILOVER_TIMEOUTS));
            }
            let is_awake = may_rest && is_idle && replica.resting.is_none();
            is_awake.then_some(((Law::Rest, Some(*node), "is idle and awake"), SETTLING_TIMEOUTS))
        };
        partners.iter().filter_map(delay).collect()
    }
}

const NO_ELECTION: Symptom = (Law::Failover, None, "has no leader, and holds no election");
