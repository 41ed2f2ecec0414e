//! Seeded property tests: random clusters under random disturbances. The checks use the model's
//! state, and no code of the planner.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use quorate_consensus_api::{GroupId, NodeId, Prng};

use super::model::{MIB, Model};
use crate::config::PlannerConfig;
use crate::map::change::Change;
use crate::planner::decision::{Action, Decisions};
use crate::{Move, Plan, mutation};

type Property = &'static str;

const VALID: Property =
    "the map accepts each action, and a group has at most one action in a round";
const LIMITS: Property = "no round exceeds a rate limit";
const REDUNDANCY: Property =
    "a replica moves only to a host that is up, and only a healthy group is split or balanced";
const SPREAD: Property =
    "no move lowers the spread over zones, unless a drain has no better target";
const REPLACEMENT: Property =
    "a host is replaced only after the timeout, and only while few hosts are dead";
const RANK: Property = "leadership moves only to a working voter of the highest rank";
const CONVERGES: Property = "without disturbances the planner stops";
const GOAL: Property = "when the planner stops, no single action would be a gain";

/// The seeded bugs of the planner, each with the property that it violates.
pub(crate) const BUGS: &[(&str, Property)] = &[
    ("planner/all-dead-hosts-replaced", REPLACEMENT),
    ("planner/dead-host-gets-replicas", REDUNDANCY),
    ("planner/host-replaced-at-once", REPLACEMENT),
    ("planner/leaders-exchanged", CONVERGES),
    ("planner/moves-in-progress-ignored", LIMITS),
    ("planner/rank-ignored", RANK),
    ("planner/replicas-exchanged", CONVERGES),
    ("planner/spread-omitted", GOAL),
    ("planner/two-actions-in-a-group", VALID),
    ("planner/unhealthy-group-balanced", REDUNDANCY),
    ("planner/unhealthy-range-split", REDUNDANCY),
    ("planner/zones-ignored", SPREAD),
];

/// Number of rounds after which a dead host is replaced.
const TIMEOUT_ROUNDS: u32 = 3;

fn require(holds: bool, property: Property) -> Result<(), Property> {
    if holds { Ok(()) } else { Err(property) }
}

fn random_model(prng: &mut Prng) -> Model {
    let mut limit = |max| 1 + prng.below(max) as usize;
    let config = PlannerConfig::default()
        .balance_replicas(true)
        .split_ranges(true);
    let config = config
        .transfers_max(limit(8))
        .moves_max(limit(6))
        .splits_max(limit(3))
        .dead_hosts_max(limit(2));
    let config = config
        .clone()
        .replace_after(Some(config.interval * TIMEOUT_ROUNDS));
    let copies = [1, 3, 3, 3, 5][prng.below(5) as usize];
    let zones = prng.below(5);
    let ranks = 1 + prng.below(2);
    let mut model = Model::new(
        copies + prng.below(5),
        1 + prng.below(24),
        copies as usize,
        config,
    );
    for host in model.hosts.values_mut() {
        host.zone = (zones > 0 && prng.below(10) > 0).then(|| prng.below(zones).to_string());
        host.rank = prng.below(ranks) as u32;
    }
    model.sizes = model
        .groups()
        .into_iter()
        .map(|group| (group, prng.below(70 * MIB) >> prng.below(8)))
        .collect();
    model
}

impl Model {
    fn active_hosts(&self) -> impl Iterator<Item = NodeId> {
        self.map
            .hosts()
            .filter(|host| self.is_up(*host) && !self.map.is_draining(*host))
    }

    /// Returns the number of pairs of replicas that share a zone after `step`. A step with equal
    /// hosts gives the present number.
    fn pairs_after(&self, Move { group, from, to }: Move) -> usize {
        let hosts = self
            .hosts_of(group)
            .iter()
            .map(|host| if *host == from { to } else { *host });
        let zones: Vec<_> = hosts
            .filter_map(|host| self.hosts[&host].zone.as_ref())
            .collect();
        (0..zones.len())
            .map(|at| {
                zones[..at]
                    .iter()
                    .filter(|zone| **zone == zones[at])
                    .count()
            })
            .sum()
    }

