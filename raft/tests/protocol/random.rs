//! Randomized simulation of Raft with crashes and partitions.

use quorate_raft::{Raft, RaftConfig};
use quorate_testkit::protocol::properties::schedules::{Odds, check_all_properties};

#[test]
#[ignore = "takes long"]
fn random_schedules_keep_invariants_and_converge() {
    let odds = Odds {
        crash: 33,
        stay_down: 50,
        split: 33,
        cut: 25,
    };
    check_all_properties::<Raft>(odds, |plan| {
        RaftConfig::default().lease_drift_ppm_max(plan.leases.then_some(1000))
    });
}
