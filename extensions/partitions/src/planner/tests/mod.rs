//! Tests of the pure planner on a model of a cluster: single situations here, and random situations
//! in `properties`.

mod model;
pub(crate) mod properties;

use std::time::Instant;

use quorate_consensus_api::{GroupId, NodeId, Prng};

use self::model::{MIB, Model};
use super::decide;
use super::decision::{Action, Wait};
use super::history::Subject;
use super::leaders::LAG_ENTRIES_MAX;
use crate::map::change::Change;
use crate::{HostState, Map, Move, Plan, PlannerConfig, Report};

fn balancing() -> PlannerConfig {
    PlannerConfig::default()
        .balance_leaders(false)
        .balance_replicas(true)
}

fn replacing() -> PlannerConfig {
    let config = PlannerConfig::default().balance_leaders(false);
    config.clone().replace_after(Some(2 * config.interval))
}

/// Returns the waits for a report that `change` has modified, and asserts that there is no action.
fn waits_with(model: &Model, change: impl FnOnce(&mut Report)) -> Vec<Wait> {
    let mut report = model.report();
    change(&mut report);
    let decisions = decide(&model.map, &report, &model.history, &model.config);
    assert_eq!(decisions.actions, []);
    decisions.waits
}

#[test]
fn all_leaders_on_one_host_are_spread_with_fewest_transfers() {
    let mut model = Model::new(3, 1001, 3, PlannerConfig::default());
    assert_eq!(model.leader_counts(), [1001, 0, 0]);
    let first = model.round();
    assert_eq!(
        (first.actions.len(), first.waits),
        (128, vec![Wait::Limit("transfers_max")])
    );
    assert_eq!(
        (model.settle().len(), model.leader_counts()),
        (667 - 128, vec![334, 334, 333])
    );
}

#[test]
fn default_options_move_only_leaders_and_empty_a_draining_host_of_them() {
    let mut model = Model::new(4, 12, 3, PlannerConfig::default());
    model.sizes.insert(Map::FIRST_GROUP, 999 * MIB);
    model.add_host(5).down_for = Some(0);
    model.map.apply(Change::Drain(NodeId(1))).unwrap();
    assert!(
        model
            .settle()
            .iter()
            .all(|action| matches!(action, Action::Transfer(_)))
    );
    assert_eq!(model.leader_counts(), [0, 4, 4, 4, 0]);
}

#[test]
fn lagging_follower_and_latency_placement_prevent_transfers() {
    let model = Model::new(3, 6, 3, PlannerConfig::default());
    let lag = |report: &mut Report| {
        let replicas = report
            .partitions
            .iter_mut()
            .flat_map(|partition| &mut partition.group.replicas);
        replicas.for_each(|replica| replica.lag_entries = Some(LAG_ENTRIES_MAX + 1));
    };
    assert_eq!(waits_with(&model, lag), []);
    assert_eq!(
        waits_with(&model, |it| it.hosts[2].leader_rank = None),
        [Wait::LatencyPlacement(NodeId(3))]
    );
}

#[test]
fn host_that_gives_leaders_away_gets_exponential_backoff() {
    let mut model = Model::new(3, 300, 3, PlannerConfig::default());
    let mut rounds_with_transfers = Vec::new();
    for round in 0..200 {
        if model
            .round()
            .actions
            .iter()
            .any(|it| matches!(it, Action::Transfer(it) if it.to == NodeId(3)))
        {
            rounds_with_transfers.push(round);
        }
        model
            .leaders
            .values_mut()
            .filter(|leader| leader.0 == 3)
            .for_each(|leader| *leader = NodeId(1));
    }
    assert_eq!(rounds_with_transfers, [0, 3, 8, 17, 34, 67, 132, 197]);
}

#[test]
fn range_that_cannot_split_does_not_block_other_ranges() {
    let mut model = Model::new(3, 2, 3, balancing().split_ranges(true).splits_max(1));
    let [large, largest] = model.groups().try_into().unwrap();
    model.sizes.extend([(large, 65 * MIB), (largest, 99 * MIB)]);
    assert_eq!(model.decide().actions, [Action::Split(largest)]);
    model.history.back_off(Subject::Split(largest));
    let next = model.decide();
    assert_eq!(
        (next.actions, next.waits),
        (
            vec![Action::Split(large)],
            vec![Wait::Backoff(Subject::Split(largest))]
        )
    );
}