    fn moves_from(&self, group: GroupId, from: NodeId) -> impl Iterator<Item = Move> {
        self.active_hosts()
            .filter(move |to| !self.hosts_of(group).contains(to))
            .map(move |to| Move { group, from, to })
    }

    fn is_healthy(&self, group: GroupId) -> bool {
        self.map.placement(group).unwrap().is_settled()
            && self.voters(group).iter().all(|it| self.works(group, *it))
    }

    fn top_rank(&self, group: GroupId) -> Option<u32> {
        self.voters(group)
            .into_iter()
            .filter(|host| self.is_up(*host))
            .map(|host| self.hosts[&host].rank)
            .max()
    }

    /// Returns the numbers of moves and of splits in progress.
    fn in_progress(&self) -> [usize; 2] {
        let moves = self
            .map
            .groups()
            .filter(|(_, placement)| !placement.is_settled())
            .count();
        [
            moves,
            self.map
                .partitions()
                .iter()
                .filter(|partition| partition.split.is_some())
                .count(),
        ]
    }

    fn check_action(&self, action: Action) -> Result<(), Property> {
        match action {
            Action::ReplaceHost(host) => {
                let has_replicas = |host| self.map.groups().any(|(_, it)| it.has_replica_on(host));
                let down = self.map.hosts().filter(|it| !self.is_up(*it));
                let dead = down
                    .filter(|it| !self.map.is_draining(*it) || has_replicas(*it))
                    .count();
                let is_due = self.hosts[&host].down_for > Some(TIMEOUT_ROUNDS);
                require(is_due && dead <= self.config.dead_hosts_max, REPLACEMENT)
            }
            Action::Split(group) => require(
                self.is_healthy(group) && self.size(group) > self.config.range_bytes_max,
                REDUNDANCY,
            ),
            Action::Move(step @ Move { group, from, to }) => {
                let is_drain = self.map.is_draining(from);
                require(
                    self.is_up(to) && (is_drain || self.is_healthy(group)),
                    REDUNDANCY,
                )?;
                let best = self
                    .moves_from(group, from)
                    .map(|other| self.pairs_after(other))
                    .min();
                let allowed = if is_drain {
                    best.unwrap_or_default()
                } else {
                    self.pairs_after(Move { to: from, ..step })
                };
                require(self.pairs_after(step) <= allowed, SPREAD)
            }
            Action::Transfer(Move { group, to, .. }) => {
                let is_voter = self.voters(group).contains(&to) && self.works(group, to);
                require(
                    is_voter && Some(self.hosts[&to].rank) == self.top_rank(group),
                    RANK,
                )
            }
        }
    }

    /// Plans a round, checks it and executes it.
    fn checked_round(&mut self) -> Result<Vec<Action>, Property> {
        let actions = self.decide().actions;
        let before = self.in_progress();
        let mut groups = BTreeSet::new();
        let mut is_first = |action: &Action| match action {
            Action::ReplaceHost(_) => true,
            Action::Split(group)
            | Action::Move(Move { group, .. })
            | Action::Transfer(Move { group, .. }) => groups.insert(*group),
        };
        require(actions.iter().all(&mut is_first), VALID)?;
        actions
            .iter()
            .try_for_each(|action| self.check_action(*action))?;
        actions
            .iter()
            .try_for_each(|action| self.execute(*action).map_err(|_| VALID))?;
        let after = self.in_progress();
        let PlannerConfig {
            moves_max,
            splits_max,
            transfers_max,
            ..
        } = &self.config;
        let transfers = actions
            .iter()
            .filter(|action| matches!(action, Action::Transfer(_)))
            .count();
        let is_limited =
            after[0] <= before[0].max(*moves_max) && after[1] <= before[1].max(*splits_max);
        require(is_limited && transfers <= *transfers_max, LIMITS).map(|()| actions)
    }

