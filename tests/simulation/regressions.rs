//! Seeds that once failed. Each test is named after the behaviour that its seed checks.

use quorate::Engine;
use testkit::simulator::{Faults, Plan, Report, Run};

use super::plan;

/// Returns the plan of a seed that failed before the kinds of faults in `LATER_FAULT_KINDS` existed. These kinds would change its run.
fn as_found(seed: u64, steps: u64) -> Plan {
    without(seed, steps, &LEARNT_SINCE)
}

/// Returns the plan of a seed that failed before the kinds `retirements`, `rare-disk-errors` and `kept-logs` existed.
fn before_retirements(seed: u64, steps: u64) -> Plan {
    without(seed, steps, &["retirements", "rare-disk-errors", "kept-logs"])
}

fn without(seed: u64, steps: u64, kinds: &[&str]) -> Plan {
    let plan = plan(seed, steps);
    Plan { faults: Some(kinds.iter().copied().fold(plan.faults(), Faults::without)), ..plan }
}

fn with_default_options<E: Engine>(plan: &Plan) -> Report {
    let ran = Run::of(*plan).go::<E>();
    ran.unwrap_or_else(|failed| panic!("seed {} on {}: {:?}", plan.seed, E::NAME, failed.0))
}

const LEARNT_SINCE: [&str; 10] = [
    "sessions",
    "read-levels",
    "changes",
    "transfers",
    "strangers",
    "relays",
    "disk-wipes",
    "retirements",
    "rare-disk-errors",
    "kept-logs",
];

/// Declares one test for each row: its name, the function that runs it, and its plan.
macro_rules! seeds {
    ($engine:ty: $($name:ident: $run:ident, $plan:expr;)+) => {
        $(#[test]
        fn $name() {
            $run::<$engine>(&$plan);
        })+
    };
}

#[cfg(feature = "raft")]
mod raft {
    use super::{as_found, before_retirements, with_default_options};
    use crate::{in_model, on_files, plan};

    seeds! { quorate::Raft:
        a_node_that_starts_with_a_snapshot_newer_than_its_log_applies_entries: in_model, plan(138, 3000);
        an_initial_member_returns_though_others_were_added_meanwhile: on_files, before_retirements(300_139, 10_000);
        an_uncommitted_removal_admits_no_wiped_disk: in_model, before_retirements(7_000_094, 10_000);
        a_leader_does_not_wait_for_a_follower_whom_a_peer_refuses: in_model, before_retirements(7_000_188, 10_000);
        an_operator_waits_for_a_change_no_longer_than_its_deadline: in_model, before_retirements(2_154, 10_000);
        a_retried_proposal_does_not_overtake_a_later_one: with_default_options, as_found(2, 5000);
        a_received_snapshot_leaves_committed_entries_alone: with_default_options, as_found(105, 5000);
        what_was_committed_with_an_uncommitted_membership_remains: on_files, plan(167, 10_000);
        a_follower_that_sends_a_snapshot_and_comes_to_lead_hears_of_its_end: on_files, before_retirements(2_000_061, 10_000);
    }

    #[test]
    fn reads_queued_without_a_leader_do_not_wake_the_node_without_end() {
        assert!(with_default_options::<quorate::Raft>(&as_found(3, 5000)).steps < 100_000);
    }
}

#[cfg(feature = "multi-paxos")]
mod multi_paxos {
    use super::{as_found, before_retirements, with_default_options};
    use crate::{in_model, plan};

    seeds! { quorate::MultiPaxos:
        a_learner_does_not_wait_for_a_leader_that_is_gone: in_model, plan(60, 10_000);
        a_leader_does_not_fill_the_way_to_a_peer_with_what_it_knows_to_be_chosen: in_model, before_retirements(200_692, 10_000);
        a_refused_proposal_does_not_go_again_behind_a_later_one: in_model, before_retirements(496, 10_000);
        two_that_send_a_snapshot_to_one_do_not_undo_each_others_work: with_default_options, as_found(16419, 3000);
        a_leader_may_learn_at_once_that_a_peer_went_and_that_it_came_back: in_model, plan(1116, 10_000);
    }
}
