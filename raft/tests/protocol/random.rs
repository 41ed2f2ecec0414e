//! Randomized simulation of Raft with crashes and partitions.

use quorate_raft::{Raft, RaftConfig};
use testkit::protocol::laws::schedules::{Odds, keep_every_law};

#[test]
#[ignore = "takes long"]
fn random_schedules_keep_invariants_and_converge() {
    let odds = Odds { crash: 33, stay_down: 50, split: 33, cut: 25 };
    keep_every_law::<Raft>(odds, |plan| {
        RaftConfig::default().lease_drift_ppm_max(plan.leases.then_some(1000))
    });
}
