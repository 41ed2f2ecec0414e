//! Random schedules of both engines.

use quorate_paxos::{MultiPaxos, MultiPaxosConfig, Paxos, PaxosConfig};
use quorate_testkit::protocol::properties::schedules::{Odds, Plan, check_all_properties};

/// Aggressive fault rates: most of the time, some links are cut.
const ODDS: Odds = Odds {
    crash: 100,
    stay_down: 33,
    split: 10,
    cut: 75,
};

/// Returns the phase 1 and phase 2 quorum sizes: flexible quorums for even seeds with more than
/// three voters, and majorities otherwise.
fn quorums(plan: Plan) -> (Option<usize>, Option<usize>) {
    let flexible = plan
        .voters
        .filter(|voters| *voters > 3 && plan.seed.is_multiple_of(2));
    (
        flexible.map(|voters| voters as usize - 1),
        flexible.map(|_| 2),
    )
}

#[test]
#[ignore = "takes long"]
fn multi_paxos_random_schedules_keep_invariants_and_converge() {
    check_all_properties::<MultiPaxos>(ODDS, |plan| {
        let (promises, acceptances) = quorums(plan);
        MultiPaxosConfig::default()
            .window_entries_max([1, 3, 20, 1024][plan.seed as usize / 2 % 4])
            .lease_drift_ppm_max(plan.leases.then_some(1000))
            .phase_1_quorum(promises)
            .phase_2_quorum(acceptances)
    });
}

#[test]
#[ignore = "takes long"]
fn leaderless_random_schedules_keep_invariants_and_converge() {
    check_all_properties::<Paxos>(ODDS, |plan| {
        let (promises, acceptances) = quorums(plan);
        PaxosConfig::default()
            .phase_1_quorum(promises)
            .phase_2_quorum(acceptances)
    });
}