#[test]
fn dead_host_is_drained_after_timeout_and_its_vote_moves_first() {
    let mut model = Model::new(4, 4, 3, replacing());
    let host = NodeId(2);
    let interval = model.config.interval;
    model.host(2).down_for = Some(0);
    assert_eq!(
        model.round().waits,
        [Wait::Timeout {
            host,
            remaining: 2 * interval
        }]
    );
    model.host(2).down_for = None;
    model.round();
    model.host(2).down_for = Some(0);
    assert_eq!(
        [(); 3].map(|()| model.round().actions),
        [vec![], vec![], vec![Action::ReplaceHost(host)]]
    );
    assert_eq!(
        model.settle()[0],
        Action::Move(Move {
            group: GroupId::ZERO,
            from: host,
            to: NodeId(4)
        })
    );
    model.map.clone().apply(Change::RemoveHost(host)).unwrap();
    model.host(3).down_for = Some(0);
    assert_eq!(
        model.round().waits,
        [Wait::NoSpareHost(NodeId(3))],
        "the replaced host does not count as dead"
    );
}

#[test]
fn move_to_dead_host_is_redirected_although_limit_is_reached() {
    let mut model = Model::new(5, 1, 3, replacing().moves_max(1));
    let step = |from, to| {
        Action::Move(Move {
            group: Map::FIRST_GROUP,
            from: NodeId(from),
            to: NodeId(to),
        })
    };
    model.execute(step(3, 4)).unwrap();
    model.host(4).down_for = Some(0);
    (0..3).for_each(|_| drop(model.round()));
    assert_eq!(model.settle(), [step(4, 3)]);
    assert!(model.map.is_settled());
}

#[test]
fn balancing_waits_for_restarting_host_and_for_missing_size() {
    let mut model = Model::new(4, 8, 3, balancing());
    model.add_host(5);
    for state in [HostState::Unreachable, HostState::NoStatistics] {
        assert_eq!(
            waits_with(&model, |it| it.hosts[0].state = state),
            [Wait::HostNotUp(NodeId(1))]
        );
    }
    assert_eq!(
        waits_with(&model, |it| it.partitions[0].bytes = None),
        [Wait::SizeUnknown(Map::FIRST_GROUP)]
    );
    assert_eq!(model.settle().len(), 4);
}

#[test]
fn plan_with_unreachable_host_excludes_it_and_says_so() {
    let mut model = Model::new(3, 2, 3, PlannerConfig::default());
    model.add_host(4).down_for = Some(0);
    model.map.apply(Change::Drain(NodeId(1))).unwrap();
    let shown = "host 4 is unreachable, so it gets no replicas, and its groups are not balanced\n\
                 group 0 cannot leave host 1, because no other host can take the replica; start or add a host\n\
                 nothing else has to move";
    assert_eq!(
        Plan::with_report(&model.map, &model.report()).to_string(),
        shown
    );
}

#[test]
fn fluctuating_sizes_cause_no_lasting_moves() {
    for seed in 0..10 {
        let mut model = Model::new(6, 60, 3, balancing());
        let mut prng = Prng(seed);
        model.add_host(7);
        let sizes: Vec<_> = model
            .groups()
            .into_iter()
            .map(|it| (it, (60 * MIB) >> prng.below(6)))
            .collect();
        let mut round = || {
            model.sizes = sizes
                .iter()
                .map(|(group, size)| (*group, size + prng.below(size / 20)))
                .collect();
            model.round().actions.len()
        };
        let moves: Vec<usize> = (0..60).map(|_| round()).collect();
        assert!(
            moves[0] > 0 && moves[30..].iter().sum::<usize>() <= 1,
            "seed {seed}: {moves:?}"
        );
    }
}

/// Prints the time of planning, which should grow about as fast as the number of partitions.
#[test]
#[ignore = "takes long"]
fn largest_cluster_gives_new_hosts_their_share() {
    for ranges in [1024, Map::PARTITIONS_MAX as u64] {
        let mut model = Model::new(48, ranges, 3, balancing().balance_leaders(true));
        let mut prng = Prng(1);
        (1..=96).for_each(|host| model.add_host(host).zone = Some((host % 3).to_string()));
        model.sizes = model
            .groups()
            .into_iter()
            .map(|group| (group, MIB + prng.below(63 * MIB)))
            .collect();
        let report = model.report();
        let start = Instant::now();
        let actions = decide(&model.map, &report, &model.history, &model.config).actions;
        let round = start.elapsed();
        let start = Instant::now();
        let plan = Plan::with_report(&model.map, &report);
        println!(
            "{ranges} partitions: a round takes {round:?}, and a complete plan {:?}",
            start.elapsed()
        );
        assert_eq!(actions.len(), 16 + 128);
        assert!(
            plan.moves().len() as u64 <= 3 * ranges / 2,
            "{} moves",
            plan.moves().len()
        );
        let is_new = |step: &&Move| step.to.0 > 48;
        let bytes: u64 = plan
            .moves()
            .iter()
            .filter(is_new)
            .map(|step| model.size(step.group))
            .sum();
        let percent = 100 * bytes / (3 * model.sizes.values().sum::<u64>());
        assert!(
            (46..=50).contains(&percent),
            "the new half of the hosts gets {percent} % of the bytes"
        );
    }
}
