//! The engine options for simulations: leases, election priorities, and small Multi-Paxos windows,
//! so that membership changes take effect soon.

use std::any::Any;

use quorate::NodeId;
use quorate::engine::Engine;
use quorate_testkit::Random;
use quorate_testkit::simulator::Plan;

/// Returns a function that gives the engine options of each node for `plan`.
pub fn of<E: Engine>(plan: &Plan) -> impl FnMut(NodeId) -> E::Options + use<E> {
    draw::<E>(plan, false)
}

/// Like [`of`], but also for a degraded run. Such a run has no priorities, because they move
/// leadership.
pub fn draw<E: Engine>(
    plan: &Plan,
    is_degraded: bool,
) -> impl FnMut(NodeId) -> E::Options + use<E> {
    let faults = plan.faults();
    let mut rng = Random::new(plan.seed).stream("engine options", 0);
    // Leases need the same timing on all members, and a bound on clock drift.
    let lease_drift_ppm_max =
        (faults.retime_one_in == 0).then_some(faults.drift_max_permille as u32 * 1000);
    let priorities = if rng.one_in(3) && !is_degraded { 3 } else { 1 };
    let window = [4, 32, 1024][Random::new(plan.seed).stream("window", 0).below(3) as usize];
    move |_| {
        let mut options = E::Options::default();
        let priority = rng.below(priorities) as u8;
        set(&mut options, lease_drift_ppm_max, priority, window);
        options
    }
}

/// Sets the options that the engine supports.
#[allow(
    unused_variables,
    clippy::needless_pass_by_ref_mut,
    reason = "not every engine is compiled in"
)]
fn set(options: &mut dyn Any, lease_drift_ppm_max: Option<u32>, priority: u8, window: u64) {
    #[cfg(feature = "raft")]
    if let Some(raft) = options.downcast_mut::<quorate::config::RaftConfig>() {
        raft.lease_drift_ppm_max = lease_drift_ppm_max;
        raft.priority = priority;
    }
    #[cfg(feature = "multi-paxos")]
    if let Some(multi_paxos) = options.downcast_mut::<quorate::config::MultiPaxosConfig>() {
        multi_paxos.lease_drift_ppm_max = lease_drift_ppm_max;
        multi_paxos.window_entries_max = window;
    }
}
