//! Seeds that once failed. Each test is named after the behaviour that its seed checks.

use quorate::engine::Engine;
use quorate_testkit::simulator::{Faults, Plan, Report, Run};

use super::plan;

/// Returns the plan of a seed that failed before the kinds of faults in `LATER_FAULT_KINDS`
/// existed. These kinds would change its run.
fn with_original_faults(seed: u64, steps: u64) -> Plan {
    without(seed, steps, &LATER_FAULT_KINDS)
}

/// Returns the plan of a seed that failed before the kinds `retirements`, `rare-disk-errors` and
/// `kept-logs` existed.
fn before_retirements(seed: u64, steps: u64) -> Plan {
    without(
        seed,
        steps,
        &["retirements", "rare-disk-errors", "kept-logs"],
    )
}

fn without(seed: u64, steps: u64, kinds: &[&str]) -> Plan {
    let plan = plan(seed, steps);
    Plan {
        faults: Some(kinds.iter().copied().fold(plan.faults(), Faults::without)),
        ..plan
    }
}

fn with_default_options<E: Engine>(plan: &Plan) -> Report {
    let ran = Run::of(*plan).go::<E>();
    ran.unwrap_or_else(|failed| panic!("seed {} on {}: {:?}", plan.seed, E::NAME, failed.0))
}

const LATER_FAULT_KINDS: [&str; 10] = [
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
    use super::{before_retirements, with_default_options, with_original_faults};
    use crate::{in_model, on_files, plan};

    seeds! { quorate::Raft:
        node_with_snapshot_newer_than_log_applies_entries: in_model, plan(138, 3000);
        initial_member_rejoins_after_others_were_added: on_files, before_retirements(300_139, 10_000);
        uncommitted_removal_admits_no_wiped_disk: in_model, before_retirements(7_000_094, 10_000);
        leader_does_not_wait_for_follower_rejected_by_peer: in_model, before_retirements(7_000_188, 10_000);
        membership_change_ends_within_its_timeout: in_model, before_retirements(2_154, 10_000);
        retried_proposal_keeps_fifo_order: with_default_options, with_original_faults(2, 5000);
        received_snapshot_keeps_committed_entries: with_default_options, with_original_faults(105, 5000);
        entry_committed_under_uncommitted_membership_survives: on_files, plan(167, 10_000);
        snapshot_sender_elected_leader_learns_of_completion: on_files, before_retirements(2_000_061, 10_000);
    }

    #[test]
    fn reads_queued_without_leader_cause_no_busy_loop() {
        assert!(
            with_default_options::<quorate::Raft>(&with_original_faults(3, 5000)).steps < 100_000
        );
    }
}

#[cfg(feature = "multi-paxos")]
mod multi_paxos {
    use super::{before_retirements, with_default_options, with_original_faults};
    use crate::{in_model, plan};

    seeds! { quorate::MultiPaxos:
        learner_does_not_wait_for_dead_leader: in_model, plan(60, 10_000);
        leader_does_not_flood_link_with_chosen_entries: in_model, before_retirements(200_692, 10_000);
        refused_proposal_retry_keeps_fifo_order: in_model, before_retirements(496, 10_000);
        concurrent_snapshot_senders_do_not_reset_each_other: with_default_options, with_original_faults(16419, 3000);
        leader_handles_disconnect_and_reconnect_in_one_step: in_model, plan(1116, 10_000);
    }
}