    /// Checks by exhaustive search that no replica is left to drain, and that no single move is a
    /// gain.
    fn check_replicas_at_goal(&self) -> Result<(), Property> {
        let weight = |group| {
            if group == GroupId::ZERO {
                0
            } else {
                self.size(group).max(MIB)
            }
        };
        let (mut loads, mut bytes) = (
            self.map
                .hosts()
                .map(|host| (host, 0))
                .collect::<BTreeMap<_, _>>(),
            0,
        );
        for (group, placement) in self.map.groups() {
            placement
                .hosts()
                .iter()
                .for_each(|host| *loads.entry(*host).or_default() += weight(group));
            bytes += self.size(group) * placement.hosts().len() as u64;
        }
        let tolerance = bytes / self.active_hosts().count() as u64 / 20;
        let replicas = self
            .map
            .groups()
            .flat_map(|(group, it)| it.hosts().iter().map(move |host| (group, *host)));
        for (group, from) in replicas {
            let pairs = self.pairs_after(Move {
                group,
                from,
                to: from,
            });
            let is_gain = |step: Move| {
                let evens_loads =
                    weight(group) > 0 && loads[&step.to] + weight(group) + tolerance < loads[&from];
                self.pairs_after(step) < pairs || (self.pairs_after(step) == pairs && evens_loads)
            };
            require(
                !self.map.is_draining(from) && !self.moves_from(group, from).any(is_gain),
                GOAL,
            )?;
        }
        Ok(())
    }

    fn check_goal(&self) -> Result<(), Property> {
        self.check_replicas_at_goal()?;
        let counts: BTreeMap<NodeId, usize> = self.map.hosts().zip(self.leader_counts()).collect();
        self.groups().into_iter().try_for_each(|group| {
            let is_gain = |to: &NodeId| {
                Some(self.hosts[to].rank) == self.top_rank(group)
                    && counts[to] + 1 < counts[&self.leaders[&group]]
            };
            require(
                self.size(group) <= self.config.range_bytes_max
                    && !self.voters(group).iter().any(is_gain),
                GOAL,
            )
        })
    }

    fn repair(&mut self) {
        self.stopped.clear();
        self.hosts
            .values_mut()
            .for_each(|host| host.down_for = None);
    }
}

/// Runs 40 rounds with disturbances and slow changes, and then rounds without them until the
/// planner stops. Returns all actions.
fn random_run(seed: u64) -> Result<Vec<Action>, Property> {
    let mut prng = Prng(seed);
    let mut model = random_model(&mut prng);
    let mut actions = Vec::new();
    for _ in 0..40 {
        (0..prng.below(3)).for_each(|_| model.disturb(&mut prng));
        actions.extend(model.checked_round()?);
        model.complete_changes(|| prng.below(2) == 0);
    }
    model.repair();
    for _ in 0..400 {
        (0..2).for_each(|_| model.complete_changes(|| true));
        let round = model.checked_round()?;
        if round.is_empty() && model.decide() == Decisions::default() {
            return model.check_goal().map(|()| actions);
        }
        actions.extend(round);
    }
    Err(CONVERGES)
}

#[test]
fn random_clusters_keep_properties_and_converge() {
    let mut kinds = Vec::new();
    for seed in crate::tests::seeds(0..100) {
        for action in
            random_run(seed).unwrap_or_else(|property| panic!("seed {seed} breaks \"{property}\""))
        {
            kinds.extend((!kinds.contains(&discriminant(&action))).then(|| discriminant(&action)));
        }
    }
    assert_eq!(kinds.len(), 4, "some kind of action has not occurred");
}

#[test]
fn same_input_gives_same_actions() {
    assert_eq!(random_run(1), random_run(1));
}

#[test]
fn seeded_bugs_of_the_planner_violate_their_properties() {
    for (bug, property) in BUGS {
        mutation::ON.set(Some(bug));
        assert!(
            (0..100).any(|seed| random_run(seed) == Err(property)),
            "with {bug}, \"{property}\" holds"
        );
    }
}

#[test]
fn complete_plan_of_random_cluster_reaches_goal_at_once() {
    for seed in crate::tests::seeds(0..100) {
        let mut prng = Prng(seed);
        let mut model = random_model(&mut prng);
        (0..20).for_each(|_| model.disturb(&mut prng));
        model.repair();
        let plan = Plan::with_report(&model.map, &model.report());
        model
            .map
            .apply(Change::Move(plan.moves().to_vec()))
            .unwrap();
        assert_eq!(model.check_replicas_at_goal(), Ok(()), "seed {seed}");
        assert_eq!(
            Plan::with_report(&model.map, &model.report()).moves(),
            [],
            "seed {seed}"
        );
    }
}
